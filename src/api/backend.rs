//! What the API asks of a member: the few calls that services use, as a trait so
//! that tests can stand in for a member ([`super::Member`]). Dispatch is static.

use crate::{
    auth, backup,
    lessor::{self, LeaseError, TimeToLive},
    logins::LoginError,
    machine::{Caller, Needs, Reply},
    members::Members,
    replica::{Progress, ProposeError, ReadIndexError, Status},
    store::{Figures, ReadError},
    watch,
};
use bytes::Bytes;
use futures::stream::BoxStream;
use quorate_proto::etcdserverpb::{
    HashKvResponse, InternalRaftRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use quorate_proto::raftpb::ConfChange;
use std::{
    future::Future,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

/// A member as the API sees it; cheap to clone. See [`crate::replica::Replica`],
/// [`crate::store::Store`] and [`crate::watch::Hub`] for the meaning of each call.
pub trait Backend: Clone + Send + Sync + 'static {
    /// With the encoded request, for who may have to ask again.
    fn propose<'a>(
        &'a self,
        request: &mut InternalRaftRequest,
    ) -> (Bytes, impl Future<Output = Result<(Reply, i64), ProposeError>> + Send + use<'a, Self>);
    /// A membership change; [`ProposeError::TooManyRequests`] while another is on its way.
    fn change_members(&self, change: ConfChange) -> impl Future<Output = Result<(), ProposeError>> + Send;
    /// For how long this member has been connected to another one; `None`: it is not.
    fn connected_for(&self, member: u64) -> Option<Duration>;
    fn read_index(&self) -> impl Future<Output = Result<(), ReadIndexError>> + Send;
    fn transfer_leadership(
        &self,
        target: u64,
        within: Duration,
    ) -> impl Future<Output = Result<(), ProposeError>> + Send;
    fn status(&self) -> Status;
    /// How far everybody is; `None`: this member does not lead.
    fn progress(&self) -> impl Future<Output = Option<Progress>> + Send;
    /// Raft's, as in [`Backend::status`].
    fn term(&self) -> u64;
    fn range(&self, request: &RangeRequest) -> impl Future<Output = Result<RangeResponse, ReadError>> + Send;
    /// As [`Backend::range`] in key order, without a count: a part that follows the first.
    fn range_part(
        &self,
        request: &RangeRequest,
    ) -> impl Future<Output = Result<RangeResponse, ReadError>> + Send;
    fn txn(&self, request: &TxnRequest) -> impl Future<Output = Result<TxnResponse, ReadError>> + Send;
    fn hash_kv(&self, revision: i64) -> impl Future<Output = Result<HashKvResponse, ReadError>> + Send;
    fn wait_compacted(&self, revision: i64) -> impl Future<Output = ()> + Send;
    fn members(&self) -> Members;
    fn cluster_version(&self) -> String;
    /// The release that the cluster is being brought down to; empty: none.
    fn downgrade_target(&self) -> String;
    /// (member id, alarm type number).
    fn alarms(&self) -> Vec<(u64, i32)>;
    /// Current revision and compacted mark (-1 = never).
    fn revisions(&self) -> (i64, i64);
    /// Bytes on disk without preallocation; live bytes.
    fn sizes(&self) -> (u64, u64);
    /// The first of [`Backend::sizes`] and what is still to be written, for a look at every write.
    fn db_bytes(&self) -> u64;
    /// Cleans to the stated share and completes when that is done. The cleaning goes on when the
    /// future is dropped.
    fn defragment(&self) -> impl Future<Output = ()> + Send;
    /// Whether the disk holds what is written when so many keys are deleted at once.
    fn may_delete(&self, keys: u64) -> impl Future<Output = bool> + Send;
    /// Whether log and store have space for more than deletes and cleaning.
    fn has_reserve(&self) -> bool;
    /// Why this member serves nobody any more.
    fn out_of_service(&self) -> Option<Arc<str>>;
    /// Completes when [`Backend::out_of_service`] has a reason.
    fn taken_out(&self) -> impl Future<Output = ()> + Send + 'static;
    /// What only Quorate measures.
    fn figures(&self) -> Figures;
    fn keys(&self) -> u64;
    /// Everything that is applied now, on its way to a client; see [`backup::Outgoing`].
    fn snapshot(&self, form: backup::Form) -> impl Future<Output = Result<Parts, backup::Error>> + Send;
    /// The older hash: over everything that members share (not the records alone).
    fn hash(&self) -> impl Future<Output = Result<u32, backup::Error>> + Send;
    /// See [`lessor::Lessor`] for this and what follows.
    fn fresh_lease_id(&self) -> i64;
    fn lease_ttl(&self, asked: i64) -> i64;
    fn renew_lease(&self, id: i64) -> impl Future<Output = Result<i64, LeaseError>> + Send;
    fn time_to_live(&self, id: i64) -> impl Future<Output = Result<Option<TimeToLive>, LeaseError>> + Send;
    /// Keys attached to a lease, in order.
    fn lease_keys(&self, id: i64) -> impl Future<Output = Vec<Bytes>> + Send;
    fn leases(&self) -> Vec<i64>;
    fn lease_figures(&self) -> lessor::Figures;
    /// Whether auth is on, and a mark that moves with every change of who may do what.
    fn auth(&self) -> (bool, u64);
    fn auth_revision(&self) -> u64;
    fn allows(&self, caller: &Caller, needs: Needs<'_>) -> Result<(), auth::Refusal>;
    /// See [`crate::logins::Logins`] for this and what follows.
    fn await_token(&self, token: &str) -> impl Future<Output = ()> + Send;
    fn who(&self, token: &str) -> Option<Caller>;
    fn hash_password(&self, password: String) -> impl Future<Output = Result<String, LoginError>> + Send;
    fn log_in(
        &self,
        client: Option<IpAddr>,
        name: String,
        password: String,
    ) -> impl Future<Output = Result<(String, i64), LoginError>> + Send;
    /// The leader that is known here, as it changes; 0 = none.
    fn leader(&self) -> tokio::sync::watch::Receiver<u64>;
    /// A stream of watches, without any yet.
    fn watch(&self, client: Option<SocketAddr>) -> watch::Stream;
    fn watched(&self) -> watch::Figures;
}

/// A leader is known, as `hasleader` and `/health` mean it.
pub(super) fn has_leader(status: &Status) -> bool {
    status.leader != 0
}

/// Parts of a snapshot, in order.
pub type Parts = BoxStream<'static, Result<backup::Part, backup::Error>>;
