//! Reports what this node's key sources offer, and refuses the keys that have left their sources.
//!
//! They are not deleted, because a mount that is empty once must not cost them.

use crate::signer::{Signer, SourceKeys};
use crate::waits::{BARRIER_DEADLINE, COMMIT_DEADLINE};
use consigner_base::error::Error;
use consigner_raft::{AuthorizeError, Denied};
use consigner_rules::command::proposal;
use consigner_rules::key_sources::{Finding, Source};
use consigner_rules::{PublicKey, State};
use std::collections::BTreeSet;
use std::time::Duration;

/// About 50 KB in one command.
const KEYS_PER_COMMAND: usize = 1_000;

/// How long a request waits for the first reading of the sources.
const FIRST_READING_DEADLINE: Duration = Duration::from_secs(2);

impl Signer {
    /// A keystore may have been taken away while the node was stopped. So a node with sources, or a
    /// stand-in, signs nothing before [`Self::end_wait_for_sources`].
    #[must_use]
    pub fn following_sources(mut self, has_sources: bool, is_stand_in: bool) -> Self {
        self.has_sources = has_sources;
        self.is_stand_in = is_stand_in;
        self.awaits_sources.send_replace(has_sources || is_stand_in);
        self
    }

    #[must_use]
    pub const fn has_sources(&self) -> bool {
        self.has_sources
    }

    pub fn end_wait_for_sources(&self) {
        self.awaits_sources.send_replace(false);
    }

    /// Commits a finding about these keys, and waits until this node has applied it.
    pub async fn note_key_source(
        &self,
        source: Source,
        finding: Finding,
        keys: &[PublicKey],
    ) -> Result<(), Error> {
        for keys in keys.chunks(KEYS_PER_COMMAND) {
            let proposal = proposal::note_key_source(source, finding, keys.to_vec());
            self.cluster.commit(proposal, COMMIT_DEADLINE).await?;
        }
        Ok(self.cluster.barrier(BARRIER_DEADLINE).await?)
    }

    /// Replaces the keys that a stand-in withholds by itself, until its cluster's rules can.
    pub fn withhold_here(&self, keys: SourceKeys) {
        *self.withheld_here.write() = keys;
    }

    /// Whether the cluster has this key, but it has left its sources.
    #[must_use]
    pub fn withholds(&self, state: &State, key: &PublicKey) -> bool {
        let deletions = self.withheld_here.read().get(key).copied();
        state.withholds(key)
            || deletions
                .is_some_and(|deletions| state.holds(key) && state.deletions(key) <= deletions)
    }

    #[must_use]
    pub fn withheld_keys(&self) -> BTreeSet<PublicKey> {
        let here: Vec<_> = self.withheld_here.read().keys().copied().collect();
        self.cluster.read(|state| {
            let keys = state.key_sources().keys().copied().chain(here);
            keys.filter(|key| self.withholds(state, key)).collect()
        })
    }

    pub(crate) fn check_not_withheld(&self, state: &State, key: &PublicKey) -> Result<(), Denied> {
        if !self.withholds(state, key) {
            return Ok(());
        }

        let obstacle = self.objection_to_new_keys(state);
        let obstacle = obstacle.map(|objection| format!(". It cannot return yet: {objection}"));
        Err(Denied(format!(
            "{key} is no longer in the key sources, so it signs nothing: put it back, import it with \
             `consigner keys import`, or remove it with `consigner keys delete`{}",
            obstacle.unwrap_or_default()
        )))
    }

    pub(crate) async fn wait_for_sources(&self) -> Result<(), AuthorizeError> {
        if !*self.awaits_sources.borrow() {
            return Ok(());
        }

        let mut awaits = self.awaits_sources.subscribe();
        let ended = tokio::time::timeout(
            FIRST_READING_DEADLINE,
            awaits.wait_for(|is_awaited| !is_awaited),
        );
        ended
            .await
            .map(drop)
            .map_err(|_| AuthorizeError::Unavailable {
                reason:
                    "the node has just started, and has not yet compared its key sources with the \
                     cluster's keys; try again"
                        .to_owned(),
            })
    }
}
