//! The order in which a member comes up.
//!
//! Directory, ports, identity, replica, then in the background: publish this
//! member's name and client URLs through the log, and only then answer
//! clients; the leader decides the cluster version when nobody did. Until a
//! leader is known the client ports take connections and answer nothing.
//! **Never** protocol details, and nothing that only production has: the same
//! lines run in simulation.

use super::config::{ClusterState, Config, ConfigError};
use super::corruption;
use super::data_dir::{self, DataDirError, Found, MEMBER};
use super::initial_cluster::{InitialCluster, InitialClusterError};
use super::logging::list;
use super::ports::{self, Ports};
use crate::env::net::{Endpoint, Versions, tls::TlsError};
use crate::env::{Env, go_time::duration_text, net, net::Listener, task};
use crate::lessor::{self, Lessor};
use crate::logins::{self, Logins};
use crate::members::Members;
use crate::naming::Domain;
use crate::replica::{self, Identity, ProposeError, Replica};
use crate::spans::Tracer;
use crate::{api, proto, watch as watching};
use futures::future::BoxFuture;
use proto::etcdserverpb::InternalRaftRequest;
use proto::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

/// Why a member did not start. The text is etcd's where etcd has the case;
/// [`StartError::cause`] says what it is about.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    InitialCluster(#[from] InitialClusterError),
    #[error("{text}")]
    Listen { peer: bool, text: String },
    #[error("{0}")]
    NoCertificate(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Tokens(#[from] logins::TokensError),
    #[error(transparent)]
    Replica(#[from] replica::StartError),
    /// The initial corruption check; see `corruption.rs`.
    #[error("found data inconsistency with peers: {0}")]
    Corrupt(String),
}

impl StartError {
    /// What failed, as the log's message says it.
    pub fn cause(&self) -> &'static str {
        match self {
            StartError::Config(_) => "failed to verify flags",
            StartError::DataDir(DataDirError::List { .. }) => "failed to list data directory",
            StartError::DataDir(DataDirError::Make { .. }) => "cannot make the data directory",
            StartError::DataDir(DataDirError::Etcd(_)) => "the data directory belongs to etcd",
            StartError::InitialCluster(_) => "the initial cluster configuration is wrong",
            StartError::Listen { peer: true, .. } => "cannot listen for peers",
            StartError::Listen { peer: false, .. } => "cannot listen for clients",
            StartError::NoCertificate(_) => "TLS is asked for without a certificate",
            StartError::Tls(_) => "TLS cannot be set up",
            StartError::Tokens(_) => "auth tokens cannot be made",
            StartError::Corrupt(_) => "the initial corruption check failed",
            StartError::Replica(replica::StartError::Rot(_)) => "there is rot in the store",
            StartError::Replica(replica::StartError::Locked(_)) => {
                "the data directory is in use by another process"
            }
            StartError::Replica(replica::StartError::AlreadyBootstrapped(_)) => {
                "this member has started before, with data that is no longer here"
            }
            StartError::Replica(replica::StartError::Store(_) | replica::StartError::Log(_)) => {
                "the member's data cannot be opened"
            }
            StartError::Replica(_) => "the member cannot start",
        }
    }
}

/// A started member. Dropping it stops serving clients, not the replica.
pub struct Server {
    pub(super) config: Arc<Config>,
    pub(super) env: Env,
    pub(super) replica: Replica,
    /// Turns true when clients are served.
    ready: watch::Receiver<bool>,
    /// Turns true to stop serving.
    pub(super) stopping: watch::Sender<bool>,
    /// Closes when no client is served any more.
    pub(super) drained: Mutex<watch::Receiver<bool>>,
    /// Whether a stop was done.
    pub(super) stopped: Mutex<bool>,
}

impl Server {
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Completes when clients are served: this member is published, which needs a leader.
    /// Never completes on a member that was stopped before.
    pub async fn ready(&self) {
        let mut ready = self.ready.clone();
        if ready.wait_for(|ready| *ready).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Whether clients are served now.
    pub fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Completes with the reason when the member stopped by itself.
    pub async fn failed(&self) -> String {
        self.replica.failed().await
    }
}

/// Brings a member up; it serves clients once [`Server::ready`] completes. Boxed, so that a member is
/// compiled here, once, and not again with each crate that starts one.
pub fn start(config: Config, env: Env) -> BoxFuture<'static, Result<Server, StartError>> {
    Box::pin(bring_up(config, env))
}

async fn bring_up(config: Config, env: Env) -> Result<Server, StartError> {
    config.verify()?;
    let dir = config.data_dir();
    let found = data_dir::inspect(&*env.disk, &dir).await?;
    match found {
        Found::Empty => tracing::info!(
            "data-dir" = %dir.display(),
            "dir-type" = found.dir_type(),
            "Initialize and start etcd server"
        ),
        Found::Member => tracing::info!(
            "data-dir" = %dir.display(),
            "dir-type" = found.dir_type(),
            "server has already been initialized"
        ),
    }
    let Ports { peers, clients, lookouts, connector } = ports::open(&config, &env).await?;
    let tokens = logins::Tokens::open(&*env.disk, &config.auth_token).await?;
    let identity = identity(&config, &env, found).await?;
    log_settings(&config, found);

    let (stopping, stop) = watch::channel(false);
    // Who watches this member wants to know why it does not get ready.
    let lookout = api::Lookout::default();
    let http = net::HttpOptions { drain: config.proposal_timeout() / 2, ..config.http.clone() };
    let lookouts = lookouts
        .into_iter()
        .map(|listener| task::spawn(net::serve_http(listener, lookout.clone(), http.clone(), stop.clone())));
    let lookouts: Vec<_> = lookouts.collect();
    for url in &config.listen_metrics_urls {
        tracing::info!(address = url.to_string(), "serving metrics");
    }

    let metrics = Arc::new(api::Metrics::default());
    let options = replica_options(&config, connector);
    let replica = Replica::start(env.clone(), options, identity, peers, metrics.clone()).await?;
    let status = replica.status();
    tracing::info!(
        "local-member-id" = hex(status.member_id),
        "initial-advertise-peer-urls" = ?list(&config.advertise_peer_urls),
        "listen-peer-urls" = ?list(&config.listen_peer_urls),
        "advertise-client-urls" = ?list(&config.advertise_client_urls),
        "listen-client-urls" = ?list(&config.listen_client_urls),
        "now serving peer/client/metrics"
    );
    for url in &config.listen_peer_urls {
        tracing::info!(address = url.place(), "serving peer traffic");
    }

    if config.checks.at_start
        && let Err(error) = corruption::at_start(&replica, config.proposal_timeout()).await
    {
        replica.stop().await;
        return Err(error);
    }

    let lessor = Lessor::start(replica.clone(), &env, lessor_options(&config));
    let logins = Logins::start(replica.clone(), &env, login_options(&config, tokens));
    let config = Arc::new(config);
    let (ready_sender, ready) = watch::channel(false);
    let (drained_sender, drained) = watch::channel(false);
    let member = Member { config: config.clone(), env: env.clone(), replica: replica.clone(), stop };
    drop(task::spawn(member.clone().keep_cluster_version()));
    drop(task::spawn(member.clone().keep_promises()));
    if let Some(retention) = config.auto_compaction {
        drop(task::spawn(member.clone().compact_by_itself(retention)));
    }
    if !config.checks.interval.is_zero() {
        drop(task::spawn(member.clone().compare_now_and_then(config.checks.interval)));
    }
    if !config.checks.compact_hash_interval.is_zero() {
        drop(task::spawn(member.clone().compare_compactions(config.checks.compact_hash_interval)));
    }
    if config.bootstrap_defragment_bytes > 0 {
        drop(task::spawn(member.clone().clean_at_start(config.bootstrap_defragment_bytes)));
    }
    let (tracer, exports) = config.spans.as_ref().map(|options| Tracer::start(options, &member.env)).unzip();
    let served = member.open(lessor, logins, metrics, tracer);
    lookout.turn_to(&served);
    drop(task::spawn(async move {
        member.serve(clients, lookouts, http, served, ready_sender).await;
        if let Some(exports) = exports {
            exports.end().await;
        }
        drop(drained_sender);
    }));
    Ok(Server {
        config,
        env,
        replica,
        ready,
        stopping,
        drained: Mutex::new(drained),
        stopped: Mutex::new(false),
    })
}

/// For a fuzzer: the services of a new member without ports, whose replica has stopped, so that no request
/// changes what the next one finds.
pub async fn still_entrance(
    config: Config,
    env: Env,
    stop: watch::Receiver<bool>,
) -> Result<api::Entrance<api::Member>, StartError> {
    let tokens = logins::Tokens::open(&*env.disk, &config.auth_token).await?;
    let identity = identity(&config, &env, Found::Empty).await?;
    let metrics = Arc::new(api::Metrics::default());
    let options = replica_options(&config, net::Connector::default());
    let replica = Replica::start(env.clone(), options, identity, Vec::new(), metrics.clone()).await?;
    let lessor = Lessor::start(replica.clone(), &env, lessor_options(&config));
    let logins = Logins::start(replica.clone(), &env, login_options(&config, tokens));
    let mut member = Member { config: Arc::new(config), env, replica, stop };
    member.publish().await;
    member.replica.stop().await;
    Ok(member.open(lessor, logins, metrics, None))
}

/// What the background tasks share.
#[derive(Clone)]
pub(super) struct Member {
    pub config: Arc<Config>,
    pub env: Env,
    pub replica: Replica,
    pub stop: watch::Receiver<bool>,
}

impl Member {
    /// Everything that a client port serves, with nobody there yet.
    fn open(
        &self,
        lessor: Lessor,
        logins: Logins,
        metrics: Arc<api::Metrics>,
        tracer: Option<Tracer>,
    ) -> api::Entrance<api::Member> {
        let store = self.replica.store().clone();
        let hub = watching::Hub::start(store, &self.env, self.config.watch.clone());
        drop(task::spawn(self.clone().end_watches(hub.clone())));
        let served = api::Member { replica: self.replica.clone(), hub, lessor, logins };
        let settings = api::Settings { tracer, ..api_settings(&self.config) };
        api::entrance(api::Service::new(served, metrics, &self.env), settings)
    }

    /// Serves clients once this member is published, until the stop.
    async fn serve(
        mut self,
        clients: Vec<(Listener, Versions)>,
        mut serving: Vec<task::JoinHandle<()>>,
        options: net::HttpOptions,
        entrance: api::Entrance<api::Member>,
        ready: watch::Sender<bool>,
    ) {
        let stop = self.stop.clone();
        let serve = |listener, entrance, versions| {
            let options = net::HttpOptions { versions, ..options.clone() };
            task::spawn(net::serve_http(listener, entrance, options, stop.clone()))
        };
        let mut stopped = self.stop.clone();
        let is_published = tokio::select! {
            biased;
            _ = stopped.wait_for(|stop| *stop) => false,
            () = self.publish() => true,
        };
        if is_published {
            let before = serving.len();
            serving.extend(
                clients.into_iter().map(|(listener, versions)| serve(listener, entrance.clone(), versions)),
            );
            self.tell_ready(serving.len() - before, &ready);
        }
        for one in serving {
            // A panic in a handler has ended the process already.
            drop(one.await);
        }
    }

    fn tell_ready(&self, ports: usize, ready: &watch::Sender<bool>) {
        // Before the log says so: who reads the line may send a signal at once.
        ready.send_replace(true);
        for _ in 0..ports {
            tracing::info!("ready to serve client requests");
        }
        crate::reached!("clients are served");
        tracing::info!(service = "", status = "SERVING", "grpc service status changed");
        let (calls, http) = (&self.config.listen_client_urls, &self.config.listen_client_http_urls);
        let of_calls = if http.is_empty() { "grpc+http" } else { "grpc" };
        let traffic = calls.iter().map(|url| (url, of_calls)).chain(http.iter().map(|url| (url, "http")));
        for (url, traffic) in traffic {
            let how = match url.is_secure() {
                true => "securely",
                false => "insecurely; this is strongly discouraged!",
            };
            tracing::info!(traffic, address = url.place(), "serving client traffic {how}");
        }
    }

    /// Streams of watches never end by themselves: they do when this member stops, or serves nobody any
    /// more.
    async fn end_watches(mut self, hub: Arc<watching::Hub>) {
        tokio::select! {
            biased;
            _ = self.stop.wait_for(|stop| *stop) => {}
            () = self.replica.taken_out() => {}
        }
        hub.close();
    }

    /// Cleans the store if that frees `bytes` or more. Everything else goes on meanwhile.
    async fn clean_at_start(self, bytes: u64) {
        let (size, in_use) = self.replica.store().sizes();
        let free = size.saturating_sub(in_use);
        if free < bytes {
            tracing::info!(
                "current-db-size-bytes" = size,
                "current-db-size-in-use-bytes" = in_use,
                "threshold-bytes" = bytes,
                "skipping defragmentation at start: it would free less than the threshold"
            );
            return;
        }
        self.replica.store().defragment().await;
        tracing::info!(
            "db-size-bytes-before" = size,
            "db-size-bytes" = self.replica.store().sizes().0,
            "defragmented at start"
        );
    }

    /// Writes this member's name and client URLs to the log, until it is done.
    async fn publish(&mut self) {
        let member_id = self.replica.status().member_id;
        let attributes = Attributes {
            name: self.config.name.clone(),
            client_urls: self.config.advertise_client_urls.iter().map(Endpoint::to_string).collect(),
        };
        let request = InternalRaftRequest {
            cluster_member_attr_set: Some(ClusterMemberAttrSetRequest {
                member_id,
                member_attributes: Some(attributes),
            }),
            ..InternalRaftRequest::default()
        };
        self.propose_until_done(request, "failed to publish local member to cluster through raft").await;
        tracing::info!(
            "local-member-id" = hex(member_id),
            "local-member-attributes" = format!(
                "{{Name:{} ClientURLs:[{}]}}",
                self.config.name,
                crate::env::net::endpoint::join(&self.config.advertise_client_urls).replace(',', " ")
            ),
            "cluster-id" = hex(self.replica.status().cluster_id),
            "publish-timeout" = duration_text(self.config.proposal_timeout()),
            "published local member to cluster through raft"
        );
    }

    /// Proposes again and again until it is applied. Waits for a leader
    /// first, so that the proposal does not wait out its own time on a member that is alone.
    async fn propose_until_done(&mut self, mut request: InternalRaftRequest, complaint: &'static str) {
        let mut leader = self.replica.leader_watch();
        loop {
            if leader.wait_for(|leader| *leader != 0).await.is_err() {
                // The replica is gone, and this task with it at the stop.
                return std::future::pending().await;
            }
            match self.replica.propose(&mut request).await {
                Ok(_) => return,
                Err(ProposeError::Stopped) => return std::future::pending().await,
                Err(error) => {
                    crate::reached!("a member's own proposal was tried again");
                    tracing::warn!(error = %error, "{complaint}");
                    self.env.clock.sleep(self.config.heartbeat_interval).await;
                }
            }
        }
    }
}

/// Who this member is by its flags. A member with data knows better: then wrong
/// flags do not matter, as long as they are not needed.
async fn identity(config: &Config, env: &Env, found: Found) -> Result<Identity, StartError> {
    let of_the_directory = || Identity {
        name: config.name.clone(),
        member_id: 0,
        initial: Members::default(),
        new_cluster: false,
    };
    let discovers = !config.discovery_srv.is_empty();
    if discovers && found == Found::Member {
        return Ok(of_the_directory());
    }
    let by_flags = async {
        let cluster = match config.discovery_srv.as_str() {
            "" => InitialCluster::parse(&config.initial_cluster())?,
            name => {
                let domain = Domain { name, suffix: &config.discovery_srv_name };
                domain.initial_cluster(env, &config.name, &config.advertise_peer_urls).await?
            }
        };
        cluster.verify(&config.name, &config.advertise_peer_urls).await?;
        Ok::<_, InitialClusterError>(cluster)
    };
    let cluster = match by_flags.await {
        Ok(cluster) => cluster,
        Err(error) if found == Found::Member => {
            tracing::info!(error = %error, "flags of a new cluster are ignored: the data directory knows its cluster");
            return Ok(of_the_directory());
        }
        Err(error) => return Err(error.into()),
    };
    let initial = cluster.for_members();
    let token = &config.initial_cluster_token;
    let (_, own_urls) =
        initial.iter().find(|(name, _)| *name == config.name).expect("verify found the local name");
    let mut members = Members::bootstrap(&initial, token);
    if discovers {
        // Each member has numbers of its own for the others, and all begin the log with the same bytes.
        members.members.values_mut().for_each(|member| member.name.clear());
    }
    Ok(Identity {
        name: config.name.clone(),
        member_id: Members::member_id(own_urls, token, None),
        initial: members,
        new_cluster: config.initial_cluster_state == ClusterState::New,
    })
}

fn replica_options(config: &Config, connector: net::Connector) -> replica::Options {
    replica::Options {
        dir: config.data_dir().join(MEMBER),
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        snapshot_count: config.snapshot_count,
        catchup_entries: config.snapshot_catchup_entries,
        max_request_bytes: config.max_request_bytes,
        pre_vote: config.pre_vote,
        learners_max: config.learners_max,
        log: config.log.clone(),
        store: config.store.clone(),
        connector,
        frame_bytes_max: config.frame_bytes_max(),
        bounds: config.bounds,
        force_new_cluster: config.force_new_cluster,
        snapshot_send_rate: config.snapshot_send_rate,
        warning_apply: config.warning_apply,
    }
}

fn lessor_options(config: &Config) -> lessor::Options {
    lessor::Options {
        election_timeout: config.election_timeout,
        request_timeout: config.proposal_timeout(),
        drift_ppm: config.clock_drift_ppm,
        ended_a_second: config.leases_ended_a_second,
        checkpoint_interval: config
            .features
            .is_on("LeaseCheckpoint")
            .then_some(config.lease_checkpoint_interval),
    }
}

fn login_options(config: &Config, tokens: logins::Tokens) -> logins::Options {
    logins::Options {
        tokens,
        ttl: config.auth_token_ttl,
        cost: config.bcrypt_cost,
        patience: config.proposal_timeout(),
    }
}

fn api_settings(config: &Config) -> api::Settings {
    api::Settings {
        max_txn_ops: usize::try_from(config.max_txn_ops).unwrap_or(usize::MAX),
        max_request_bytes: config.max_request_bytes,
        quota_backend_bytes: config.quota_backend_bytes,
        request_timeout: config.proposal_timeout(),
        leaderless: 3 * config.election_timeout,
        strict_reconfiguration: config.strict_reconfiguration,
        learner_reads: config.learner_reads,
        gateway: config.grpc_gateway,
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        warning_apply: config.warning_apply,
        warning_unary: config.warning_unary,
        extensive_metrics: config.extensive_metrics,
        profiles: config.profiles,
        status_page: config.status_page,
        snapshot_form: config.snapshot_form,
        unread: config.http.unread.clone(),
        features: config.features.list().map(|(gate, on)| (gate.name, gate.stage_shown(), on)).collect(),
        tracer: None,
    }
}

fn log_settings(config: &Config, found: Found) {
    tracing::info!(
        "etcd-version" = api::ETCD_VERSION,
        "quorate-version" = env!("CARGO_PKG_VERSION"),
        "member-initialized" = found == Found::Member,
        name = config.name,
        "data-dir" = %config.data_dir().display(),
        "heartbeat-interval" = duration_text(config.heartbeat_interval),
        "election-timeout" = duration_text(config.election_timeout),
        "snapshot-count" = config.snapshot_count,
        "snapshot-catchup-entries" = config.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = ?list(&config.advertise_peer_urls),
        "listen-peer-urls" = ?list(&config.listen_peer_urls),
        "advertise-client-urls" = ?list(&config.advertise_client_urls),
        "listen-client-urls" = ?list(&config.listen_client_urls),
        "initial-cluster" = config.initial_cluster(),
        "initial-cluster-state" = config.initial_cluster_state.as_str(),
        "initial-cluster-token" = config.initial_cluster_token,
        "quota-backend-bytes" = config.quota_bytes(),
        "max-request-bytes" = config.max_request_bytes,
        "max-txn-ops" = config.max_txn_ops,
        "max-concurrent-streams" = config.http.streams_max,
        "pre-vote" = config.pre_vote,
        "starting an etcd server"
    );
}

/// Ids as etcd prints them.
pub(super) fn hex(id: u64) -> String {
    format!("{id:x}")
}
