//! Tells the cluster which keys this node's sources offer, and which have left them.
//!
//! Each report is the difference between the last readings and the replicated state, so one that is
//! lost or delayed is made up for by the next.

use super::state::{SourceState, offered_keys};
use super::summary::NAMED_MAX;
use super::{CATCH_UP_TIMEOUT, CLUSTER_POLL_INTERVAL, Sources};
use consigner_base::error::Result;
use consigner_rules::PublicKey;
use consigner_rules::command::RULES_WITH_KEY_SOURCES;
use consigner_rules::key_sources::{
    self, Contents, Finding, Findings, KeySources, Source, SourceKind,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a source that hangs can keep a node from signing after its start.
const FIRST_READING_MAX: Duration = Duration::from_secs(10);

impl Sources {
    /// Returns whether the cluster now knows what the sources offer.
    pub(super) async fn report(&self, sources: &mut [SourceState]) -> bool {
        // These sources belong to a Web3Signer, whose folders are emptied after `keys take-over`.
        let sources = if self.config.awaits_history {
            &mut []
        } else {
            sources
        };

        let is_recorded = match self.report_differences(sources).await {
            Ok(is_recorded) => is_recorded,
            Err(error) => {
                tracing::debug!(%error, "the key sources are not reported yet");
                return false;
            }
        };
        self.signer.end_wait_for_sources();
        self.announce_withheld().await;

        // The other sources may have dropped a key before this one's offer was known.
        for source in sources.iter_mut().filter(|source| !source.will_retry()) {
            let mut offered = source.contents().offered.iter();
            if self
                .cluster
                .read(|state| offered.any(|key| state.withholds(key)))
            {
                source.reset();
            }
        }
        is_recorded
    }

    /// Comes before an import, so that no crash leaves a key without the record of its source.
    pub(super) async fn report_offers(&self, kind: SourceKind, keys: &[PublicKey]) -> Result<()> {
        match &self.register {
            _ if self.records_sources() => self.note(kind, Finding::Offered, keys).await,
            Some(register) => {
                register
                    .add(&self.signer, &keys.iter().copied().collect())
                    .await
            }
            None => Ok(()),
        }
    }

    /// Lets the node sign before its first report, if that report cannot stop a key or takes too long.
    /// A key that another node offers too signs on until that node has reported.
    pub(super) async fn limit_wait_for_first_report(&self) {
        if !self.signer.has_sources() && self.register.is_none() {
            return self.signer.end_wait_for_sources();
        }

        // A barrier can fail at once, so the loop pauses.
        while self.cluster.barrier(CATCH_UP_TIMEOUT).await.is_err() {
            tokio::time::sleep(CLUSTER_POLL_INTERVAL).await;
        }

        let is_offered_only_here = |sources: &KeySources| {
            !sources.is_withheld() && sources.offering().all(|source| source.node == self.node)
        };
        if self
            .cluster
            .read(|state| state.key_sources().values().any(is_offered_only_here))
        {
            // Only the limit: the first report ends the wait as soon as it is in the log.
            tokio::time::sleep(FIRST_READING_MAX).await;
        }
        self.signer.end_wait_for_sources();
    }

    fn records_sources(&self) -> bool {
        self.cluster
            .read(|state| state.rules_version() >= RULES_WITH_KEY_SOURCES)
    }

    /// Returns `false` under rules that do not record sources.
    async fn report_differences(&self, sources: &[SourceState]) -> Result<bool> {
        if !sources.is_empty() || self.register.is_some() {
            self.cluster.barrier(CATCH_UP_TIMEOUT).await?;
        }

        let absent = self.register.as_ref().map_or_else(Vec::new, |register| {
            register.withhold_all_but(&self.signer, &offered_keys(sources))
        });
        if !self.records_sources() {
            if let Some(register) = &self.register {
                register.add(&self.signer, &offered_keys(sources)).await?;
            }
            return Ok(false);
        }

        for ((finding, kind), keys) in self.findings(sources) {
            self.note(kind, finding, &keys).await?;
        }

        if let Some(register) = &self.register {
            // The register does not say which source had these keys.
            for finding in [Finding::Offered, Finding::Lacking] {
                self.note(SourceKind::Keystores, finding, &absent).await?;
            }
            register.clear(&self.signer).await?;
        }
        Ok(true)
    }

    fn findings(&self, sources: &[SourceState]) -> Findings {
        let contents: BTreeMap<SourceKind, &Contents> = sources
            .iter()
            .map(|source| (source.kind, source.contents()))
            .collect();
        let is_stand_in = self.is_stand_in();

        self.cluster.read(|state| {
            let records = state.key_sources();
            let mut findings = key_sources::findings(self.node, &contents, records, is_stand_in);
            // No source brings back a deleted key, so its offer needs no record.
            let is_deleted = |key: &PublicKey| !state.holds(key) && state.deletions(key) > 0;
            for ((finding, _), keys) in &mut findings {
                keys.retain(|key| *finding != Finding::Offered || !is_deleted(key));
            }
            findings
        })
    }

    async fn note(&self, kind: SourceKind, finding: Finding, keys: &[PublicKey]) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }

        let source = Source {
            node: self.node,
            kind,
        };
        self.signer.note_key_source(source, finding, keys).await?;

        tracing::info!(source = ?kind, ?finding, keys = keys.len(), "key sources reported");
        if finding == Finding::Lacking {
            let is_kept = |key: &&PublicKey| self.cluster.read(|state| state.signs_with(key));
            for key in keys.iter().filter(is_kept).take(NAMED_MAX) {
                tracing::warn!(
                    validator = %key,
                    "a key has left a source of this node, but signs on while another source offers \
                     it. To stop it at once, run `consigner keys delete`"
                );
            }
        }
        Ok(())
    }

    /// Logs the keys that are newly withheld. A stand-in also notes all of them for a restore.
    async fn announce_withheld(&self) {
        let withheld = self.signer.withheld_keys();
        if let Some(register) = &self.register
            && let Err(error) = register
                .note_withheld(withheld.clone().into_iter().collect::<Vec<_>>())
                .await
        {
            tracing::error!(%error, "the withheld keys cannot be noted, so restoring an earlier backup would bring them back");
        }

        let mut announced = self.announced.lock();
        for key in withheld.difference(&announced).take(NAMED_MAX) {
            tracing::error!(
                validator = %key,
                withheld = withheld.len(),
                "a key is no longer in the key sources, so it signs nothing: put it back, or remove \
                 it and get its history with `consigner keys delete`"
            );
        }
        *announced = withheld;
    }
}
