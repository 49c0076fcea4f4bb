//! Memory for simulated lives: what a seed's thread frees, it keeps for the next time that it needs as much.
//!
//! A life allocates and frees a million small pieces a second, all on one thread, and ends soon. mimalloc, which the
//! server has, asks for the time and for random numbers while it allocates, and would get those of the simulation.
//!
//! **Promises**: a thread that does not keep pieces, or keeps them no more, has none left.
//!
//! With `shim` the only file of `unsafe`: an allocator cannot be written without.
#![allow(unsafe_code)]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    ptr::null_mut,
};

/// Pieces are multiples of this, up to [`FINE_MAX`]; then powers of two, up to [`MAX`].
const STEP: usize = 16;
const FINE_MAX: usize = 1 << 10;
const MAX: usize = 64 << 10;
const FINE: usize = FINE_MAX / STEP;
const SIZES: usize = FINE + (MAX / FINE_MAX).ilog2() as usize;

/// The simulator's allocator.
pub struct Memory;

/// Free pieces of each size; each begins with the address of the next one.
struct Kept {
    keeps: Cell<bool>,
    first: [Cell<*mut u8>; SIZES],
}

thread_local! {
    static KEPT: Kept = const { Kept { keeps: Cell::new(false), first: [const { Cell::new(null_mut()) }; SIZES] } };
}

/// Has the system's allocator keep as much as a common life has freed for the next one: the kernel would map and
/// clear it anew.
pub fn keep_between_lives() {
    #[cfg(target_env = "gnu")]
    for (setting, bytes) in
        [(libc::M_TRIM_THRESHOLD, 64 << 20), (libc::M_TOP_PAD, 16 << 20), (libc::M_MMAP_THRESHOLD, 32 << 20)]
    {
        // SAFETY: it takes two numbers, and refuses those that it cannot follow.
        unsafe { libc::mallopt(setting, bytes) };
    }
}

/// Runs `work` on this thread, which keeps what it frees meanwhile.
pub fn keeping<T>(work: impl FnOnce() -> T) -> T {
    KEPT.with(|kept| kept.keeps.set(true));
    let done = work();
    KEPT.with(|kept| {
        kept.keeps.set(false);
        for (size, first) in kept.first.iter().enumerate() {
            while let Some(piece) = take(first) {
                // SAFETY: it was allocated with this layout, and nobody has it any more.
                unsafe { System.dealloc(piece, layout_of(size)) };
            }
        }
    });
    done
}

/// Which pieces serve this layout; `None`: the system's allocator does, in one piece of its own.
fn size_of(layout: Layout) -> Option<usize> {
    let bytes = layout.size();
    if layout.align() > STEP || bytes > MAX {
        None
    } else if bytes <= FINE_MAX {
        Some(bytes.div_ceil(STEP).max(1) - 1)
    } else {
        Some(FINE + (bytes - 1).ilog2() as usize - FINE_MAX.ilog2() as usize)
    }
}

fn layout_of(size: usize) -> Layout {
    let bytes = if size < FINE { (size + 1) * STEP } else { FINE_MAX << (size - FINE + 1) };
    Layout::from_size_align(bytes, STEP).expect("sizes are small, and the alignment is a power of two")
}

fn take(first: &Cell<*mut u8>) -> Option<*mut u8> {
    let piece = first.get();
    if piece.is_null() {
        return None;
    }
    // SAFETY: a free piece is at least as large as an address, aligned for one, and begins with the next one's.
    first.set(unsafe { piece.cast::<*mut u8>().read() });
    Some(piece)
}

// SAFETY: a piece is as large and aligned as its layout asks, since `size_of` rounds up; it is either in use or in one
// list of one thread. Nothing here allocates or panics: the thread-local needs neither, and sizes are in range.
unsafe impl GlobalAlloc for Memory {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(size) = size_of(layout) else {
            // SAFETY: the caller vouches for the layout.
            return unsafe { System.alloc(layout) };
        };
        // SAFETY: no piece is empty.
        KEPT.with(|kept| take(&kept.first[size])).unwrap_or_else(|| unsafe { System.alloc(layout_of(size)) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if size_of(layout).is_none() {
            // SAFETY: the caller vouches for the layout.
            return unsafe { System.alloc_zeroed(layout) };
        }
        // SAFETY: as above; what is there is as large as the layout asks.
        unsafe {
            let piece = self.alloc(layout);
            if !piece.is_null() {
                piece.write_bytes(0, layout.size());
            }
            piece
        }
    }

    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        let Some(size) = size_of(layout) else {
            // SAFETY: such a piece came from there, with this layout.
            return unsafe { System.dealloc(piece, layout) };
        };
        KEPT.with(|kept| {
            if kept.keeps.get() {
                // SAFETY: nobody has it any more; it is as large as an address and aligned for one.
                unsafe { piece.cast::<*mut u8>().write(kept.first[size].get()) };
                kept.first[size].set(piece);
            } else {
                // SAFETY: all pieces of this size were allocated with this layout.
                unsafe { System.dealloc(piece, layout_of(size)) };
            }
        });
    }

    unsafe fn realloc(&self, piece: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller vouches for the size.
        let new = unsafe { Layout::from_size_align_unchecked(bytes, layout.align()) };
        match (size_of(layout), size_of(new)) {
            // SAFETY: it came from there, with this layout, as it would now.
            (None, None) => unsafe { System.realloc(piece, layout, bytes) },
            (old, size) if old == size => piece,
            // SAFETY: both pieces are as large as what is copied, and are not the same.
            _ => unsafe {
                let other = self.alloc(new);
                if !other.is_null() {
                    piece.copy_to_nonoverlapping(other, layout.size().min(bytes));
                    self.dealloc(piece, layout);
                }
                other
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_is_as_large_as_is_asked() {
        for bytes in 1..=MAX {
            let size = size_of(Layout::from_size_align(bytes, 8).unwrap()).unwrap();
            let got = layout_of(size).size();
            assert!(got >= bytes && got < 2 * bytes.max(STEP), "{bytes}: {got}");
            assert!(size < SIZES);
        }
        assert_eq!(size_of(Layout::from_size_align(MAX + 1, 8).unwrap()), None);
        assert_eq!(size_of(Layout::from_size_align(64, 64).unwrap()), None);
    }

    #[test]
    fn what_lives_on_keeps_what_stands_in_it() {
        let work = || {
            let mut rows: Vec<Vec<u8>> = Vec::new();
            for round in 0..2000_usize {
                let mut row = vec![round as u8; round * 7 % 9000];
                row.resize(round * 13 % 70_000, round as u8);
                if round % 3 == 0 {
                    rows.push(row);
                }
            }
            rows
        };
        let rows = keeping(work);
        for (nth, row) in rows.iter().enumerate() {
            assert!(row.len() == nth * 3 * 13 % 70_000 && row.iter().all(|byte| *byte == (nth * 3) as u8));
        }
    }
}
