//! Passes administrators' orders on to this host's holder of threshold keys.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::threshold::DRAIN_TIME;
use consigner_base::error::one_line;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order, OrderAnswer};
use consigner_rules::PublicKey;
use std::collections::BTreeSet;

impl Signer {
    /// Who may give orders; `None` if this node is no holder.
    #[must_use]
    pub fn holder_admins(&self) -> Option<&[String]> {
        Some(&self.threshold.as_ref()?.admins)
    }

    /// Has this host's holder carry out the order of one of [`Self::holder_admins`]. Needs no quorum.
    pub async fn order_holder(&self, order: Order) -> Result<OrderAnswer, SignerError> {
        let keys = order.keys();
        if keys.len() > ORDER_KEYS_MAX || keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
            return Err(SignerError::Invalid(format!(
                "an order names at most {ORDER_KEYS_MAX} validators, each of them once"
            )));
        }
        // A disk that may have been rolled back must not vouch for what was signed.
        if let Some(reason) = self.cluster.rejoin_waits_for() {
            return Err(SignerError::Unavailable(reason));
        }

        match &order {
            Order::CorrectFloors { .. } => self.keys.refusals.clear(),
            Order::Stop { .. } => self.keys.refusals.forget(&keys),
            Order::Inspect { .. }
            | Order::Accept { .. }
            | Order::Raise { .. }
            | Order::BoundFloor(_) => {}
        }
        let dealings = self.threshold.as_ref().map(|threshold| &threshold.dealings);
        if let Some(dealings) = dealings
            && matches!(&order, Order::Stop { stop, .. } if stop.next.is_some())
        {
            dealings.note_stop(&keys);
            if !self.open_shares(&keys).await.is_empty() {
                tokio::time::sleep(DRAIN_TIME).await;
            }
        }

        let is_accept = matches!(order, Order::Accept { .. });
        let answer = self.keys.loader.order_holder(order).await;
        if let Some(dealings) = dealings.filter(|_| is_accept) {
            dealings.note_accept(&keys);
        }
        answer.map_err(unavailable)
    }

    /// One page of the validators for which this host's holder has ever had an order.
    pub async fn list_holder(
        &self,
        after: Option<PublicKey>,
    ) -> Result<Vec<PublicKey>, SignerError> {
        self.keys
            .loader
            .list_holder(after)
            .await
            .map_err(unavailable)
    }

    /// Has this host's holder seal its shares under a new key of its own.
    pub async fn renew_holder_key(&self) -> Result<(), SignerError> {
        self.keys
            .loader
            .rewrap_shares(true)
            .await
            .map_err(unavailable)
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
            open.extend(
                reports.filter_map(|(key, report)| report.ok()?.record.share.map(|_| *key)),
            );
        }
        open
    }
}

fn unavailable(error: impl std::error::Error + 'static) -> SignerError {
    SignerError::Unavailable(one_line(&error))
}
