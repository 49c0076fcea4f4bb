//! Descriptors of open files: how many this process may have, and a reserve
//! of them for the disk.
//!
//! A member that runs out of descriptors must still be able to make the next
//! segment of its log. **Promises**: the reserve is filled before a connection
//! is accepted, so that what clients give back goes to the disk first; an
//! `open` of the disk that finds none takes one from it. **Never** used for
//! connections. One for the process, as descriptors are.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{
    fs::File,
    io,
    sync::{Mutex, MutexGuard},
};

/// Held back, or a quarter of what the process may have.
const RESERVED: usize = 32;
/// For segments, peers and handshakes, or a quarter of what the process may have.
const NOT_FOR_CLIENTS: usize = 2_048;

static RESERVE: Mutex<Vec<File>> = Mutex::new(Vec::new());

fn reserve() -> MutexGuard<'static, Vec<File>> {
    RESERVE.lock().expect("nothing panics while this is locked")
}

fn allowed() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

fn reserved() -> usize {
    (allowed() / 4).min(RESERVED)
}

/// How many connections clients may have: without the rest a member could not reach its peers again.
pub fn for_clients() -> usize {
    allowed() - (allowed() / 4).min(NOT_FOR_CLIENTS)
}

/// Takes as many as the system lets a process have; a shell's default is meant for old programs.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // Where it cannot be raised, the member runs within what it has.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    }
}

/// Fills the reserve; false while there are none for it.
pub fn fill_reserve() -> bool {
    let mut reserve = reserve();
    while reserve.len() < reserved() {
        #[allow(clippy::disallowed_methods)] // This is the door.
        match File::open("/dev/null") {
            Ok(file) => reserve.push(file),
            Err(error) => {
                crate::reached!("no descriptor for the reserve");
                tracing::trace!(%error, "the reserve of descriptors is not full");
                return !is_lack(&error);
            }
        }
    }
    true
}

fn is_lack(error: &io::Error) -> bool {
    matches!(
        rustix::io::Errno::from_io_error(error),
        Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE)
    )
}

/// Opens a file; where descriptors lack, with one of the reserve.
pub(super) fn opened(open: impl Fn() -> io::Result<File>) -> io::Result<File> {
    loop {
        match open() {
            Err(error) if is_lack(&error) => match reserve().pop() {
                Some(file) => drop(file),
                None => return Err(error),
            },
            result => return result,
        }
    }
}
