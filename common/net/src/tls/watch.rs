//! Reloads TLS files when they change and on request (SIGHUP, `POST /reload`), with a log line and
//! metrics for each.

use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use consigner_base::error::{Error, one_line};
use consigner_base::time::{Ticker, now_secs};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::alarm::ExpiryAlarm;
use super::expiry::{Expiry, ExpiryKind};
use super::reload::{Reloadable, TlsSettings};
use crate::file_watch::FileWatch;

/// A revoked client must be cut within 2 s, which covers two polls and closing its connections. A
/// poll costs one system call per file.
pub const TLS_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The TLS files of a listener or of outgoing connections.
pub struct TlsHandle {
    files: FileWatch,
    reload: Box<dyn Fn() -> Result<(), String> + Send>,
    expiries: Box<dyn Fn() -> Vec<Expiry> + Send>,
}

impl TlsHandle {
    /// Creates a handle for a client that builds its own TLS configuration. `load` is called now
    /// and whenever the files change, and returns the configuration with its expiry dates. The
    /// receiver holds the newest configuration that loaded successfully.
    pub fn follow<T: Send + Sync + 'static>(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<(T, Vec<Expiry>), Error> + Send + 'static,
    ) -> Result<(Self, watch::Receiver<T>), Error> {
        let mut files = FileWatch::new(files);
        files.record_read_attempt();

        let (loaded, expiries) = load()?;
        let (sender, receiver) = watch::channel(loaded);
        let expiries = Arc::new(ArcSwap::from_pointee(expiries));

        let shared_expiries = Arc::clone(&expiries);
        let reload = Box::new(move || {
            let (loaded, expiries) = load().map_err(|error| error.to_string())?;
            sender.send_replace(loaded);
            shared_expiries.store(expiries.into());
            Ok(())
        });

        Ok((
            Self {
                files,
                reload,
                expiries: Box::new(move || expiries.load().to_vec()),
            },
            receiver,
        ))
    }
}

impl<S: TlsSettings> From<Arc<Reloadable<S>>> for TlsHandle {
    fn from(tls: Arc<Reloadable<S>>) -> Self {
        let tls_for_reload = tls.clone();
        Self {
            files: tls.files.clone(),
            reload: Box::new(move || tls_for_reload.reload().map_err(|error| one_line(&error))),
            expiries: Box::new(move || tls.expiries()),
        }
    }
}

/// The result of one reload.
#[derive(Debug)]
pub struct TlsReload {
    /// The name that the handle was given.
    pub listener: String,
    /// The error with its causes; the old files then stay in use.
    pub result: Result<(), String>,
}

/// Watches the TLS files of a process.
pub struct TlsWatcher {
    watched: Vec<Mutex<Watched>>,
    on_reload: Box<dyn Fn(&TlsReload) + Send + Sync>,
}

struct Watched {
    name: String,
    tls: TlsHandle,
    /// Why the last reload failed, if it did.
    error: Option<String>,
    alarm: ExpiryAlarm,
}

impl TlsWatcher {
    /// `on_reload` is called for every reload, except a retry that fails for the same reason. It
    /// may block.
    pub fn new(
        handles: Vec<(String, TlsHandle)>,
        on_reload: impl Fn(&TlsReload) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let watched = |(name, tls)| {
            Mutex::new(Watched {
                name,
                tls,
                error: None,
                alarm: ExpiryAlarm::default(),
            })
        };
        Arc::new(Self {
            watched: handles.into_iter().map(watched).collect(),
            on_reload: Box::new(on_reload),
        })
    }

    /// Polls the files and their expiry dates until cancelled.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        let mut ticks = Ticker::new(TLS_POLL_INTERVAL);
        while shutdown.run_until_cancelled(ticks.tick()).await.is_some() {
            self.clone().check_all(false).await;
        }
    }

    /// Reloads everything now, changed or not.
    pub async fn reload_now(self: &Arc<Self>) -> Vec<TlsReload> {
        self.clone().check_all(true).await
    }

    async fn check_all(self: Arc<Self>, is_forced: bool) -> Vec<TlsReload> {
        let check_all = move || {
            self.watched
                .iter()
                .filter_map(|watched| self.check(watched, is_forced))
                .collect()
        };
        tokio::task::spawn_blocking(check_all)
            .await
            .unwrap_or_else(|error| {
                tracing::error!(%error, "the check of the TLS files was aborted");
                Vec::new()
            })
    }

    fn check(&self, watched: &Mutex<Watched>, is_forced: bool) -> Option<TlsReload> {
        let watched = &mut *watched.lock();
        let now = now_secs().cast_signed();
        let reload =
            (is_forced || watched.poll_is_reload_due(now)).then(|| self.reload(watched, is_forced));

        watched
            .alarm
            .check(&watched.name, &(watched.tls.expiries)(), now);
        set_failure_gauge(&watched.name, watched.error.is_some());
        reload
    }

    fn reload(&self, watched: &mut Watched, is_forced: bool) -> TlsReload {
        let Watched {
            name, tls, error, ..
        } = watched;
        let is_retry = !is_forced && !tls.files.has_changed();

        tls.files.record_read_attempt();
        let reload = TlsReload {
            listener: name.clone(),
            result: (tls.reload)(),
        };

        let outcome = if reload.result.is_ok() {
            "reloaded"
        } else {
            "failed"
        };
        metrics::counter!("consigner_tls_reloads_total", "door" => name.clone(), "outcome" => outcome).increment(1);
        set_failure_gauge(name, reload.result.is_err());

        let previous_error = std::mem::replace(error, reload.result.clone().err());
        if let Some(reason) = error.as_ref() {
            tls.files.record_failure();
            if is_retry && previous_error.as_ref() == Some(reason) {
                return reload;
            }
            tracing::error!(door = %name, reason, "TLS files not reloaded: the old ones stay in use");
        } else {
            tracing::info!(door = %name, "TLS files reloaded");
        }

        (self.on_reload)(&reload);
        reload
    }
}

fn set_failure_gauge(name: &str, has_failed: bool) {
    metrics::gauge!("consigner_tls_reload_failed", "door" => name.to_owned())
        .set(f64::from(has_failed));
}

impl Watched {
    fn poll_is_reload_due(&mut self, now: i64) -> bool {
        // webpki does not check the validity dates of a CA, so force a reload, which drops the
        // expired CA.
        let has_expired_ca = (self.tls.expiries)()
            .iter()
            .any(|expiry| expiry.what == ExpiryKind::Ca && expiry.unix < now);
        self.tls.files.poll_should_reload()
            || (has_expired_ca && self.error.is_none() && !self.tls.files.has_changed())
    }
}
