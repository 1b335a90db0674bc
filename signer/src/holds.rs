//! Turns doppelganger protection on and off, and commits what beacon nodes have shown of held keys.
//!
//! The caller is trusted to report their answers, and whether the cluster can sign.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use consigner_base::time::now_ms;
use consigner_rules::command::{Proposal, RULES_WITH_HOLDS, proposal};
use consigner_rules::hold::protection::{Wish, refuses_new_keys, turns_off, turns_on};
use consigner_rules::hold::{Group, HoldChange, KeyKind};
use consigner_rules::timeline::is_silent;
use consigner_rules::{Epoch, Network, PublicKey, State};
use std::sync::atomic::Ordering;

/// About 60 KB in one command.
const KEYS_PER_COMMAND: usize = 1_000;

const NO_PROTECTION_YET: &str = "the cluster takes no new key until doppelganger protection is on, and that takes a beacon \
     node that answers. Name yours in beacon.url on the nodes (`consigner init update --beacon-url URL` \
     and `consigner apply`, or CONSIGNER_BEACON_URL); `consigner cluster status` says what is wrong \
     with one. To go without, set cluster.doppelganger-protection: false \
     (--no-doppelganger-protection)";

impl Signer {
    /// Sets what this node's settings ask for.
    #[must_use]
    pub const fn with_protection(mut self, wish: Wish) -> Self {
        self.protection = wish;
        self
    }

    /// Records that a beacon node of this node has given a usable answer.
    pub fn note_usable_beacon_node(&self) {
        self.has_usable_beacon_node.store(true, Ordering::Relaxed);
    }

    /// Turns the protection on, if that is due. Returns whether it did.
    pub async fn turn_protection_on(&self) -> Result<bool, SignerError> {
        let is_due = self.cluster.read(|state| {
            let may_be_signing = state.key_count() > 0 && !state.awaits_first_resume();
            let has_beacon_node = self.has_usable_beacon_node.load(Ordering::Relaxed);
            !state.is_protected() && turns_on(self.protection, may_be_signing, has_beacon_node)
        });
        if !is_due || !self.cluster.supports_rules(RULES_WITH_HOLDS).await {
            return Ok(false);
        }

        self.commit_and_apply(proposal::set_protection(true))
            .await?;
        tracing::info!("doppelganger protection is on");
        Ok(true)
    }

    /// Whether the protection is on, although no member that answers asks for it.
    pub async fn is_protection_unwanted(&self) -> bool {
        if self.protection == Wish::On || !self.cluster.read(State::is_protected) {
            return false;
        }
        let statuses = self.cluster.cluster_status().await.into_values().flatten();
        let wishes = statuses.filter_map(|status| Some(status.description.beacon?.wish));
        turns_off(&wishes.collect::<Vec<_>>())
    }

    /// Turns the protection off, if that is [unwanted](Self::is_protection_unwanted). That ends the holds
    /// that are not blocked, so the caller must audit it.
    pub async fn turn_protection_off(&self) -> Result<(), SignerError> {
        if !self.is_protection_unwanted().await {
            return Ok(());
        }
        self.commit_and_apply(proposal::set_protection(false)).await
    }

    /// Why no new key may come in, if it would start unwatched against this node's settings. Under older
    /// rules nothing can be held, and the import says so.
    pub(crate) fn objection_to_new_keys(&self, state: &State) -> Option<&'static str> {
        let refuses = state.rules_version() >= RULES_WITH_HOLDS
            && refuses_new_keys(self.protection, state.is_protected());
        refuses.then_some(NO_PROTECTION_YET)
    }

    /// Holds keys that lack shares, before new ones let them sign, unless they have only just lost them.
    ///
    /// The log's histories cannot tell that: they include imported votes, and those that too few holders
    /// have signed.
    pub async fn hold_keys_without_shares(&self, keys: &[PublicKey]) -> Result<(), SignerError> {
        let clock = self.clock().and_then(Network::clock);
        let Some(clock) = clock.filter(|_| self.cluster.read(State::is_protected)) else {
            return Ok(());
        };
        self.cluster.barrier(BARRIER_DEADLINE).await?;

        let current = clock.epoch_at(now_ms());
        let silent: Vec<PublicKey> = self.cluster.read(|state| {
            let is_due = |key: &&PublicKey| {
                let floor = state.validator(key).and_then(|known| state.floor_of(known));
                state.holds_shared(key)
                    && state.hold_of(key).is_none()
                    && is_silent(self.keys.votes.last_signature(key), floor, current)
            };
            keys.iter().filter(is_due).copied().collect()
        });
        if silent.is_empty() {
            return Ok(());
        }
        self.change_holds(HoldChange::Begin(silent)).await
    }

    /// Records that no key of this kind can sign. If that lasts for over an epoch, all of them are held.
    pub async fn report_outage(&self, kind: KeyKind) -> Result<(), SignerError> {
        self.change_holds(HoldChange::Outage(kind)).await
    }

    /// Records that keys of this kind can sign again.
    pub async fn end_outage(&self, kind: KeyKind) -> Result<(), SignerError> {
        self.change_holds(HoldChange::OutageEnded(kind)).await
    }

    /// Starts the keys of a group that nobody has seen in or after the `watched` epoch.
    pub async fn end_hold(&self, group: Group, watched: Epoch) -> Result<(), SignerError> {
        let change = HoldChange::Watched {
            group,
            epoch: watched,
        };
        self.change_holds(change).await
    }

    /// Starts held keys that no beacon node knows.
    pub async fn end_hold_without_deposit(&self, keys: &[PublicKey]) -> Result<(), SignerError> {
        for keys in keys.chunks(KEYS_PER_COMMAND) {
            self.change_holds(HoldChange::NoDeposit(keys.to_vec()))
                .await?;
        }
        Ok(())
    }

    /// Blocks a group, of which these keys were live in these epochs.
    pub async fn block_hold(
        &self,
        group: Group,
        seen: &[(PublicKey, Epoch)],
    ) -> Result<(), SignerError> {
        for seen in seen.chunks(KEYS_PER_COMMAND) {
            let seen = seen.to_vec();
            self.change_holds(HoldChange::Block { group, seen }).await?;
        }
        Ok(())
    }

    pub(crate) async fn change_holds(&self, change: HoldChange) -> Result<(), SignerError> {
        self.commit_and_apply(proposal::change_holds(change)).await
    }

    async fn commit_and_apply(&self, proposal: Proposal<()>) -> Result<(), SignerError> {
        self.cluster.commit(proposal, COMMIT_DEADLINE).await?;
        Ok(self.cluster.barrier(BARRIER_DEADLINE).await?)
    }
}
