//! A whole store from another member, in the place of one that rots.
//!
//! A store holds only what is committed, so anybody's does as well that reaches to where the log begins. The log
//! has all that this member voted for and acknowledged: it goes on behind a newer store as after any snapshot,
//! and an older one is what a kill leaves of a store that lagged (I3). No quorum is needed.
//!
//! **Promises** that the rotten store stays until a whole one is durable beside it, and gives way in one step.
//! **Never** runs beside raft: the member has no vote meanwhile.

use super::{
    identity::{LOG, STORE},
    others::Others,
};
use crate::replica::{
    errors::StartError,
    options::Options,
    peers::question::{self, Asking, Standing},
    removal,
    snapshots::{Failure, repair},
    wire::settings::PeerSettings,
};
use crate::{
    env::Env,
    log,
    members::{Member, Members, REMOVED},
    store::{self, Rotten},
};
use quorate_proto::quorate::v1::SnapshotWish;
use std::collections::BTreeMap;

/// Election timeouts between two rounds of all members, at most.
const PAUSE_MAX: u32 = 8;

/// Asks the others until one has given its store. The caller holds the directory's lock.
pub async fn replace_store(
    env: &Env,
    options: &Options,
    settings: &PeerSettings,
    others: &Others,
) -> Result<(), StartError> {
    let rotten = Rotten::new(env, options.dir.join(STORE), &options.store, settings.cluster_id);
    let wish = SnapshotWish { index_min: log::start(env, options.dir.join(LOG)).await? };
    let mut pause = 1;
    loop {
        for giver in givers(env, options, settings, others).await? {
            let from = format!("{:x}", giver.id);
            match repair::fetch(&giver, wish, &rotten, settings, &*env.clock).await {
                Ok(incoming) => {
                    let index = incoming.position().index;
                    rotten.replace_by(incoming).await?;
                    tracing::warn!(from, index, "replaced the rotten store by that of another member");
                    return Ok(());
                }
                // This member's own disk: nobody else's store would fare better.
                Err(Failure::Store(error @ store::Error::PageFile(_))) => return Err(error.into()),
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
async fn givers(
    env: &Env,
    options: &Options,
    settings: &PeerSettings,
    others: &Others,
) -> Result<Vec<Member>, StartError> {
    let answers = question::ask(env, &others.urls, &Asking::of(options)).await;
    let running: BTreeMap<u64, Members> = answers
        .into_iter()
        .filter(|(_, answer)| {
            answer.standing == Standing::Running && answer.members.cluster_id == settings.cluster_id
        })
        .map(|(id, answer)| (id, answer.members))
        .collect();
    if running.values().any(|members| members.removed.contains(&settings.member_id)) {
        removal::remember(&*env.disk, &options.dir).await;
        return Err(StartError::Other(REMOVED.to_owned()));
    }
    let named: BTreeMap<_, _> = running.values().flat_map(|members| &members.members).collect();
    let mut givers: Vec<Member> =
        named.into_values().filter(|member| member.id != settings.member_id).cloned().collect();
    givers.sort_by_key(|member| !running.contains_key(&member.id));
    Ok(givers)
}
