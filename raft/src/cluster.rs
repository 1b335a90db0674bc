//! The cluster as the rest of the node sees it, and the one place where permits are minted from
//! verdicts.

use crate::archive::guard::OutboxGuard;
use crate::consensus::{Consensus, leadership};
use crate::disk::guard::DiskGuard;
use crate::disk::recover::Recovered;
use crate::due_floor::DueFloor;
use crate::keyring::KeyringSync;
use crate::liveness::Liveness;
use crate::local::LocalNode;
use crate::peer::Peers;
use crate::proposals::Proposals;
use crate::proposals::authorization::{Admit, Authorization, AuthorizeError, Routing};
use crate::proposals::authorize::RequestGroup;
use crate::rejoin::Rejoin;
use crate::same_network::SameNetwork;
use crate::status::activity::ActivityLog;
use crate::tasks::Tasks;
use crate::types::{Leadership, Member, OnAuditSearch};
use consigner_rules::{SignPermit, SignRequest, State};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// One node's part in the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Cluster(pub(crate) Arc<Handles>);

/// The components of a node. None of them refers back to [`Cluster`]; work that needs several
/// components is a method of [`Cluster`].
pub struct Handles {
    pub(crate) local: LocalNode,
    pub(crate) consensus: Consensus,
    pub(crate) proposals: Proposals,
    pub(crate) peers: Peers,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) rejoin: Rejoin,
    pub(crate) keyring: KeyringSync,
    pub(crate) floor: DueFloor,
    pub(crate) network: SameNetwork,
    pub(crate) disk: DiskGuard,
    pub(crate) outbox: OutboxGuard,
    pub(crate) activity: ActivityLog,
    pub(crate) on_audit_search: OnceLock<OnAuditSearch>,
    /// The open data directory; `shutdown` takes it.
    pub(crate) recovered: parking_lot::Mutex<Option<Recovered>>,
    pub(crate) tasks: Tasks,
}

impl Deref for Cluster {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.0
    }
}

impl Cluster {
    /// Gets a permit for each request, in order. `peer` is the authenticated client's name, and
    /// `admit` checks that the applied state allows this client to make the request. The requests,
    /// at most [`consigner_rules::SignBatch::KEYS_MAX`], share one log entry.
    ///
    /// A request that needs consensus is logged with the policy version that admitted it. If a
    /// policy change precedes it in the log, the request is stale and `admit` runs again. Any other
    /// request is admitted by a node with a live lease, before signing and again afterwards, in
    /// [`Cluster::may_release`].
    ///
    /// Of the errors, only `Refused` is permanent.
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place where permits are minted from committed verdicts"
    )]
    pub async fn authorize(
        &self,
        requests: &[SignRequest],
        peer: &str,
        routing: Routing,
        admit: Admit<'_>,
    ) -> Vec<Result<SignPermit, AuthorizeError>> {
        let mint = |authorization| match authorization {
            Authorization::Agreed(verdict) => SignPermit::from_verdict(&verdict.answer)
                .map(|permit| permit.recorded_at(verdict.index))
                .ok_or_else(|| AuthorizeError::unavailable("the verdict does not allow signing")),
            Authorization::Local(unslashable) => Ok(SignPermit::unslashable(unslashable)),
        };

        let authorizations = self
            .obtain_authorizations(RequestGroup {
                requests,
                peer,
                routing,
                admit,
            })
            .await;

        authorizations
            .map(|authorization| authorization.and_then(mint))
            .collect()
    }

    /// Reads the applied state. Keep `read` short: it holds up `apply`.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.consensus.applied.read(read)
    }

    /// The current leader.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        leadership(
            &current,
            self.liveness.is_stopping() || self.liveness.elections.is_suspended(),
        )
    }

    /// Like [`Cluster::leadership`], but according to Raft alone, even if this node leads without a
    /// quorum.
    pub(crate) fn leadership_in_raft(&self) -> Leadership {
        let metrics = self.consensus.raft.metrics();
        let current = metrics.borrow();
        leadership(&current, self.liveness.is_stopping())
    }

    /// The members that Raft acts on, whether that membership is committed or not.
    #[must_use]
    pub fn known_members(&self) -> BTreeMap<u64, Member> {
        self.consensus.members()
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.peers.links.me().node_id
    }
}
