//! Questions to peers before this member runs: what do you know of the cluster?
//!
//! All are asked at once, each for a bounded time; who does not answer is left out. **Never**
//! decides what an answer means (see [`super::first_start`]).

use crate::replica::wire::{
    frame::FrameReader,
    hello::{self, NotWelcome, PROTOCOL_VERSION},
};
use crate::{
    env::{
        Env,
        net::{Connector, Endpoint},
    },
    members::Members,
    replica::options::Options,
};
use futures::future::join_all;
pub use quorate_proto::quorate::v1::cluster_answer::Standing;
use quorate_proto::quorate::v1::{ClusterAnswer, Hello, frame::Body, hello::Purpose};
use std::{io, time::Duration};

/// What a peer says of the cluster and of itself.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub members: Members,
    pub standing: Standing,
    /// Of its log, if it runs.
    pub term: u64,
    pub last_index: u64,
    /// (term, entry): see [`super::acknowledged`].
    pub acknowledged: (u64, u64),
}

/// How to ask.
pub struct Asking {
    /// The member that asks what it has promised; else 0.
    pub from: u64,
    /// The member that asks, if its directory is empty; else 0.
    pub blank: u64,
    pub within: Duration,
    pub connector: Connector,
    pub frame_bytes_max: u32,
}

impl Asking {
    /// As nobody in particular, for an election timeout.
    pub fn of(options: &Options) -> Asking {
        let (within, frame_bytes_max) = (options.election_timeout, options.frame_bytes_max);
        Asking { from: 0, blank: 0, within, connector: options.connector.clone(), frame_bytes_max }
    }
}

/// Asks at each of `urls` and returns who answered with what, in their order.
pub async fn ask(env: &Env, urls: &[(u64, String)], asking: &Asking) -> Vec<(u64, Answer)> {
    let asked = urls.iter().map(|(id, url)| async move {
        let answer = tokio::select! {
            biased;
            answer = question(url, asking) => answer,
            () = env.clock.sleep(asking.within) => {
                Err(io::Error::from(io::ErrorKind::TimedOut).into())
            }
        };
        let answer = answer.inspect_err(
            |error| tracing::info!(address = url, %error, "a peer does not answer about the cluster"),
        );
        Some((*id, heard(answer.ok()?)))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

async fn question(url: &str, asking: &Asking) -> Result<ClusterAnswer, NotWelcome> {
    let Asking { from, blank, within, ref connector, frame_bytes_max } = *asking;
    let endpoint = Endpoint::read(url).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let stream = connector.connect(&endpoint, within).await?;
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = FrameReader::new(reader, frame_bytes_max);
    let hello = Hello {
        protocol_version: PROTOCOL_VERSION,
        purpose: Purpose::Question as i32,
        from,
        blank,
        ..Hello::default()
    };
    hello::greet(&mut reader, &mut writer, hello, endpoint.name()).await?;
    match reader.expect().await? {
        Body::ClusterAnswer(answer) => Ok(answer),
        _ => Err(NotWelcome::NotAGreeting),
    }
}

fn heard(answer: ClusterAnswer) -> Answer {
    let standing = answer.standing();
    let ClusterAnswer { membership, term, last_index, acknowledged_term, acknowledged_index, .. } = answer;
    let acknowledged = (acknowledged_term, acknowledged_index);
    Answer {
        members: Members::from_membership(&membership.unwrap_or_default()),
        standing,
        term,
        last_index,
        acknowledged,
    }
}
