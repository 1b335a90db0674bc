//! The cluster as the rest of the node sees it. Most public methods are in the submodules, by
//! topic; they pass each call on to a component or a part.

mod archive;
mod commands;
mod keys;
mod members;
pub mod parts;
mod restore;
mod status;

use crate::cluster::parts::{Components, Parts};
use crate::keyring::wait::may_release;
use crate::proposals::authorization::{Admit, AuthorizeError, Release, Routing};
use crate::proposals::authorize::RequestGroup;
use crate::proposals::permit::SignPermit;
use crate::types::Unavailable;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{SignRequest, State};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// One node of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Cluster {
    components: Arc<Components>,
    pub(crate) parts: Arc<Parts>,
}

impl Deref for Cluster {
    type Target = Components;

    fn deref(&self) -> &Components {
        &self.components
    }
}

impl Cluster {
    pub(crate) fn new(components: Components) -> Self {
        Self {
            parts: Arc::new(Parts::new(&components)),
            components: Arc::new(components),
        }
    }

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
    pub async fn authorize(
        &self,
        requests: &[SignRequest],
        peer: &str,
        routing: Routing,
        admit: Admit<'_>,
    ) -> Vec<Result<SignPermit, AuthorizeError>> {
        let group = RequestGroup {
            requests,
            peer,
            routing,
            admit,
        };
        self.parts.authorizer.authorize(group).await
    }

    /// Whether the signature of each request may be released now: the lease is alive, the key is
    /// still held, and the client is still admitted.
    ///
    /// # Errors
    /// The lease is not alive at the deadline, or a restored cluster waits for its floor.
    pub async fn may_release(
        &self,
        requests: &[&SignRequest],
        timeout: Duration,
        admit: Admit<'_>,
    ) -> Result<Vec<Release>, Unavailable> {
        may_release(&self.consensus, &self.liveness, requests, timeout, admit).await
    }

    /// Reads the applied state. Keep `read` short: it holds up `apply`.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.consensus.read(read)
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.consensus.node_id
    }

    /// The cluster's id. A restored cluster has a new id and a new log.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.peers.links.me().cluster_id
    }
}
