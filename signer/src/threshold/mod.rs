//! Threshold keys. A node answers for the `holder` on its own host. For its clients it gathers
//! messages in `batch`es, and asks all holders about each batch in one `round`.

mod batch;
mod dealing;
mod holder;
mod probe;
mod round;

pub(crate) use dealing::DRAIN_TIME;
pub use round::{HOLDER_DEADLINE, HoldersError, WRONG_PARTIALS};

use crate::keys::view::KeyView;
use batch::Batcher;
use consigner_keys::keyholder::SignRequest;
use consigner_keys::keyholder::shares::Host;
use consigner_raft::Committer;
use consigner_rules::Signature;
use consigner_rules::clock::SlotClock;
use consigner_rules::threshold::limits::{Exits, Limits};
use dealing::Dealings;
use holder::LocalHolder;
use round::Holders;
use std::sync::Arc;

/// The answer to an import that has shown this node a whole key.
pub const NO_WHOLE_KEYS: &str = "this cluster takes only threshold keys, and no host may see a whole \
    key: run `consigner keys import` with an administrator's certificate of this cluster. This \
    request has already shown the key to one host";

/// What a holder trusts, all of it from its own host's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HolderSettings {
    /// The common names of the certificates that may give orders.
    pub admins: Vec<String>,
    pub limits: Limits,
}

pub(crate) struct Threshold {
    pub(crate) admins: Vec<String>,
    pub(crate) dealings: Dealings,
    batcher: Batcher,
    local: Arc<LocalHolder>,
}

impl Threshold {
    pub(crate) fn start(
        cluster: &Committer,
        keys: &KeyView,
        settings: HolderSettings,
        clock: Option<SlotClock>,
    ) -> Self {
        keys.loader.hold_shares(Host {
            node: cluster.node_id(),
            incarnation: cluster.incarnation(),
            clock,
        });

        let local = LocalHolder::serve(cluster, keys.clone(), clock, settings.limits);
        let holders = Holders::new(cluster.clone(), Arc::clone(&local), keys.clone());
        tokio::spawn(probe::keep_probing(Arc::downgrade(&holders)));
        Self {
            admins: settings.admins,
            dealings: Dealings::default(),
            batcher: Batcher::start(&holders),
            local,
        }
    }

    /// See [`Batcher::sign`].
    pub(crate) async fn sign(&self, request: SignRequest) -> Result<Signature, HoldersError> {
        let ask = || self.batcher.sign(request);
        let lacks_shares =
            |answer: &Result<_, _>| matches!(answer, Err(HoldersError::Unavailable(_)));
        self.dealings
            .wait_out(&request.public_key, ask, lacks_shares)
            .await
    }

    pub(crate) fn set_exits(&self, exits: Exits) {
        self.local.set_exits(exits);
    }
}
