//! How this member talks to others: who it is to them, how often it gives a sign, how long it waits
//! for one; and where they are.

use super::{
    frame::FrameReader,
    hello::{self, NotWelcome, PROTOCOL_VERSION},
};
use crate::{
    env::net::{Connector, Endpoint, Stream},
    members::{Member, release::Release},
    replica::options::{Bounds, Options},
};
use quorate_proto::quorate::v1::{Hello, hello::Purpose};
use std::{io, time::Duration};
use tokio::io::{ReadHalf, WriteHalf};

/// Both ways of a connection, with the greetings behind it.
pub type Greeted = (FrameReader<ReadHalf<Stream>>, WriteHalf<Stream>);

/// How this member talks to others.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    pub member_id: u64,
    pub cluster_id: u64,
    /// Between two pings; also the beat of every pulse.
    pub ping_interval: Duration,
    /// Beats without a word after which a connection is dead.
    pub beats_max: u32,
    /// As `beats_max`, for a snapshot's stream, where a step may take longer.
    pub snapshot_beats_max: u32,
    /// Bytes a second; 0: as fast as the peer takes them.
    pub snapshot_send_rate: u64,
    pub connector: Connector,
    pub connect_timeout: Duration,
    pub frame_bytes_max: u32,
    pub bounds: Bounds,
    /// What this member runs.
    pub release: Release,
}

impl PeerSettings {
    /// Four pings in an election timeout; dead after two of those.
    pub fn new(
        member_id: u64,
        cluster_id: u64,
        heartbeat: Duration,
        election: Duration,
        connector: Connector,
        frame_bytes_max: u32,
        bounds: Bounds,
    ) -> PeerSettings {
        let ping_interval = heartbeat.max(election / 4);
        let beats =
            |time: Duration| (time.as_nanos().div_ceil(ping_interval.as_nanos().max(1)) as u32).max(2);
        PeerSettings {
            member_id,
            cluster_id,
            ping_interval,
            beats_max: beats(2 * election),
            snapshot_beats_max: beats(10 * election),
            snapshot_send_rate: 0,
            connector,
            connect_timeout: election,
            frame_bytes_max,
            bounds,
            release: Release::OWN,
        }
    }

    pub fn of(options: &Options, member_id: u64, cluster_id: u64) -> PeerSettings {
        let (heartbeat, election) = (options.heartbeat_interval, options.election_timeout);
        let (connector, frame_bytes_max) = (options.connector.clone(), options.frame_bytes_max);
        let bounds = options.bounds;
        PeerSettings {
            release: options.store.release,
            snapshot_send_rate: options.snapshot_send_rate,
            ..PeerSettings::new(
                member_id,
                cluster_id,
                heartbeat,
                election,
                connector,
                frame_bytes_max,
                bounds,
            )
        }
    }

    /// A connection to whichever of a member's addresses answers. The caller bounds the time.
    pub async fn reach(
        &self,
        to: u64,
        addresses: &[Endpoint],
        purpose: Purpose,
    ) -> Result<Greeted, NotWelcome> {
        let mut reached = Err(io::Error::other("its address is not known").into());
        for address in addresses {
            reached = self.greet(to, address, purpose).await;
            if reached.as_ref().err().is_none_or(NotWelcome::is_removed) {
                break;
            }
        }
        reached
    }

    async fn greet(&self, to: u64, address: &Endpoint, purpose: Purpose) -> Result<Greeted, NotWelcome> {
        let stream = self.connector.connect(address, self.connect_timeout).await?;
        let (reader, mut writer) = tokio::io::split(stream);
        let mut reader = FrameReader::new(reader, self.frame_bytes_max);
        let hello = Hello {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: self.cluster_id,
            from: self.member_id,
            to,
            purpose: purpose as i32,
            ..Hello::default()
        };
        hello::greet(&mut reader, &mut writer, hello, address.name()).await?;
        Ok((reader, writer))
    }
}

/// Where a member can be reached: its peer URLs that are any.
pub fn endpoints(member: &Member) -> Vec<Endpoint> {
    member.peer_urls.iter().filter_map(|url| Endpoint::read(url).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_pinged_often_enough_to_be_missed_in_time() {
        let settings = |heartbeat, election| {
            let [heartbeat, election] = [heartbeat, election].map(Duration::from_millis);
            PeerSettings::new(1, 2, heartbeat, election, Connector::default(), 1 << 24, Bounds::default())
        };
        let (settings, slow) = (settings(100, 1000), settings(500, 1500));
        assert_eq!(settings.ping_interval, Duration::from_millis(250));
        assert_eq!(settings.beats_max, 8);
        assert_eq!((slow.ping_interval, slow.beats_max), (Duration::from_millis(500), 6));
    }
}
