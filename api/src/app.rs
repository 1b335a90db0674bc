//! The state and the settings that handlers share.

use crate::admission::memory::{self, Item, Reservation};
use crate::admission::recent::RecentCallers;
use crate::admission::source_rules::SourceRulesCache;
use crate::archive::ArchiveAccess;
use crate::audit::Auditor;
use crate::error::ApiError;
use crate::eth2::preference::PreferredClient;
use crate::eth2::unsigned::UnsignedDuties;
use crate::keymanager::auth::{KeyManagerAuth, KeyManagerPolicy};
use crate::limits::concurrency::ConcurrencyLimit;
use crate::limits::{Limiter, Limits};
use crate::listener::ListenerKind;
use crate::observed::Observed;
use crate::reload::Reloader;
use consigner_keys::DecryptPool;
use consigner_net::oauth::TokenVerifier;
use consigner_net::{Balancers, Budget, HostAllowlist, LogThrottle};
use consigner_raft::{Cluster, Unavailable};
use consigner_rules::command::ClusterIdentity;
use consigner_rules::{Network, PublicKey};
use consigner_signer::Signer;
use consigner_signer::waits::BARRIER_DEADLINE;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Semaphore;

pub(crate) const KEYS_ARRIVING: &str = "this node is still importing the keys of its key sources";

/// Everything that the endpoints need.
pub struct App {
    /// Reads the state and the status.
    pub cluster: Cluster,
    /// The only way to a signature, and to a change of the cluster.
    pub signer: Arc<Signer>,
    /// Decrypts keystores.
    pub decrypt: Arc<DecryptPool>,
    /// The chain that requests are parsed for.
    pub network: Arc<Network>,
    /// The identity that `POST /admin/v1/cluster/init` gives the cluster: configured id, network
    /// name and root.
    pub identity: ClusterIdentity,
    /// Which hosts a request may name.
    pub hosts: HostAllowlist,
    /// The load balancers in front of the API port.
    pub balancers: Option<Balancers>,
    /// Recent callers; starts empty.
    pub recent_callers: RecentCallers,
    /// Shared with this node's description in the status.
    pub observed: Arc<Observed>,
    /// The duties of requests that got no signature.
    pub unsigned_duties: Arc<UnsignedDuties>,
    /// The client whose blocks and votes go first.
    pub preferred_client: Option<Arc<PreferredClient>>,
    /// Whether requests are judged by the clock: the date of a registration, and an exit's domain.
    pub has_clock_protection: bool,
    /// What a follower does with a request that only the leader can order.
    pub follower_requests: FollowerRequests,
    /// Common names of the client certificates that may do everything, `/admin` included, while no
    /// policy is applied.
    pub admins: Vec<String>,
    /// The client certificates that may sign and list keys on the API port. A policy restricts them
    /// further.
    pub clients: ClientPolicy,
    /// Whether a certificate counts for administration and key management only if the
    /// administrators' CA issued it ([`consigner_net::PeerCertificate::from_admin_ca`]). Set if
    /// such a CA is configured.
    pub admin_ca_required: bool,
    /// Whether `/admin/v1` is served on the API port. It is, unless it has a listener of its own
    /// ([`crate::admin_router`]).
    pub admin_on_api: bool,
    /// Verifies an issuer's access tokens (JWT); `None` if no issuer is configured.
    pub oauth: Option<Arc<TokenVerifier>>,
    pub limits: Limits,
    /// The key manager API on the API port; `None`: it is not offered there.
    pub keymanager: Option<KeyManagerPolicy>,
    /// Records changes, decisions and refused attempts.
    pub audit: Auditor,
    /// Serves `/reload`; `None` if there are no key sources.
    pub reload: Option<Arc<dyn Reloader>>,
    /// The archive in a database; `None`: the segments of each node are the archive.
    pub archive: Option<Arc<dyn ArchiveAccess>>,
}

impl App {
    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn barrier(&self) -> Result<(), Unavailable> {
        self.cluster.barrier(BARRIER_DEADLINE).await
    }

    /// The barrier before a list of all keys. It also fails while that list would be partial,
    /// because some clients ask only once.
    pub(crate) async fn barrier_for_key_list(&self) -> Result<(), ApiError> {
        self.barrier().await?;

        if self
            .reload
            .as_ref()
            .is_some_and(|reloader| reloader.are_keys_arriving())
        {
            return Err(ApiError::Unavailable(KEYS_ARRIVING.to_owned()));
        }
        Ok(())
    }

    /// Reserves the memory for an answer about these validators, or about all, with a key or not.
    pub(crate) fn reserve_per_validator(
        &self,
        only: Option<&BTreeSet<PublicKey>>,
        item: Item,
    ) -> Result<Reservation, ApiError> {
        let all = || self.cluster.read(|state| state.validators().len());
        Reservation::for_answer(only.map_or_else(all, BTreeSet::len), item)
    }

    /// Reserves the memory for an answer about the keys that the cluster holds.
    pub(crate) fn reserve_per_key(&self, item: Item) -> Result<Reservation, ApiError> {
        Reservation::for_answer(self.cluster.read(|state| state.keys().count()), item)
    }
}

/// Reports whether the rest of the process is ready to serve, or why not (it is importing keys, or
/// stopping). It is called for every `/ready`, `/healthcheck` and `/leader` request, so it must not
/// block.
pub type NodeReadiness = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// What a follower does with a request that only the leader can order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FollowerRequests {
    /// Redirect clients that are known to follow redirects, and forward the requests of all others.
    #[default]
    Auto,
    /// Redirect whenever the leader advertises a URL.
    Redirect,
    /// Always forward.
    Forward,
}

/// The client certificates that may use the endpoints of validator clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ClientPolicy {
    /// Every client whose certificate the listener accepted.
    #[default]
    AnyAccepted,
    /// Only these common names (and the admins).
    Named(Vec<String>),
    /// Those that the cluster's policy admits, and nobody while there is none.
    ByPolicy,
}

impl ClientPolicy {
    /// The only entry of `api.clients` if the policy alone admits clients.
    pub const BY_POLICY: &str = "@policy";

    /// Reads the setting `api.clients`.
    #[must_use]
    pub fn from_setting(names: Vec<String>) -> Self {
        match names.as_slice() {
            [only] if only == "*" => Self::AnyAccepted,
            [only] if only == Self::BY_POLICY => Self::ByPolicy,
            _ => Self::Named(names),
        }
    }

    /// Whether a certificate with this common name is allowed, as far as this node's configuration
    /// decides it.
    #[must_use]
    pub fn allows(&self, common_name: Option<&str>) -> bool {
        match self {
            Self::AnyAccepted | Self::ByPolicy => true,
            Self::Named(names) => {
                common_name.is_some_and(|name| names.iter().any(|allowed| allowed == name))
            }
        }
    }
}

/// Large bodies parsed concurrently. More than a few would only compete for the cores.
const LARGE_PARSES_MAX: usize = 4;

/// History files in memory at one time: one may have hundreds of MiB.
const HISTORY_FILES_MAX: usize = 1;

/// Calls that change keys at one time: each may hold 32 MiB of keystores, and all wait for the same
/// decryption pool.
const KEY_CALLS_MAX: usize = 2;

/// Orders that wait for the holder. A command sends one at a time.
const ORDERS_MAX: usize = 4;

/// The state that the handlers of one listener share.
pub(crate) struct ListenerState {
    pub(crate) app: Arc<App>,
    pub(crate) listener: ListenerKind,
    pub(crate) node_ready: NodeReadiness,
    /// `None`: this listener does not serve the key manager API.
    pub(crate) keymanager: Option<KeyManagerAuth>,
    /// Lock order: this cache's lock may be taken while holding the state's lock, and no other lock
    /// is taken while holding it.
    pub(crate) source_rules: SourceRulesCache,
    pub(crate) limiter: Limiter,
    pub(crate) sign_requests: ConcurrencyLimit,
    /// Limits the total size of the sign request bodies in memory.
    pub(crate) body_bytes: Budget,
    pub(crate) large_parses: Arc<Semaphore>,
    pub(crate) history_files: Arc<Semaphore>,
    pub(crate) key_calls: Arc<Semaphore>,
    pub(crate) orders: Arc<Semaphore>,
    /// One throttle per kind of log line about sign requests, so that a flood of one does not hide
    /// another.
    pub(crate) slashing_log: LogThrottle,
    pub(crate) unanswered_log: LogThrottle,
    pub(crate) not_signed_log: LogThrottle,
}

impl ListenerState {
    pub(crate) fn new(app: Arc<App>, listener: ListenerKind) -> Self {
        Self {
            listener,
            node_ready: Arc::new(|| Ok(())),
            keymanager: None,
            source_rules: SourceRulesCache::new(app.cluster.clone()),
            limiter: Limiter::new(&app.limits, listener),
            sign_requests: ConcurrencyLimit::new(app.limits.sign_requests_max),
            body_bytes: Budget::new(
                app.limits
                    .body_bytes_in_flight_max
                    .min(memory::message_budget()),
            ),
            large_parses: Arc::new(Semaphore::new(LARGE_PARSES_MAX)),
            history_files: Arc::new(Semaphore::new(HISTORY_FILES_MAX)),
            key_calls: Arc::new(Semaphore::new(KEY_CALLS_MAX)),
            orders: Arc::new(Semaphore::new(ORDERS_MAX)),
            slashing_log: LogThrottle::new("requests refused by slashing protection"),
            unanswered_log: LogThrottle::new("duties not answered"),
            not_signed_log: LogThrottle::new("requests not signed"),
            app,
        }
    }
}
