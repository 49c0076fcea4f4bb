//! A whole store from another member, in the place of one that rots.
//!
//! A store holds only what is committed, so anybody's does as well, if it is no older: the log, which has all
//! that this member voted for and acknowledged, goes on behind it as after any snapshot (I3). Where the rotten
//! one does not even tell how far it was, only a store that a quorum confirms is certainly no older.
//!
//! **Promises** that the rotten store stays until a whole one is durable beside it, and gives way in one step.
//! **Never** runs beside raft: the member has no vote meanwhile.

use super::identity::STORE;
use crate::replica::{
    errors::StartError,
    options::Options,
    peers::question::{self, Asking, Standing},
    removal,
    snapshots::repair,
    wire::settings::PeerSettings,
};
use crate::{
    env::Env,
    members::{Member, Members, REMOVED},
    store::{Rotten, Store},
};
use quorate_proto::quorate::v1::SnapshotWish;
use std::collections::BTreeMap;

/// Election timeouts between two rounds of all members, at most.
const PAUSE_MAX: u32 = 8;

/// What is known of a member whose store rots.
pub struct Remains {
    pub member_id: u64,
    pub cluster_id: u64,
    /// Where other members were seen.
    pub others: Vec<(u64, String)>,
    /// The last entry that was applied; 0: not known.
    pub applied: u64,
}

impl Remains {
    /// Of a store that is open; waits until nobody writes to it any more.
    pub async fn of(store: &Store, member_id: u64, cluster_id: u64) -> Remains {
        store.ended().await;
        Remains {
            member_id,
            cluster_id,
            others: store.members().others(member_id),
            applied: store.applied_index(),
        }
    }
}

/// Asks the others until one has given its store. The caller holds the directory's lock.
pub async fn replace_store(env: &Env, options: &Options, remains: &Remains) -> Result<(), StartError> {
    let settings = PeerSettings::of(options, remains.member_id, remains.cluster_id);
    let rotten = Rotten::new(env, options.dir.join(STORE), &options.store, remains.cluster_id);
    let wish = SnapshotWish { index_min: remains.applied };
    let mut pause = 1;
    loop {
        for giver in givers(env, options, remains).await? {
            let from = format!("{:x}", giver.id);
            match repair::fetch(&giver, wish, &rotten, &settings, &*env.clock).await {
                Ok(incoming) => {
                    let index = incoming.position().index;
                    rotten.replace_by(incoming).await?;
                    tracing::warn!(from, index, "replaced the rotten store by that of another member");
                    return Ok(());
                }
                Err(error) => tracing::warn!(from, %error, "got no store from a member"),
            }
        }
        crate::reached!("nobody had a store to give");
        tracing::warn!("no member has given a store to replace the rotten one; asking again");
        env.clock.sleep(pause * options.election_timeout).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}

/// The other members as those know them who run: first these, then who joined or moved since.
async fn givers(env: &Env, options: &Options, remains: &Remains) -> Result<Vec<Member>, StartError> {
    let answers = question::ask(env, &remains.others, &Asking::of(options)).await;
    let running: BTreeMap<u64, Members> = answers
        .into_iter()
        .filter(|(_, answer)| {
            answer.standing == Standing::Running && answer.members.cluster_id == remains.cluster_id
        })
        .map(|(id, answer)| (id, answer.members))
        .collect();
    if running.values().any(|members| members.removed.contains(&remains.member_id)) {
        removal::remember(&*env.disk, &options.dir).await;
        return Err(StartError::Other(REMOVED.to_owned()));
    }
    let named: BTreeMap<_, _> = running.values().flat_map(|members| &members.members).collect();
    let mut givers: Vec<Member> =
        named.into_values().filter(|member| member.id != remains.member_id).cloned().collect();
    givers.sort_by_key(|member| !running.contains_key(&member.id));
    Ok(givers)
}
