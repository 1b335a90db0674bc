//! Reloads TLS files, the key manager's token and key sources on SIGHUP and `POST /reload`.
//!
//! Anything unreadable keeps its old value, which the log and `GET /reload` report. The rest of the
//! configuration needs a restart, except for the list of exits.

use super::sources::Sources;
use super::token::TokenFile;
use consigner_api::audit::{Actor, Auditor, Event, Operation, Outcome};
use consigner_api::{AlreadyRunning, ReloadState, ReloadStatus, Reloader};
use consigner_net::tls::TlsHandle;
use consigner_net::{TlsReload, TlsWatcher};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

/// Everything that can be read again.
pub(super) struct Reload {
    /// `None` if no key source is configured.
    sources: Option<Arc<Sources>>,
    token: Option<TokenFile>,
    audit: Auditor,
    /// Set once the listeners are open.
    tls: OnceLock<Arc<TlsWatcher>>,
    /// The last reload of TLS files and token.
    files: Mutex<ReloadStatus>,
}

impl Reload {
    pub(super) fn new(
        sources: &Arc<Sources>,
        token: Option<TokenFile>,
        audit: Auditor,
    ) -> Arc<Self> {
        let sources = (!sources.is_empty()).then(|| sources.clone());
        Arc::new(Self {
            sources,
            token,
            audit,
            tls: OnceLock::new(),
            files: Mutex::default(),
        })
    }

    /// Starts watching the TLS files of the open listeners for changes.
    pub(super) fn watch(&self, handles: Vec<(String, TlsHandle)>) -> Arc<TlsWatcher> {
        let audit = self.audit.clone();
        let new_watcher =
            || TlsWatcher::new(handles, move |reload| audit_tls_reload(&audit, reload));
        self.tls.get_or_init(new_watcher).clone()
    }

    /// Reads certificates, keys, CAs, revocation lists and the token again, changed or not.
    pub(super) async fn reload_tls_and_token(&self) {
        self.last_reload().state = ReloadState::Running;

        let reloads = match self.tls.get() {
            Some(tls) => tls.reload_now().await,
            None => Vec::new(),
        };
        let tls_error = reloads.into_iter().find_map(|reload| {
            let error = reload.result.err()?;
            Some(format!("{}: {error}", reload.listener))
        });
        let last_error = tls_error.or(self.reload_token());

        let state = if last_error.is_some() {
            ReloadState::Failed
        } else {
            ReloadState::Completed
        };
        *self.last_reload() = ReloadStatus {
            state,
            last_operation: Some(SystemTime::now()),
            last_error,
            ..ReloadStatus::default()
        };
    }

    /// Reloads the token file and returns the error, if any.
    fn reload_token(&self) -> Option<String> {
        let token = self.token.as_ref()?;
        let result = token.read_again().map_err(|error| error.to_string());
        let (outcome, reason) = match &result {
            Ok(()) => (Outcome::Done, "keymanager.token-file reloaded".to_owned()),
            Err(error_text) => (
                Outcome::Failed,
                format!("{error_text}: the old token stays in use"),
            ),
        };

        self.audit.record(&Event::new(
            &Actor::node(),
            Operation::ConfigReload,
            outcome,
            &reason,
        ));

        result.err()
    }

    fn last_reload(&self) -> parking_lot::MutexGuard<'_, ReloadStatus> {
        self.files.lock()
    }
}

/// For `POST /reload`: reports files and key sources as one reload.
pub(super) struct ApiReloader(pub(super) Arc<Reload>);

impl Reloader for ApiReloader {
    fn start(&self) -> Result<(), AlreadyRunning> {
        {
            let mut files = self.0.last_reload();
            if files.state == ReloadState::Running {
                return Err(AlreadyRunning);
            }
            files.state = ReloadState::Running;
        }

        let reload = self.0.clone();
        tokio::spawn(async move { reload.reload_tls_and_token().await });
        match &self.0.sources {
            Some(sources) => sources.request_run(),
            None => Ok(()),
        }
    }

    fn may_import_more(&self) -> bool {
        self.0
            .sources
            .as_ref()
            .is_some_and(|sources| sources.may_import_more())
    }

    fn are_keys_arriving(&self) -> bool {
        let sources = self.0.sources.as_ref();
        sources.is_some_and(|sources| sources.are_keys_arriving())
    }

    fn delays_launcher(&self) -> bool {
        let sources = self.0.sources.as_ref();
        sources.is_some_and(|sources| sources.is_stand_in() && sources.are_keys_arriving())
    }

    fn status(&self) -> ReloadStatus {
        let files = self.0.last_reload().clone();
        let Some(sources) = &self.0.sources else {
            return files;
        };

        let mut status = sources.last_run().clone();
        if files.state == ReloadState::Running {
            status.state = ReloadState::Running;
        }
        if files.state == ReloadState::Failed && status.state == ReloadState::Completed {
            status.state = ReloadState::CompletedWithErrors;
        }

        status.last_operation = status.last_operation.max(files.last_operation);
        status.last_error = files.last_error.or(status.last_error);
        status
    }
}

fn audit_tls_reload(audit: &Auditor, reload: &TlsReload) {
    let (outcome, reason) = match &reload.result {
        Ok(()) => (
            Outcome::Done,
            format!("the {} listener: TLS files reloaded", reload.listener),
        ),
        Err(error) => (
            Outcome::Failed,
            format!(
                "the {} listener: {error}; the old files stay in use",
                reload.listener
            ),
        ),
    };

    audit.record(&Event::new(
        &Actor::node(),
        Operation::TlsReload,
        outcome,
        &reason,
    ));
}
