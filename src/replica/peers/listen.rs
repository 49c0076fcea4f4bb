//! The receiving side of peers: what arrives on the peers' listeners.
//!
//! Serves these kinds of connections: raft messages, forwarded requests and other questions; snapshots, sent or asked for;
//! questions for a hash; and questions about the membership, which are answered from the first moment on, also by a
//! member that is not started yet (so that members of a new cluster do not wait for each other). Every
//! connection has a pulse, and there is a bound on how many there are (I10). **Never** lets into
//! raft what another member than the greeted one says.

use super::{acknowledged::Acknowledged, asks::Asks, blanks::Blanks, hash, set::PeerSet};
use crate::replica::{
    clients::proposals::{NotProposed, Proposal},
    inbox::{Inbox, Input, NotTaken},
    options::Traffic,
    shared::Shared,
    snapshots::{receive::Receiving, repair},
    wire::{
        frame::{self, FrameReader},
        hello::{self, PROTOCOL_VERSION},
        message::{self, Carrier},
        pulse::{Pulse, Pulses},
    },
};
use crate::{
    env::{
        Env,
        net::{Accepts, Listener, Stream},
        task,
    },
    members::{Members, REMOVED, release::Release},
    store::Store,
};
use quorate_proto::quorate::v1::{
    ClusterAnswer, Hello, cluster_answer::Standing, frame::Body, hello::Purpose,
};
use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, atomic::Ordering},
};
use tokio::io::{AsyncWrite, WriteHalf};

/// Two streams from each peer, some that are dying, and questions.
const CONNECTIONS_MAX: usize = 256;
/// After so many beats without an answer to a ping the peer is given a sign, as long as anything arrives.
const QUIET_BEATS_MAX: u32 = 2;

/// What a started member serves its peers with.
#[derive(Clone)]
pub struct Serving {
    pub member_id: u64,
    pub cluster_id: u64,
    pub store: Store,
    pub shared: Arc<Shared>,
    pub inbox: Arc<Inbox>,
    pub receiving: Arc<Receiving>,
    pub asks: Arc<Asks>,
    pub peers: Arc<PeerSet>,
}

/// Everything that connections share.
pub struct Host {
    pub env: Env,
    pub pulses: Arc<Pulses>,
    pub beats_max: u32,
    pub snapshot_beats_max: u32,
    pub snapshot_send_rate: u64,
    pub frame_bytes_max: u32,
    /// What a member that has not started yet says of the cluster.
    pub first_known: Mutex<Members>,
    pub serving: Mutex<Option<Serving>>,
    pub blanks: Blanks,
    pub acknowledged: Acknowledged,
    /// Locked while the store goes to a member whose own one rots.
    pub giving: tokio::sync::Mutex<()>,
}

impl Host {
    /// Accepts until the member stops.
    pub async fn accept(self: Arc<Self>, mut listener: Listener) {
        let stop = self.pulses.start(u32::MAX);
        let mut accepts = Accepts::of("peer");
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.ended() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(_) if self.pulses.len() >= CONNECTIONS_MAX => {
                    tracing::warn!(connections = CONNECTIONS_MAX, "refused a connection: too many");
                }
                Ok((stream, remote)) => {
                    accepts.went_well();
                    drop(task::spawn(self.clone().serve(stream, remote)));
                }
                Err(error) => accepts.failed(&error).await,
            }
        }
    }

    fn serving(&self) -> Option<Serving> {
        self.serving.lock().expect("no panic while the host is locked").clone()
    }

    fn members(&self, serving: Option<&Serving>) -> Members {
        let first = || self.first_known.lock().expect("no panic while the host is locked").clone();
        match serving {
            // A joiner's store knows no cluster until its first entries came.
            Some(serving) => Members { cluster_id: serving.cluster_id, ..serving.store.members() },
            None => first(),
        }
    }

    /// How far this member is, for one that is about to start.
    fn standing(&self, serving: Option<&Serving>) -> ClusterAnswer {
        let (standing, term, last_index) = match serving {
            Some(serving) => {
                let published = &serving.shared.published;
                let [term, last] =
                    [&published.term, &published.last_index].map(|at| at.load(Ordering::Relaxed));
                (Standing::Running, term, last)
            }
            None if self.blanks.is_blank() => (Standing::Blank, 0, 0),
            None => (Standing::Starting, 0, 0),
        };
        ClusterAnswer { standing: standing as i32, term, last_index, ..ClusterAnswer::default() }
    }

    async fn serve(self: Arc<Self>, stream: Stream, remote: SocketAddr) {
        let pulse = self.pulses.start(self.beats_max);
        let from = remote.to_string();
        let end = tokio::select! {
            biased;
            end = self.connection(stream, &pulse, &from) => end,
            () = pulse.ended() => return,
        };
        if let Err(error) = end {
            tracing::debug!(%remote, %error, "a peer's connection ended");
        }
    }

    async fn connection(&self, stream: Stream, pulse: &Pulse, remote: &str) -> io::Result<()> {
        let (reader, mut writer) = tokio::io::split(stream);
        let mut reader = FrameReader::new(reader, self.frame_bytes_max);
        let Body::Hello(hello) = reader.expect().await? else {
            return Err(invalid("the first frame is not a greeting"));
        };
        pulse.heard();
        let serving = self.serving();
        let members = self.members(serving.as_ref());
        let own_id = serving.as_ref().map_or(0, |serving| serving.member_id);
        let refused = match &serving {
            None if hello.purpose() != Purpose::Question => "not started yet".to_owned(),
            _ => hello::judge(&hello, own_id, &members),
        };
        if !refused.is_empty() && serving.is_some() {
            hello::log_refusal(&hello, &refused, &members, remote);
        }
        let answer = Hello {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: members.cluster_id,
            from: own_id,
            to: hello.from,
            purpose: hello.purpose,
            refused: refused.clone(),
            ..Hello::default()
        };
        frame::write(&mut writer, Body::Hello(answer)).await?;
        if !refused.is_empty() {
            return Ok(());
        }
        match (hello.purpose(), serving) {
            (Purpose::Messages, Some(serving)) => {
                let release = Release::parse(&hello.release).unwrap_or(Release::FIRST);
                serving.shared.releases().insert(hello.from, release);
                serving.peers.greeted(hello.from, &hello.peer_urls);
                let end =
                    messages(&mut reader, &mut writer, hello.from, &serving, &self.acknowledged, pulse).await;
                if end.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
                    serving.shared.metrics.passed(hello.from, Traffic::NotReceived);
                }
                let is_closed = end
                    .as_ref()
                    .map_or_else(|error| error.kind() == io::ErrorKind::ConnectionReset, |()| true);
                if is_closed {
                    serving.inbox.push_always(Input::HungUp(hello.from));
                }
                end
            }
            (Purpose::Snapshot, Some(serving)) => {
                // Pages may be slow to come and to install.
                pulse.allow(self.snapshot_beats_max);
                serving.receiving.receive(&mut reader, &mut writer, hello.from, pulse).await
            }
            (Purpose::Repair, Some(serving)) => {
                pulse.allow(self.snapshot_beats_max);
                // Ids can be forged; only certificates keep strangers away from a peers' port.
                let is_out =
                    members.members.contains_key(&hello.from) && !serving.peers.is_connected(hello.from);
                let Some(_turn) = self.giving.try_lock().ok().filter(|_| is_out) else {
                    reader.expect().await?;
                    let word = "a store is given to members that do not run, one at a time".to_owned();
                    return frame::write(&mut writer, Body::SnapshotAnswer(word)).await;
                };
                let rate = self.snapshot_send_rate;
                repair::give((&mut reader, &mut writer), hello.from, &serving.shared, rate, pulse).await
            }
            (Purpose::Hash, Some(serving)) => {
                hash::answer(&mut reader, &mut writer, &serving.store, &*self.env.clock, pulse).await
            }
            (Purpose::Question, serving) => {
                self.blanks.hear(hello.blank);
                let answer = self.standing(serving.as_ref());
                let (acknowledged_term, acknowledged_index) = self.acknowledged.by(hello.from);
                let membership = Some(members.to_membership());
                let answer = ClusterAnswer { membership, acknowledged_term, acknowledged_index, ..answer };
                frame::write(&mut writer, Body::ClusterAnswer(answer)).await
            }
            (_, None) => Err(invalid("refused above")),
        }
    }
}

/// Raft messages, forwarded requests, questions and answers of one peer, until it goes away.
async fn messages<R: tokio::io::AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    writer: &mut WriteHalf<Stream>,
    from: u64,
    serving: &Serving,
    acknowledged: &Acknowledged,
    pulse: &Pulse,
) -> io::Result<()> {
    // Since when the peer has heard nothing, in beats, and the last ping that was answered.
    let (mut quiet, mut answered) = (0, 0_u64);
    while !reader.has_ended() {
        let body = reader.step().await?;
        quiet += u32::from(pulse.heard());
        if quiet >= QUIET_BEATS_MAX {
            // Its pings wait behind all that it sends: on a slow way it would take this member for dead. A number
            // that was answered before says nothing of how long a ping takes.
            crate::reached!("a sign of life for a peer whose pings are stuck");
            pong(writer, answered.saturating_sub(1)).await?;
            quiet = 0;
        }
        let Some(body) = body else { continue };
        // One read may bring many frames.
        let read = reader.take_read();
        if read > 0 {
            serving.shared.metrics.passed(from, Traffic::BytesReceived(read));
        }
        match body {
            Body::Raft(message) => {
                let message = message::from_wire(message, Carrier::Stream).map_err(invalid)?;
                if message.from != from || message.to != serving.member_id {
                    return Err(invalid("a message of or for another member"));
                }
                acknowledged.hear(&message);
                taken(serving.inbox.push(Input::Raft(message)))?;
            }
            Body::Forward(forward) => {
                let proposal = Proposal::forwarded(forward, from)
                    .ok_or_else(|| invalid("a request of a kind that is not known here"))?;
                // Beyond the bound it is dropped: the client sees a timeout.
                taken(serving.inbox.push(Input::Propose(proposal)))?;
            }
            Body::ForwardRefused(refused) => {
                let why = NotProposed::of(&refused.reason);
                serving.inbox.push_always(Input::ForwardRefused { id: refused.request_id, why });
            }
            Body::Ask(ask) => serving.asks.asked(from, ask),
            Body::Answer(answer) => serving.asks.answered(answer),
            // It may not have heard: the connection that it makes next is refused with the reason.
            Body::Ping(_) if serving.store.is_removed(from) => {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, REMOVED));
            }
            Body::Ping(number) => {
                pong(writer, number).await?;
                (quiet, answered) = (0, number);
            }
            _ => return Err(invalid("a frame that does not belong on this stream")),
        }
    }
    Ok(())
}

fn taken(pushed: Result<(), NotTaken>) -> io::Result<()> {
    match pushed {
        Ok(()) => Ok(()),
        // Raft asks again; a forwarded request times out.
        Err(NotTaken::Full) => {
            crate::reached!("inbox full");
            Ok(())
        }
        Err(NotTaken::Closed) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the member stops")),
    }
}

async fn pong<W: AsyncWrite + Unpin>(writer: &mut W, number: u64) -> io::Result<()> {
    frame::write(writer, Body::Pong(number)).await
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
