//! Imports new keys from a node's own sources: at startup, on `POST /reload`, and when files
//! change.
//!
//! A source never deletes a key, and never brings back one that was deleted from the cluster. The
//! cluster withholds the keys that have left, once the nodes report that. Sources have no slashing
//! history, so a floor takes its place.

mod access;
mod fingerprint;
mod first_run;
pub mod memory;
pub mod register;
mod report;
mod run;
mod state;
mod summary;

use super::parts::Parts;
use crate::config::{Config, SourceConfig};
use consigner_api::audit::Auditor;
use consigner_api::{AlreadyRunning, ReloadState, ReloadStatus};
use consigner_base::time::Ticker;
use consigner_keys::DecryptPool;
use consigner_keys::source::KeyConfigSource;
use consigner_raft::Cluster;
use consigner_rules::PublicKey;
use consigner_signer::Signer;
use first_run::FirstRun;
use parking_lot::{Mutex, MutexGuard};
use register::Register;
use run::NewKeystores;
use state::SourceState;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Notify;

/// How often to check whether the cluster is initialised and the keyholder is connected. No key can
/// be imported before that.
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a node without keys waits to learn whether its cluster has some.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a report is tried again. It fails while the cluster has no leader.
const REPORT_RETRY: Duration = Duration::from_secs(1);

/// The sources of a node.
pub struct Sources {
    node: u64,
    config: SourceConfig,
    cluster: Cluster,
    signer: Arc<Signer>,
    decrypt: DecryptPool,
    audit: Auditor,
    register: Option<Register>,
    /// The withheld keys that the log has named.
    announced: Mutex<BTreeSet<PublicKey>>,
    first_run: Mutex<FirstRun>,
    last_run: Mutex<ReloadStatus>,
    reload_requested: Notify,
}

impl Sources {
    /// Audits the secret files that were opened at startup, and withholds the registered keys. Nothing
    /// else happens before [`Self::run`].
    pub(super) fn new(
        config: &Config,
        signer: Arc<Signer>,
        parts: &Parts,
        register: Option<Register>,
    ) -> Arc<Self> {
        access::record_startup_files(&parts.audit, config);

        let mut first_run = FirstRun::NothingNew;
        if let Some(register) = &register {
            register.withhold_all_but(&signer, &BTreeSet::new());
            first_run.expect_keys(Instant::now());
        }

        Arc::new(Self {
            node: config.node.id,
            config: config.keys.source.clone(),
            cluster: signer.cluster().clone(),
            signer,
            decrypt: DecryptPool::clone(&parts.decrypt),
            audit: parts.audit.clone(),
            register,
            announced: Mutex::default(),
            first_run: Mutex::new(first_run),
            last_run: Mutex::default(),
            reload_requested: Notify::new(),
        })
    }

    /// Whether there is anything to read.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.config.is_empty()
    }

    /// Reads the sources once, and again after each file change, reload request or due retry. Never
    /// returns.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.follow(), self.limit_wait_for_first_report());
    }

    async fn follow(self: &Arc<Self>) {
        // The node may have had sources before. It repeats the report, because no event tells it that
        // the rules have risen, or that another node has withheld a key.
        while self.is_empty() {
            let pause = if self.report(&mut []).await {
                self.config.poll_interval
            } else {
                REPORT_RETRY
            };
            tokio::time::sleep(pause).await;
        }

        let keyholder = self.signer.keys().keyholder();
        while !self.cluster.read(|state| state.identity().is_some())
            || keyholder.is_some_and(|keyholder| keyholder.unavailable_reason().is_some())
        {
            tokio::time::sleep(CLUSTER_POLL_INTERVAL).await;
        }

        if self.is_cluster_empty() {
            // This node may only be behind.
            let _best_effort = self.cluster.barrier(CATCH_UP_TIMEOUT).await;
        }
        // Another node may import its first batch before this one has found a key.
        if self.is_cluster_empty() {
            self.expect_keys();
        }

        let mut sources = SourceState::for_each_source(&self.config);
        let mut watched: Arc<[PathBuf]> = Arc::default();
        let mut fingerprint_before = [0; 32];
        let mut is_retry = false;
        // Nothing signs before the first report, so that must not wait for minutes of decryption. Only a node that
        // has caught up can tell which keystores are new.
        let mut reports_first =
            !self.is_cluster_empty() && self.cluster.barrier(CATCH_UP_TIMEOUT).await.is_ok();
        loop {
            set_running(&mut self.last_run());
            // Take the fingerprint before reading the files, so that a change during the run
            // triggers another run. A retry keeps the old fingerprint, because it does not read all
            // files.
            if !is_retry {
                watched = self.watched_paths().await;
                fingerprint_before = fingerprint_of(&watched).await;
            }

            if std::mem::take(&mut reports_first) {
                self.import_new(&mut sources, NewKeystores::Defer).await;
                if sources.iter().any(SourceState::is_due) {
                    self.report(&mut sources).await;
                }
            }
            if sources.iter().any(SourceState::is_due) {
                self.import_new(&mut sources, NewKeystores::Import).await;
            }
            let status = state::status(&sources);
            let is_reported = self.report(&mut sources).await;
            *self.first_run.lock() = FirstRun::Ended;
            *self.last_run() = status;
            is_retry = self
                .wait_until_due(&mut sources, &watched, fingerprint_before, is_reported)
                .await;
        }
    }

    pub(super) const fn is_stand_in(&self) -> bool {
        self.register.is_some()
    }

    pub(super) fn are_keys_arriving(&self) -> bool {
        // Sources that await a history import nothing.
        if self.is_empty() || self.config.awaits_history {
            return false;
        }

        let is_cluster_empty = self.is_cluster_empty();
        let first_run = *self.first_run.lock();
        first_run.are_keys_arriving(is_cluster_empty, Instant::now())
    }

    pub(super) fn may_import_more(&self) -> bool {
        !self.config.awaits_history && self.last_run().state != ReloadState::Completed
    }

    fn expect_keys(&self) {
        self.first_run.lock().expect_keys(Instant::now());
    }

    fn is_cluster_empty(&self) -> bool {
        self.cluster.read(|state| state.key_count() == 0)
    }

    /// Makes [`Self::run`] read the sources at once.
    pub(super) fn request_run(&self) -> Result<(), AlreadyRunning> {
        let mut last_run = self.last_run();
        if last_run.state == ReloadState::Running {
            return Err(AlreadyRunning);
        }

        set_running(&mut last_run);
        self.reload_requested.notify_one();
        Ok(())
    }

    /// Waits until a source is due. Returns whether that is only for a retry.
    async fn wait_until_due(
        &self,
        sources: &mut [SourceState],
        watched: &Arc<[PathBuf]>,
        fingerprint_before: [u8; 32],
        mut is_reported: bool,
    ) -> bool {
        let mut poll = Ticker::new(self.config.poll_interval);
        // The first tick is due at once, but the sources have just been read.
        poll.tick().await;

        while !sources.iter().any(SourceState::is_due) {
            tokio::select! {
                () = self.reload_requested.notified() => {
                    sources.iter_mut().for_each(SourceState::reset);
                    return false;
                }
                () = poll.tick() => sources.iter_mut().for_each(SourceState::count_poll),
                () = tokio::time::sleep(REPORT_RETRY), if !is_reported => {
                    is_reported = self.report(sources).await;
                    continue;
                }
            }

            if fingerprint_of(watched).await != fingerprint_before {
                sources
                    .iter_mut()
                    .filter(|source| source.is_watched())
                    .for_each(SourceState::reset);
                return false;
            }

            // A key may have been deleted and imported again while its file stayed.
            is_reported = self.report(sources).await;
        }
        true
    }

    /// Every file and directory that a run reads.
    async fn watched_paths(&self) -> Arc<[PathBuf]> {
        let mut paths: Vec<PathBuf> = self.config.key_config.iter().cloned().collect();
        if let Some(keystores) = &self.config.keystores {
            paths.push(keystores.keystores.clone());
            paths.extend(keystores.password_paths());
        }

        if let Some(directory) = self.config.key_config.clone() {
            let named_files =
                tokio::task::spawn_blocking(move || KeyConfigSource { directory }.named_files());
            paths.extend(named_files.await.unwrap_or_default());
        }

        paths.into()
    }

    pub(super) fn last_run(&self) -> MutexGuard<'_, ReloadStatus> {
        self.last_run.lock()
    }
}

async fn fingerprint_of(paths: &Arc<[PathBuf]>) -> [u8; 32] {
    let paths = Arc::clone(paths);
    tokio::task::spawn_blocking(move || fingerprint::of(&paths))
        .await
        .unwrap_or_default()
}

fn set_running(status: &mut ReloadStatus) {
    status.state = ReloadState::Running;
    status.last_operation = Some(SystemTime::now());
}
