//! What each caller asks, again and again.
//!
//! Owns the requests of each kind of load, and what a caller remembers between
//! two of them: the revisions of its keys, its lease. **Never** counts or waits.

use super::{BenchLoad, Line};
use crate::env::{Clock, Rng};
use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use quorate_proto::etcdserverpb::{
    self as pb, compare, kv_client::KvClient, lease_client::LeaseClient, request_op::Request,
    response_op::Response,
};
use std::{collections::BTreeMap, sync::Arc};
use tonic::{Status, Streaming};

/// Seconds that leases live which are to last as long as any run.
const TTL: i64 = 3600;

#[derive(Clone, Copy)]
pub enum Kind {
    Put,
    Range,
    Txn,
    Update,
    KeepAlive,
    Lease,
}

pub struct Caller {
    kind: Kind,
    /// Which one of them it is.
    place: u64,
    kv: KvClient<Line>,
    leases: LeaseClient<Line>,
    clock: Arc<dyn Clock>,
    rng: Rng,
    value: Bytes,
    /// Of keys that this caller updated.
    revisions: BTreeMap<u64, i64>,
    renewals: Option<Renewals>,
    /// Of the keys that it updates; 0: not granted yet.
    lease: i64,
}

/// A stream on which one lease is renewed.
struct Renewals {
    lease: i64,
    requests: UnboundedSender<pb::LeaseKeepAliveRequest>,
    replies: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Caller {
    pub fn new(
        kind: Kind,
        load: &BenchLoad,
        place: u64,
        channel: Line,
        clock: Arc<dyn Clock>,
        rng: Rng,
    ) -> Caller {
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let value = (0..load.val_size).map(|_| rng.below(256) as u8).collect();
        let (leases, revisions) = (LeaseClient::new(channel), BTreeMap::new());
        Caller { kind, place, kv, leases, clock, rng, value, revisions, renewals: None, lease: 0 }
    }

    pub async fn call(&mut self, load: &BenchLoad, call: u64) -> Result<(), Status> {
        match self.kind {
            Kind::Put => {
                let put = self.put(load, self.number(load, call));
                self.kv.put(put).await.map(drop)
            }
            Kind::Range => {
                let key = key(load, self.number(load, call));
                let range = pb::RangeRequest { key, serializable: load.serializable, ..Default::default() };
                self.kv.range(range).await.map(drop)
            }
            Kind::Txn => {
                let txn = self.txn(load, call);
                self.kv.txn(txn).await.map(drop)
            }
            Kind::Update => self.update(load, call).await,
            Kind::KeepAlive => self.renew().await,
            Kind::Lease => {
                let lease = self.grant().await?;
                let put = pb::PutRequest { lease, ..self.put(load, call) };
                self.kv.put(put).await.map(drop)
            }
        }
    }

    async fn grant(&mut self) -> Result<i64, Status> {
        Ok(self.leases.lease_grant(pb::LeaseGrantRequest { ttl: TTL, id: 0 }).await?.into_inner().id)
    }

    /// Of a key in the key space.
    fn number(&self, load: &BenchLoad, call: u64) -> u64 {
        if load.sequential { call % load.key_space } else { self.rng.below(load.key_space) }
    }

    fn put(&self, load: &BenchLoad, number: u64) -> pb::PutRequest {
        pb::PutRequest { key: key(load, number), value: self.value.clone(), ..Default::default() }
    }

    /// Puts on neighbouring keys, so that none comes twice.
    fn txn(&self, load: &BenchLoad, call: u64) -> pb::TxnRequest {
        let first = if load.sequential { call } else { self.rng.below(load.key_space) };
        let ops = u64::try_from(load.txn_ops).expect("a count fits").min(load.key_space);
        let put = |at| Request::RequestPut(self.put(load, (first + at) % load.key_space));
        let success = (0..ops).map(|at| pb::RequestOp { request: Some(put(at)) }).collect();
        pb::TxnRequest { success, ..Default::default() }
    }

    /// Puts a key if it is as this caller knows it; looks at it otherwise, and puts it then. The value begins with the
    /// time, for who watches.
    async fn update(&mut self, load: &BenchLoad, call: u64) -> Result<(), Status> {
        // Each has keys of its own, if there are enough.
        let (any, callers) = (self.number(load, call), load.clients as u64);
        let own = any - any % callers + self.place;
        let number = if own < load.key_space { own } else { any };
        let is_leased = number.checked_rem(load.leased) == Some(0);
        if is_leased && self.lease == 0 {
            self.lease = self.grant().await?;
        }
        let lease = if is_leased { self.lease } else { 0 };
        let mut value = self.value.to_vec();
        loop {
            let known = self.revisions.get(&number).copied().unwrap_or(0);
            let now = self.clock.now().0.to_be_bytes();
            if value.len() >= now.len() {
                value[..now.len()].copy_from_slice(&now);
            }
            let key = key(load, number);
            let guard = pb::Compare {
                target: compare::CompareTarget::Mod as i32,
                key: key.clone(),
                target_union: Some(compare::TargetUnion::ModRevision(known)),
                ..Default::default()
            };
            let put =
                pb::PutRequest { key: key.clone(), value: value.clone().into(), lease, ..Default::default() };
            let look = pb::RangeRequest { key, ..Default::default() };
            let op = |request| vec![pb::RequestOp { request: Some(request) }];
            let txn = pb::TxnRequest {
                compare: vec![guard],
                success: op(Request::RequestPut(put)),
                failure: op(Request::RequestRange(look)),
            };
            let reply = self.kv.txn(txn).await?.into_inner();
            let seen = match reply.responses.first().and_then(|op| op.response.as_ref()) {
                Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.mod_revision),
                _ => reply.header.map_or(0, |header| header.revision),
            };
            self.revisions.insert(number, seen);
            if reply.succeeded {
                return Ok(());
            }
        }
    }

    async fn renew(&mut self) -> Result<(), Status> {
        let mut held = match self.renewals.take() {
            Some(held) => held,
            None => self.begin().await?,
        };
        // If nobody takes it any more, the stream says why.
        let _ = held.requests.unbounded_send(pb::LeaseKeepAliveRequest { id: held.lease });
        match held.replies.message().await? {
            Some(reply) if reply.ttl > 0 => self.renewals = Some(held),
            _ => return Err(Status::not_found("the lease is gone")),
        }
        Ok(())
    }

    async fn begin(&mut self) -> Result<Renewals, Status> {
        let lease = self.grant().await?;
        let (requests, queue) = unbounded();
        // A server may say nothing before it has a request.
        let _ = requests.unbounded_send(pb::LeaseKeepAliveRequest { id: lease });
        let mut replies = self.leases.lease_keep_alive(queue).await?.into_inner();
        replies.message().await?;
        Ok(Renewals { lease, requests, replies })
    }
}

/// The key space in decimal, padded to the size asked for.
pub fn key(load: &BenchLoad, number: u64) -> Bytes {
    format!("{number:0width$}", width = load.key_size).into()
}
