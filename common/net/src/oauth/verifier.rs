//! Holds the issuer's keys, keeps them fresh, and verifies tokens with them.

use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use consigner_base::backoff::Backoff;
use consigner_base::time::now_secs;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::fetch::{self, FETCH_DEADLINE};
use super::jwk::Keys;
use super::token::{self, Claims};
use super::{JwtError, KeySet, OAuth, OAuthError};
use crate::file_watch::FileWatch;
use crate::tls::anonymous_client;

/// How long the keys are accepted while the issuer is unreachable. An outage of over a day is rare,
/// and an attacker who blocks the issuer must not keep a stolen, withdrawn key valid for ever.
pub const KEYS_AGE_MAX: Duration = Duration::from_secs(86_400);

/// Tokens with unknown key ids trigger a fetch at most this often.
const REFETCH_INTERVAL: Duration = Duration::from_secs(10);

/// How long a token waits for that fetch: its deadline, plus time for it to start.
const REFETCH_WAIT: Duration = FETCH_DEADLINE.saturating_add(Duration::from_secs(1));

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// How often the file is checked (one system call).
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Verifies tokens. [`Self::run`] must be running concurrently, because it fetches the keys.
pub struct TokenVerifier {
    settings: OAuth,
    current: ArcSwapOption<LoadedKeys>,
    /// The number of finished fetches, failed ones included.
    fetches: watch::Sender<u64>,
    fetch_requested: Notify,
    /// When a token last triggered a fetch, and how many fetches had finished by then.
    last_fetch_request: Mutex<Option<(Instant, u64)>>,
    error: Mutex<Option<String>>,
}

/// The keys in use.
struct LoadedKeys {
    keys: Keys,
    fetched: Instant,
    fetched_unix: i64,
}

/// The state of the issuer's key set, for readiness and `doctor`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuthStatus {
    /// Usable keys in the set.
    pub keys: usize,
    /// When it was last read or fetched, in seconds since 1970; `None`: never.
    pub fetched_unix: Option<i64>,
    /// Why the last attempt failed, with its causes; `None`: it did not.
    pub error: Option<String>,
    /// Whether tokens can be verified: there is a set, and it is not too old.
    pub is_usable: bool,
}

impl TokenVerifier {
    /// Validates the settings and reads the file; blocks. A URL is first fetched by [`Self::run`],
    /// because an unreachable issuer must not keep a node from starting.
    pub fn new(settings: OAuth) -> Result<Arc<Self>, OAuthError> {
        settings.check()?;

        let current = match &settings.keys {
            KeySet::File(path) => Some(Arc::new(LoadedKeys::fetched_now(fetch::read_key_file(
                path,
            )?))),
            KeySet::Url { ca, .. } => {
                // Only check that the CAs can be loaded; each fetch builds its own client.
                anonymous_client(ca.as_deref())?;
                None
            }
        };

        Ok(Arc::new(Self {
            settings,
            current: ArcSwapOption::new(current),
            fetches: watch::Sender::new(0),
            fetch_requested: Notify::new(),
            last_fetch_request: Mutex::default(),
            error: Mutex::default(),
        }))
    }

    /// Fetches the keys and keeps them fresh until cancelled.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        match &self.settings.keys {
            KeySet::File(path) => shutdown.run_until_cancelled(self.watch_file(path)).await,
            KeySet::Url { .. } => shutdown.run_until_cancelled(self.refresh_loop()).await,
        };
    }

    /// Verifies a token (the text after `Bearer `). An unknown key triggers a new fetch, at most
    /// once every 10 s across all callers; that is the only case in which this call waits. The
    /// error contains no part of the token.
    pub async fn verify(&self, token: &str) -> Result<Claims, JwtError> {
        // Subscribed before the check, so that no fetch after it is missed.
        let mut fetches = self.fetches.subscribe();
        // Read the error flag before the keys. A successful fetch stores the keys and then clears
        // the flag, so this order never reports an unknown key on the basis of outdated keys.
        let mut is_outdated = self.error.lock().is_some();
        let mut result = self.verify_with_current_keys(token);

        if matches!(result, Err(JwtError::UnknownKey | JwtError::NoKeys)) && self.request_refetch()
        {
            let timed_out = timeout(REFETCH_WAIT, fetches.changed()).await.is_err();
            is_outdated = timed_out || self.error.lock().is_some();
            result = self.verify_with_current_keys(token);
        }

        if is_outdated && result == Err(JwtError::UnknownKey) {
            result = Err(JwtError::KeysOutdated);
        }

        let outcome = result
            .as_ref()
            .map_or_else(|error| error.label(), |_claims| "accepted");
        metrics::counter!("consigner_oauth_tokens_total", "outcome" => outcome).increment(1);
        result
    }

    /// The state of the key set.
    pub fn status(&self) -> OAuthStatus {
        let current = self.current.load();
        OAuthStatus {
            keys: current.as_ref().map_or(0, |current| current.keys.len()),
            fetched_unix: current.as_ref().map(|current| current.fetched_unix),
            error: self.error.lock().clone(),
            is_usable: current
                .as_ref()
                .is_some_and(|current| self.is_fresh(current, Instant::now())),
        }
    }

    fn verify_with_current_keys(&self, token: &str) -> Result<Claims, JwtError> {
        let current = self.current.load();
        let current = current
            .as_ref()
            .filter(|current| self.is_fresh(current, Instant::now()))
            .ok_or(JwtError::NoKeys)?;
        token::verify(token, &current.keys, &self.settings)
    }

    /// Keys from a file never expire.
    fn is_fresh(&self, current: &LoadedKeys, now: Instant) -> bool {
        matches!(self.settings.keys, KeySet::File(_))
            || now.duration_since(current.fetched) < KEYS_AGE_MAX
    }

    /// Requests a fetch, unless one was requested within [`REFETCH_INTERVAL`]. Returns whether a
    /// requested fetch is still to finish, so that the caller should wait for it.
    fn request_refetch(&self) -> bool {
        let mut last_request = self.last_fetch_request.lock();
        let now = Instant::now();
        let fetches_finished = *self.fetches.borrow();
        if let Some((requested_at, fetches_finished_at_request)) = *last_request
            && now.duration_since(requested_at) < REFETCH_INTERVAL
        {
            return fetches_finished == fetches_finished_at_request;
        }

        *last_request = Some((now, fetches_finished));
        self.fetch_requested.notify_one();
        true
    }

    async fn refresh_loop(&self) {
        let mut backoff = RETRY_BACKOFF;
        loop {
            let mut pause = self.settings.refresh;
            if self.fetch().await {
                backoff.reset();
            } else {
                pause = pause.min(backoff.next_pause());
            }

            let _requested_or_due = timeout(pause, self.fetch_requested.notified()).await;
        }
    }

    async fn watch_file(&self, path: &Path) {
        let mut file_watch = FileWatch::new(vec![path.to_owned()]);
        loop {
            let is_requested = timeout(FILE_POLL_INTERVAL, self.fetch_requested.notified())
                .await
                .is_ok();
            if file_watch.poll_should_reload() || is_requested {
                file_watch.record_read_attempt();
                if !self.fetch().await {
                    file_watch.record_failure();
                }
            }
        }
    }

    /// Fetches the key set and returns whether that succeeded. On failure the old keys stay in use.
    async fn fetch(&self) -> bool {
        let fetched = fetch::fetch(self.settings.keys.clone()).await;
        let is_ok = fetched.is_ok();
        let outcome = if is_ok { "fetched" } else { "failed" };
        metrics::counter!("consigner_oauth_fetches_total", "outcome" => outcome).increment(1);

        match fetched {
            Ok(keys) => self.install_keys(LoadedKeys::fetched_now(keys)),
            Err(error) => self.record_fetch_failure(error.to_string(), Instant::now()),
        }

        self.fetches
            .send_modify(|finished_count| *finished_count += 1);
        is_ok
    }

    #[expect(
        clippy::cast_precision_loss,
        reason = "seconds since 1970 are far below 2^52"
    )]
    fn install_keys(&self, current: LoadedKeys) {
        let keys = current.keys.len();
        let left_out = current.keys.left_out;
        metrics::gauge!("consigner_oauth_keys").set(keys as f64);
        metrics::gauge!("consigner_oauth_keys_fetched_seconds").set(current.fetched_unix as f64);

        let issuer = &self.settings.issuer;
        if keys == 0 {
            tracing::warn!(
                issuer,
                left_out,
                "the issuer's key set has no usable signing key: all tokens are refused"
            );
        } else if self.error.lock().is_some() || self.current.load().is_none() {
            tracing::info!(issuer, keys, left_out, "the issuer's keys are available");
        }

        self.current.store(Some(Arc::new(current)));
        *self.error.lock() = None;
    }

    /// Records a failed fetch, and logs it unless the previous one failed for the same reason.
    fn record_fetch_failure(&self, reason: String, now: Instant) {
        let mut last_error = self.error.lock();
        if last_error.as_ref() != Some(&reason) {
            let issuer = &self.settings.issuer;
            let current = self.current.load();
            let is_usable = current
                .as_ref()
                .is_some_and(|current| current.keys.len() > 0 && self.is_fresh(current, now));
            let consequence = if is_usable {
                "the old ones stay in use"
            } else {
                "no key is usable, so all tokens are refused"
            };
            tracing::warn!(
                issuer,
                reason,
                is_usable,
                "could not refresh the issuer's keys; {consequence}"
            );
        }
        *last_error = Some(reason);
    }
}

impl LoadedKeys {
    fn fetched_now(keys: Keys) -> Self {
        Self {
            keys,
            fetched: Instant::now(),
            fetched_unix: now_secs().cast_signed(),
        }
    }
}

impl std::fmt::Debug for TokenVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenVerifier")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The public key of RFC 8037, A.2.
    const ONE_KEY: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"one",
        "x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;
    const NO_KEY: &str = r#"{"keys":[]}"#;

    fn verifier(keys: KeySet) -> Arc<TokenVerifier> {
        TokenVerifier::new(OAuth {
            issuer: "https://idp".to_owned(),
            audiences: vec!["consigner".to_owned()],
            keys,
            leeway: Duration::ZERO,
            refresh: super::super::REFRESH_MIN,
        })
        .unwrap()
    }

    fn verifier_of_file(dir: &Path, key_set: &str) -> Arc<TokenVerifier> {
        let file = dir.join("keys.json");
        std::fs::write(&file, key_set).unwrap();
        verifier(KeySet::File(file))
    }

    fn verifier_of_url(dir: &Path) -> Arc<TokenVerifier> {
        let ca = dir.join("ca.pem");
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        std::fs::write(&ca, params.self_signed(&key).unwrap().pem()).unwrap();

        verifier(KeySet::Url {
            url: "https://idp/keys".to_owned(),
            ca: Some(ca),
        })
    }

    fn log_of_failure(verifier: &TokenVerifier, reason: &str, now: Instant) -> String {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(log.reopen().unwrap())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            verifier.record_fetch_failure(reason.to_owned(), now)
        });
        std::fs::read_to_string(log.path()).unwrap()
    }

    #[test]
    fn keys_of_a_url_are_believed_for_a_day_without_news_and_those_of_a_file_for_ever() {
        let dir = tempfile::tempdir().unwrap();

        // A day from now, since nobody knows how long this machine has been running.
        let later = Instant::now() + KEYS_AGE_MAX + Duration::from_secs(1);
        let of_file = verifier_of_file(dir.path(), NO_KEY);
        let current = of_file.current.load_full().unwrap();
        assert!(of_file.is_fresh(&current, later));

        let of_url = verifier_of_url(dir.path());
        assert!(of_url.is_fresh(&current, later - Duration::from_secs(2)));
        assert!(!of_url.is_fresh(&current, later));
    }

    #[test]
    fn a_failed_fetch_logs_that_old_keys_stay_in_use_only_if_there_are_usable_ones() {
        const REFUSED: &str = "; no key is usable, so all tokens are refused";
        let dir = tempfile::tempdir().unwrap();
        let now = Instant::now();

        let of_url = verifier_of_url(dir.path());
        let never_fetched = log_of_failure(&of_url, "first", now);
        assert!(never_fetched.contains(REFUSED), "{never_fetched}");

        let keys = verifier_of_file(dir.path(), ONE_KEY).current.load_full();
        of_url.current.store(keys);
        let fresh = log_of_failure(&of_url, "second", now);
        assert!(fresh.contains("; the old ones stay in use"), "{fresh}");
        assert_eq!(log_of_failure(&of_url, "second", now), "");

        let expired = log_of_failure(&of_url, "third", now + 2 * KEYS_AGE_MAX);
        assert!(expired.contains(REFUSED), "{expired}");

        let empty = log_of_failure(&verifier_of_file(dir.path(), NO_KEY), "first", now);
        assert!(empty.contains(REFUSED), "{empty}");
    }
}
