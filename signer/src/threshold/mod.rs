//! Threshold keys. A node answers for the `holder` on its own host. For its clients it gathers
//! messages in `batch`es, and asks all holders about each batch in one `round`.

mod batch;
mod holder;
mod probe;
mod round;

pub use round::{HoldersError, WRONG_PARTIALS};

use crate::error::SignerError;
use crate::keys::view::KeyView;
use crate::signer::Signer;
use batch::Batcher;
use consigner_base::error::one_line;
use consigner_keys::KeyLoaderError;
use consigner_keys::keyholder::shares::{Host, ORDER_KEYS_MAX, Order, OrderAnswer};
use consigner_rules::PublicKey;
use consigner_rules::clock::SlotClock;
use consigner_rules::threshold::limits::Limits;
use holder::LocalHolder;
use round::Holders;
use std::collections::BTreeSet;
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
    admins: Vec<String>,
    pub(crate) batcher: Batcher,
}

impl Signer {
    /// Makes this node a holder, and lets it sign with threshold keys. Only a development cluster
    /// has no `clock`.
    #[must_use]
    pub fn with_threshold_keys(
        mut self,
        settings: HolderSettings,
        clock: Option<SlotClock>,
    ) -> Self {
        let loader = Arc::clone(&self.keys.loader);
        loader.hold_shares(Host {
            node: self.cluster.node_id(),
            incarnation: self.cluster.incarnation(),
            clock,
        });

        let local = LocalHolder::serve(&self.cluster, loader, settings.limits);
        let holders = Holders::new(self.cluster.clone(), local, KeyView::clone(&self.keys));
        tokio::spawn(probe::keep_probing(Arc::downgrade(&holders)));
        self.threshold = Some(Threshold {
            admins: settings.admins,
            batcher: Batcher::start(&holders),
        });
        self
    }

    /// Who may give orders; `None` if this node is no holder.
    #[must_use]
    pub fn holder_admins(&self) -> Option<&[String]> {
        Some(&self.threshold.as_ref()?.admins)
    }

    /// Has this host's holder carry out the order of one of [`Self::holder_admins`]. Needs no quorum.
    pub async fn order_holder(&self, order: Order) -> Result<OrderAnswer, SignerError> {
        let keys = order.keys();
        if keys.len() > ORDER_KEYS_MAX || BTreeSet::from_iter(&keys).len() < keys.len() {
            return Err(SignerError::Invalid(format!(
                "an order names at most {ORDER_KEYS_MAX} validators, each of them once"
            )));
        }
        // A disk that may have been rolled back must not vouch for what was signed.
        if let Some(reason) = self.cluster.rejoin_waits_for() {
            return Err(SignerError::Unavailable(reason));
        }

        let to_error = |error: KeyLoaderError| SignerError::Unavailable(one_line(&error));
        self.keys.loader.order_holder(order).await.map_err(to_error)
    }

    /// Those of the keys whose shares this host has unsealed.
    pub async fn open_shares(&self, keys: &[PublicKey]) -> BTreeSet<PublicKey> {
        let mut open = BTreeSet::new();
        for keys in keys.chunks(ORDER_KEYS_MAX) {
            let order = Order::Inspect {
                keys: keys.to_vec(),
                rewrap: false,
            };
            let Ok(answer) = self.keys.loader.order_holder(order).await else {
                break;
            };

            let reports = keys.iter().zip(answer.keys);
            open.extend(reports.filter_map(|(key, it)| it.ok()?.record.share.map(|_| *key)));
        }
        open
    }
}
