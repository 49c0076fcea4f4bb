//! One member goes on alone, because the majority is lost for ever (`--force-new-cluster`).
//!
//! The cluster keeps its id and the member its own; all others are removed for good (I11). One commit of
//! the store is the step: it has everything that the log holds, and the removals. Before it the directory
//! is a member's of the old cluster, after it the only member's of the new one, whoever kills it when.
//! Its mark lies behind the end of the log, as after a snapshot that was installed: the log begins anew
//! behind it when it is opened next (I3), in a term that this member has never voted in.
//!
//! What the log holds beyond what is known to be committed **is kept**: a follower hears of a commit later
//! than the client whose request it was, so any of it may have been acknowledged; and whoever got no answer
//! has been told nothing else. (etcd drops it, and with it the last writes that it acknowledged.)
//!
//! **Never** cuts off a majority that lives.

use super::{
    bootstrap,
    identity::{self, Known, LOG},
};
use crate::replica::{
    errors::StartError,
    options::Options,
    peers::question::{self, Asking, Standing},
};
use crate::{
    env::{Disk, Env},
    log, machine,
    members::{Members, REMOVED},
    pagefile::{self, Presence},
    store::{Applier, Position, Store},
};
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::{collections::BTreeSet, path::Path};

/// Makes this member the only one; returns where the store stands then. A member that is alone already
/// stays as it is.
pub async fn go_on_alone(
    env: &Env,
    options: &Options,
    known: &Known,
    store: &Store,
    applier: &mut Applier,
    position: Position,
) -> Result<Position, StartError> {
    let members = store.members();
    let voters = if members.members.is_empty() { known.as_members() } else { members };
    refuse_for_a_majority(env, options, known, &voters).await?;
    let commit_bytes = options.store.commit_bytes;
    leave_the_others(env, &options.dir, known, store, applier, position, commit_bytes).await
}

/// Whoever answers has its data, and with a majority of them nothing is lost.
async fn refuse_for_a_majority(
    env: &Env,
    options: &Options,
    known: &Known,
    members: &Members,
) -> Result<(), StartError> {
    let voters = || members.members.values().filter(|member| !member.is_learner);
    let answers = question::ask(env, &members.others(known.member_id), &Asking::of(options)).await;
    let is_living = |(id, answer): &&(u64, question::Answer)| {
        answer.members.cluster_id == known.cluster_id
            && answer.standing != Standing::Blank
            && voters().any(|voter| voter.id == *id)
    };
    let mut living: BTreeSet<u64> = answers.iter().filter(is_living).map(|(id, _)| *id).collect();
    if living.is_empty() {
        return Ok(());
    }
    living.extend(voters().map(|member| member.id).filter(|id| *id == known.member_id));
    let (living, all) = (living.len(), voters().count());
    if living > all / 2 {
        return Err(StartError::Other(format!(
            "--force-new-cluster is for a cluster whose majority is lost for ever, and {living} of {all} voting \
             members are here: start this one without the flag"
        )));
    }
    Ok(())
}

async fn leave_the_others(
    env: &Env,
    dir: &Path,
    known: &Known,
    store: &Store,
    applier: &mut Applier,
    position: Position,
    commit_bytes: u64,
) -> Result<Position, StartError> {
    let own = known.member_id;
    let (hard_state, entries) = held(env, dir, known, &position).await?;
    let mut last = (position.index, position.term);
    let mut kept = 0_u64;
    for entry in entries {
        last = (entry.index, entry.term);
        if entry.index > hard_state.commit {
            kept += 1;
        } else if applier.pending_bytes().is_some_and(|bytes| bytes >= commit_bytes) {
            // Committed by the old cluster: the store may stand there whatever becomes of this start.
            applier.commit().await?;
        }
        let entry = machine::Entry {
            index: entry.index,
            term: entry.term,
            is_conf_change: entry.entry_type != EntryType::EntryNormal,
            data: entry.data,
        };
        applier.apply(&entry).await?;
        crate::probe!(crate::env::trace::Probe::Entry {
            member: own,
            index: entry.index,
            term: entry.term,
            data: if entry.is_conf_change { bytes::Bytes::new() } else { entry.data },
        });
    }
    let members = store.members();
    if members.removed.contains(&own) {
        return Err(StartError::Other(REMOVED.to_owned()));
    }
    if !members.members.contains_key(&own) {
        return Err(StartError::Other(
            "--force-new-cluster: this member had not learned of the cluster before it was lost, and holds \
             nothing of its data"
                .to_owned(),
        ));
    }
    let changes = members.changes_to_one(own);
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", known.cluster_id),
        "local-member-id" = %format_args!("{own:x}"),
        "wal-commit-index" = hard_state.commit,
        "commit-index" = last.0 + changes.len() as u64,
        "forcing restart member"
    );
    if kept > 0 {
        tracing::warn!(
            "commit-index-from-wal" = hard_state.commit,
            "entry-index" = last.0,
            "number-of-kept-entries" = kept,
            "keeping log entries that are not known to be committed: clients may have been told that they were"
        );
    }
    let term = hard_state.term.max(last.1) + 1;
    for (index, change) in (last.0 + 1..).zip(changes) {
        let data = change.encode_to_vec().into();
        let applied = applier.apply(&machine::Entry { index, term, is_conf_change: true, data }).await?;
        assert!(matches!(applied.conf_change, Some(Some(_))), "nothing stands in the way of these changes");
        if let Some(member) = members.members.get(&change.node_id).filter(|member| member.id != own) {
            tracing::info!(
                "cluster-id" = %format_args!("{:x}", known.cluster_id),
                "local-member-id" = %format_args!("{own:x}"),
                "removed-remote-peer-id" = %format_args!("{:x}", member.id),
                "removed-remote-peer-urls" = ?member.peer_urls,
                "removed-remote-peer-is-learner" = member.is_learner,
                "removed member"
            );
        }
    }
    if applier.pending_bytes().is_none() {
        return Ok(position);
    }
    let position = applier.commit().await?;
    crate::reached!("a survivor goes on alone");
    assert_eq!(position.conf_state.voters, [own], "nobody else votes");
    Ok(position)
}

/// What the log holds behind the store's mark, and what it is known to have committed of it.
async fn held(
    env: &Env,
    dir: &Path,
    known: &Known,
    position: &Position,
) -> Result<(raft::eraftpb::HardState, Vec<Entry>), StartError> {
    let dir = dir.join(LOG);
    if pagefile::presence(&*env.disk, &dir).await.map_err(log::Error::from)? == Presence::Missing {
        return Err(log::Error::Lost(dir).into());
    }
    let log::Unapplied { hard_state, mut entries } =
        log::unapplied(env, dir, (position.index, position.term)).await?;
    if known.new_cluster {
        // Of a first start that was cut short, the log may lack even the cluster's beginning.
        let last = entries.last().map_or(position.index, |entry| entry.index);
        let beginning = bootstrap::entries(&known.as_members());
        entries.extend(beginning.into_iter().filter(|entry| entry.index > last));
    }
    Ok((hard_state, entries))
}

/// A member that may have forgotten what it told others is silent until it has caught up with them (see
/// [`super::first_start`]). The only voter has nobody left to mislead, nor to catch up with.
pub async fn speak_if_alone(
    disk: &dyn Disk,
    dir: &Path,
    known: &mut Known,
    position: &Position,
) -> Result<(), StartError> {
    let conf_state = &position.conf_state;
    let alone = conf_state.voters == [known.member_id] && conf_state.voters_outgoing.is_empty();
    if alone && known.silence.take().is_some() {
        identity::write(disk, dir, known).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::boot::identity::Silence;
    use crate::{
        env::os,
        log::Log,
        pagefile::test_disk::{Fate, TestDisk},
        store,
    };
    use quorate_proto::{etcdserverpb as pb, raftpb::ConfState};
    use raft::eraftpb::HardState;
    use std::sync::Arc;

    const DIR: &str = "survivor/member";

    fn env(disk: &TestDisk) -> Env {
        Env { disk: Arc::new(disk.clone()), ..os::env(1) }
    }

    fn log_options() -> log::Options {
        log::Options { page_size: 512, segment_size: 4096, ..log::Options::default() }
    }

    fn known() -> Known {
        let initial: Vec<_> =
            (1..=3).map(|n| (format!("n{n}"), vec![format!("http://127.0.0.1:{n}")])).collect();
        let members = Members::bootstrap(&initial, "token");
        Known {
            member_id: *members.members.keys().nth(1).unwrap(),
            cluster_id: members.cluster_id,
            new_cluster: true,
            silence: None,
            members: members.members.into_values().collect(),
        }
    }

    fn put(index: u64) -> Entry {
        let put = pb::PutRequest {
            key: format!("key {index}").into(),
            value: vec![b'v'; 700].into(),
            ..Default::default()
        };
        let request = pb::InternalRaftRequest { put: Some(put), ..Default::default() };
        Entry { term: 2, index, data: request.encode_to_vec().into(), ..Entry::default() }
    }

    /// Where an opened directory stands.
    #[derive(Debug, PartialEq)]
    struct Standing {
        voters: usize,
        removed: usize,
        revision: i64,
        index: u64,
        /// First and last of the log.
        log: (u64, u64),
    }

    /// Opens as a start does.
    async fn open(disk: &TestDisk, forced: bool) -> Result<Standing, StartError> {
        let (env, known, dir) = (env(disk), known(), Path::new(DIR));
        let options = store::Options { page_size: 512, segment_size: 8192, ..store::Options::default() };
        let opened = Store::open(&env, dir.join("store"), options, known.as_members()).await;
        let (store, mut applier, mut position) = opened?;
        if forced {
            position = leave_the_others(&env, dir, &known, &store, &mut applier, position, 1000).await?;
        }
        let mark = (position.index, position.term);
        let conf_state = raft::eraftpb::ConfState::default();
        let (_, _, opened) = Log::open(&env, dir.join(LOG), log_options(), mark, conf_state).await?;
        assert!(opened.hard_state.commit >= position.index);
        let members = store.members();
        Ok(Standing {
            voters: members.members.len(),
            removed: members.removed.len(),
            revision: store.revisions().0,
            index: position.index,
            log: (opened.first_index, opened.last_index),
        })
    }

    /// A member of three: the store knows nothing yet, the log holds five puts, and that two of them are
    /// committed.
    async fn directory() -> TestDisk {
        let disk = TestDisk::default();
        let (env, dir) = (env(&disk), Path::new(DIR).join(LOG));
        Log::make(&env, dir.clone(), &log_options()).await.unwrap();
        let (log, writer, _) = Log::open(&env, dir, log_options(), (0, 0), Default::default()).await.unwrap();
        let writing = tokio::spawn(writer.run(|_| {}, |_, _| {}));
        let mut entries = bootstrap::entries(&known().as_members());
        entries.extend((4..=8).map(put));
        log.append(&entries, Some(&HardState { term: 3, vote: 0, commit: 5, ..Default::default() }), 1);
        drop(log);
        writing.await.unwrap();
        disk
    }

    #[tokio::test]
    async fn a_survivor_keeps_all_that_its_log_holds_and_removes_the_others() {
        let disk = directory().await;
        let alone = Standing { voters: 1, removed: 2, revision: 6, index: 10, log: (11, 10) };
        assert_eq!(open(&disk, true).await.unwrap(), alone);
        assert_eq!(open(&disk, false).await.unwrap(), alone);
        assert_eq!(open(&disk, true).await.unwrap(), alone, "who is alone already stays as it is");
    }

    #[tokio::test]
    async fn only_who_votes_alone_speaks_at_once() {
        let (disk, dir) = (TestDisk::default(), Path::new(DIR));
        let silent = Known { silence: Some(Silence { term: 7, until: 900 }), ..known() };
        let own = silent.member_id;
        for (voters, speaks) in [(vec![own, 5], false), (vec![5], false), (vec![own], true)] {
            identity::write(&disk, dir, &silent).await.unwrap();
            let mut known = silent.clone();
            let conf_state = ConfState { voters: voters.clone(), ..ConfState::default() };
            speak_if_alone(&disk, dir, &mut known, &Position { conf_state, ..Position::default() })
                .await
                .unwrap();
            assert_eq!(known.silence.is_none(), speaks, "{voters:?}");
            assert_eq!(identity::read(&disk, dir).await.unwrap(), Some(known));
        }
    }

    /// At every operation of the disk: the old membership with nothing lost, or the new one.
    #[tokio::test]
    async fn killed_anywhere_it_is_the_old_cluster_or_the_new_one() {
        let whole = directory().await;
        let before = whole.operations();
        let measured = whole.killed();
        open(&measured, true).await.unwrap();
        let (mut old, mut new) = (0, 0);
        for at in before + 1..=measured.operations() {
            let disk = whole.killed();
            disk.die_at(at);
            // Whether the last operation was told or not, what lies there counts.
            let _ = open(&disk, true).await;
            for left in [disk.killed(), disk.power_lost(|_| Fate::Lost)] {
                let found =
                    open(&left, false).await.unwrap_or_else(|error| panic!("killed at {at}: {error}"));
                match found.voters {
                    1 => {
                        new += 1;
                        assert_eq!((found.removed, found.revision), (2, 6), "killed at {at}");
                    }
                    _ => {
                        old += 1;
                        assert_eq!((found.removed, found.log.1), (0, 8), "killed at {at}");
                        assert!(found.index <= 5, "killed at {at}: what may be replaced is not applied");
                    }
                }
                let again = open(&left, true).await.unwrap();
                assert_eq!((again.voters, again.removed, again.revision), (1, 2, 6), "killed at {at}");
            }
        }
        assert!(old > 0 && new > 0, "{old} times the old cluster, {new} times the new one");
    }
}
