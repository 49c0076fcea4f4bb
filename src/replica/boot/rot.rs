//! Rot in the store (I6): the member hands over, stops voting and serving, and says why until another
//! member has given it a whole store ([`super::repair`]).
//!
//! What was found is written down beside the identity, so that the next start looks at the same page
//! before it votes: one that is well again (or gone) clears the note; with one that is still bad the store
//! is replaced first, or, where there is no other member, the start is refused with the same words.
//!
//! ```text
//! quorate rot 1
//! page 123
//! found segment ... position ...
//! crc32c 00000000
//! ```
//!
//! **Never** tries to mend a page: the other members have the data.

use super::{
    identity::{self, Known, STORE},
    others::Others,
    repair,
};
use crate::replica::{errors::StartError, options::Options, shared::Shared, wire::settings::PeerSettings};
use crate::{
    env::{
        Disk, Env,
        disk::{Open, put_in_place},
    },
    pagefile::{self, PageNumber},
    store::{self, Applier, Position, Rot, Store},
};
use bytes::Bytes;
use std::{io, path::Path, sync::Arc, time::Duration};

/// Why a member ends that is to be started again at once.
pub const REPAIRED: &str = "its rotten store was replaced by a whole one";
pub const FILE: &str = "rot";
const FORMAT: &str = "quorate rot 1";
const LENGTH_MAX: u64 = 64 << 10;
/// In one start: a disk that spoils all it is given is not worth the others' work.
const REPAIRS_MAX: u32 = 4;

/// What an earlier life found.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Note {
    page: PageNumber,
    found: String,
}

impl Note {
    fn encode(&self) -> String {
        let found = self.found.replace(['\n', '\r'], " ");
        let body = format!("{FORMAT}\npage {}\nfound {found}\n", self.page.0);
        format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()))
    }

    fn decode(bytes: &[u8]) -> Option<Note> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (body, checksum) = text.split_at(text.rfind("crc32c ")?);
        if checksum != format!("crc32c {:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return None;
        }
        let mut lines = body.lines();
        if lines.next()? != FORMAT {
            return None;
        }
        let page = PageNumber(lines.next()?.strip_prefix("page ")?.parse().ok()?);
        Some(Note { page, found: lines.next()?.strip_prefix("found ")?.to_owned() })
    }
}

/// What an earlier life wrote down; `None`: nothing.
async fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Note>, StartError> {
    let other = |error: io::Error| StartError::Other(format!("cannot read {}: {error}", path.display()));
    let file = match disk.open(path, Open::Existing).await {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(other(error)),
    };
    let length = file.length().await.map_err(other)?.min(LENGTH_MAX);
    let bytes = file.read_at(0, length as usize).await.map_err(other)?;
    Note::decode(&bytes).map(Some).ok_or_else(|| {
        StartError::Other(format!(
            "{} says that rot was found in the store and is damaged itself: \
             check the store, then remove that file",
            path.display()
        ))
    })
}

/// Opens the store; one with rot in it is replaced first.
pub async fn open_whole(
    env: &Env,
    options: &Options,
    known: &Known,
) -> Result<(Store, Applier, Position), StartError> {
    let (disk, dir) = (&*env.disk, &options.dir);
    for tries_left in (0..=REPAIRS_MAX).rev() {
        let opened = Store::open(env, dir.join(STORE), options.store.clone(), known.as_members()).await;
        let error = match opened {
            Ok((store, applier, position)) => {
                let Err(error) = look_again(disk, dir, &store).await else {
                    return Ok((store, applier, position));
                };
                drop(applier);
                store.ended().await;
                error
            }
            Err(error) => in_the_way(disk, dir, error).await,
        };
        let others = Others::read(disk, dir, known).await;
        let is_alone = others.urls.is_empty() || options.force_new_cluster;
        if !matches!(error, StartError::Rot(_)) || is_alone || tries_left == 0 {
            return Err(error);
        }
        tracing::error!(%error, "there is rot in the store: this member starts once it has a whole one");
        let settings = PeerSettings::of(options, known.member_id, known.cluster_id);
        repair::replace_store(env, options, &settings, &others).await?;
        crate::reached!("a store repaired at the start");
    }
    unreachable!("the last try returns")
}

/// Why a store with a damaged page does not open: in the words of whoever found it first.
async fn in_the_way(disk: &dyn Disk, dir: &Path, error: store::Error) -> StartError {
    let store::Error::PageFile(pagefile::Error::Rot { path, position, .. }) = &error else {
        return error.into();
    };
    let place = format!("{}: the page at byte {position},", path.display());
    match read(disk, &dir.join(FILE)).await {
        Ok(Some(note)) if note.found.contains(&place) => {
            crate::reached!("rot is still there at the next start");
            StartError::Rot(note.found)
        }
        _ => StartError::Rot(format!("rot in the store: {error}")),
    }
}

/// Before this member votes: looks again at the page that an earlier life found rotten.
async fn look_again(disk: &dyn Disk, dir: &Path, store: &Store) -> Result<(), StartError> {
    let path = dir.join(FILE);
    let other = |error: io::Error| StartError::Other(format!("cannot remove {}: {error}", path.display()));
    let Some(note) = read(disk, &path).await? else { return Ok(()) };
    match store.verify(note.page).await {
        Err(rot) => {
            crate::reached!("rot is still there at the next start");
            Err(StartError::Rot(rot.to_string()))
        }
        Ok(()) => {
            crate::reached!("rot is gone at the next start");
            tracing::warn!(
                page = note.page.0,
                found = note.found,
                "rot that an earlier run found in the store is not there any more"
            );
            disk.remove(&path).await.map_err(other)?;
            disk.sync_dir(dir).await.map_err(other)
        }
    }
}

/// Waits for rot, takes the member out and has its store replaced, once; else ends with the member.
pub async fn watch(shared: Arc<Shared>, options: Options, mut others: Others) {
    let (disk, dir) = (&*shared.env.disk, &options.dir);
    let mut rot = shared.store.rot();
    let found = loop {
        // Rot that apply met is told before the loop ends for it.
        tokio::select! {
            biased;
            found = rot.wait_for(Option::is_some) => break found.ok().and_then(|found| found.clone()),
            () = shared.loop_ended() => break None,
            () = shared.env.clock.sleep(options.election_timeout) => {}
        }
        others.follow(disk, dir, &shared.store.members()).await;
    };
    let Some(found) = found else { return };
    take_out(&shared, dir, 2 * options.election_timeout, &found).await;
    shared.store.ended().await;
    others.follow(disk, dir, &shared.store.members()).await;
    if others.urls.is_empty() {
        return tracing::error!("there is no other member to give a whole store: restore a snapshot");
    }
    let repaired = async {
        let _lock = identity::claim(disk, dir).await?;
        let settings = PeerSettings::of(&options, shared.member_id, shared.cluster_id);
        repair::replace_store(&shared.env, &options, &settings, &others).await
    };
    let reason = repaired.await.map_or_else(|error| error.to_string(), |()| REPAIRED.to_owned());
    shared.after_rot.send_replace(Some(reason));
}

/// `within`: what handing over leadership may take.
async fn take_out(shared: &Shared, dir: &Path, within: Duration, rot: &Rot) {
    crate::reached!("member taken out for rot");
    let reason: Arc<str> = rot.to_string().into();
    tracing::error!(
        member_id = %format_args!("{:x}", shared.member_id),
        segment = %rot.path.display(),
        position = rot.position,
        first_page = rot.first.0,
        last_page = rot.last.0,
        error = %reason,
        "rot in the store: this member hands over and serves nobody until it has a whole one"
    );
    // First of all: nobody gets another answer from here.
    shared.out_of_service.send_replace(Some(reason.clone()));
    let note = Note { page: rot.first, found: reason.to_string() };
    if let Err(error) = put_in_place(&*shared.env.disk, dir, FILE, Bytes::from(note.encode())).await {
        tracing::error!(%error, "cannot write down what rot was found");
    }
    if let Err(error) = shared.transfer_leadership(0, within).await {
        tracing::warn!(%error, "leadership was not handed over: another member will take it");
    }
    shared.stop().await;
    tracing::error!(error = %reason, "raft has stopped; the other members go on without this one");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_reads_as_it_was_written_and_no_changed_byte_goes_unnoticed() {
        let note = Note { page: PageNumber(42), found: "segment a\nposition 7".to_owned() };
        let bytes = note.encode().into_bytes();
        let read = Note::decode(&bytes).unwrap();
        assert_eq!((read.page, read.found.as_str()), (note.page, "segment a position 7"));
        for at in 0..bytes.len() {
            let mut spoilt = bytes.clone();
            spoilt[at] ^= 1;
            assert_eq!(Note::decode(&spoilt), None, "byte {at}");
            assert_eq!(Note::decode(&bytes[..at]), None, "cut at {at}");
        }
    }
}
