//! Whether a directory remembers all that its member has promised.
//!
//! A disk that was restored from an old copy looks like one that was switched off for a while. Its member would
//! vote again in a term in which it has voted, and count as holding what it has lost. So before it runs it asks
//! the others what it promised them; with less in its own log it does not start.
//!
//! Who it voted for or acknowledged to must still run since: a witness that was restarted knows nothing, and
//! without any the two cases cannot be told apart. A leader that does not answer now tells later, by its first
//! heartbeat. **Never** waits long for an answer.

use super::identity::Known;
use crate::replica::{
    errors::{Forgot, StartError},
    options::Options,
    peers::question::{self, Asking},
};
use crate::{env::Env, log::Opened, members::Members};

/// Refuses a directory that forgot something.
pub async fn verify(
    env: &Env,
    options: &Options,
    known: &Known,
    members: &Members,
    opened: &Opened,
) -> Result<(), StartError> {
    if known.silence.is_some_and(|silence| opened.last_index < silence.until) {
        // It is known to have forgotten, and has no voice until it has caught up.
        return Ok(());
    }
    let asking = Asking {
        from: known.member_id,
        blank: 0,
        // Some round trips of a network for which the timeouts were chosen; a start does not wait longer for
        // who is gone without a word.
        within: options.election_timeout / 2,
        connector: options.connector.clone(),
        frame_bytes_max: options.frame_bytes_max,
    };
    let answers = question::ask(env, &members.others(known.member_id), &asking).await;
    let of_this_cluster = answers.iter().filter(|(_, answer)| answer.members.cluster_id == known.cluster_id);
    let promised = of_this_cluster.map(|(_, answer)| answer.acknowledged).max().unwrap_or_default();
    let held = (opened.hard_state.term, opened.last_index);
    if forgets(held, promised) {
        crate::reached!("an old copy of a directory refused");
        crate::probe!(crate::env::trace::Probe::Forgot { member: known.member_id });
        return Err(StartError::Other(Forgot { held, promised }.to_string()));
    }
    Ok(())
}

/// Both are (term, last entry). In a later term than that of the promise, the log may have become shorter.
fn forgets(held: (u64, u64), promised: (u64, u64)) -> bool {
    held < promised
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_binds_in_its_term() {
        for (held, promised, expected) in [
            ((3, 70), (0, 0), false),
            ((3, 70), (3, 70), false),
            ((3, 69), (3, 70), true),
            ((2, 90), (3, 0), true),
            ((4, 10), (3, 70), false),
        ] {
            assert_eq!(forgets(held, promised), expected, "{held:?} {promised:?}");
        }
    }
}
