//! A client of one AWS service in one region, rebuilt whenever its credentials expire or are
//! refused.
//!
//! The SDK reads profiles once and caches even their errors, so only a new client sees rotated keys
//! or a fixed profile. Credentials are fetched before the call, with their own deadline, so that
//! their failure is not blamed on the service.

use super::super::guard::{ATTEMPT_DEADLINE, Call, Guard, Workload};
use super::{errors, http_client};
use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_kms::config::http::HttpResponse;
use aws_sdk_kms::config::{Credentials, ProvideCredentials as _, SharedCredentialsProvider};
use aws_sdk_kms::error::{ProvideErrorMetadata, SdkError};
use consigner_base::error::{Context as _, Error};
use consigner_keys::remote::{AwsConfig, CallError, Failure};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, timeout, timeout_at};

/// The timeout for reading profiles and asking the instance for its region, which gets no answer
/// outside AWS.
const REGION_DEADLINE: Duration = Duration::from_secs(10);
/// How long calls wait for credentials; a `credential_process` may need seconds.
const CREDENTIALS_DEADLINE: Duration = Duration::from_secs(20);
/// How long to wait for a client build before starting another. It is long because the SDK never
/// kills a hung `credential_process`, so each new build may leave another process behind.
const ABANDONED_AFTER: Duration = Duration::from_secs(300);
/// Credentials are replaced this long before they expire, so that they outlast a call.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);
/// Credentials that do not expire are read again after this time, as the SDK does.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(900);
/// A client, or the failure to build one, is cached at least this long, so that reading thousands
/// of secrets does not start a `credential_process` for each.
const LIFETIME_MIN: Duration = Duration::from_secs(1);
/// If access is denied with credentials younger than this, a permission is missing and new
/// credentials would not help.
const FRESH_CREDENTIALS_AGE: Duration = Duration::from_secs(5);

/// Makes guarded calls with a client of type `C`.
pub(crate) struct Connection<C> {
    config: AwsConfig,
    region: String,
    /// Where the calls go, for hints.
    endpoint: String,
    /// Used instead of the default credential chain.
    credentials: Option<Credentials>,
    make_client: fn(&SdkConfig) -> C,
    guard: Guard,
    pending_client: Mutex<Option<PendingClient<C>>>,
}

/// One attempt to build a client. It runs as a task, so it survives a cancelled caller.
#[derive(Clone)]
struct PendingClient<C> {
    started_at: Instant,
    outcome: Shared<BoxFuture<'static, CachedClient<C>>>,
}

#[derive(Clone)]
struct CachedClient<C> {
    /// The client, or why there are no credentials.
    client: Result<C, String>,
    /// When to rebuild the client. This is wall-clock time, like the expiry of credentials, because
    /// the monotonic clock stops while a laptop sleeps.
    expires_at: SystemTime,
}

impl<C: Clone + Send + Sync + 'static> Connection<C> {
    /// Makes no request yet. `service` labels the metrics; `title` names it in errors.
    pub(crate) fn new(
        (service, title): (&'static str, &str),
        config: &AwsConfig,
        region: &str,
        make_client: fn(&SdkConfig) -> C,
        workload: Workload,
        credentials: Option<Credentials>,
    ) -> Self {
        let is_home_region = config.region.as_ref().is_none_or(|home| home == region);
        let endpoint = match &config.endpoint {
            None => format!("{title} of region {region}"),
            Some(endpoint) if is_home_region => endpoint.clone(),
            Some(endpoint) => format!("{endpoint} (for region {region})"),
        };

        let guard = Guard::new(service, &endpoint, ATTEMPT_DEADLINE, workload);
        let config = AwsConfig {
            region: Some(region.to_owned()),
            ..config.clone()
        };

        Self {
            config,
            region: region.to_owned(),
            endpoint,
            credentials,
            make_client,
            guard,
            pending_client: Mutex::new(None),
        }
    }

    pub(crate) fn region(&self) -> &str {
        &self.region
    }

    /// Where the calls go, for hints.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Makes a call. If cached credentials are refused, retries once with new ones.
    pub(crate) async fn call<T, E, F>(
        &self,
        call: Call<'_>,
        attempt: impl Fn(C) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + std::error::Error + 'static,
    {
        self.call_checked(call, attempt, Ok).await
    }

    /// As [`Self::call`], but a response that `check` rejects counts as a failed call in the
    /// metrics.
    pub(crate) async fn call_checked<T, U, E, F>(
        &self,
        call: Call<'_>,
        attempt: impl Fn(C) -> F,
        check: impl Fn(T) -> Result<U, CallError>,
    ) -> Result<U, CallError>
    where
        F: Future<Output = Result<T, SdkError<E, HttpResponse>>>,
        E: ProvideErrorMetadata + std::error::Error + 'static,
    {
        let mut has_new_credentials = false;
        loop {
            let call_started_at = Instant::now();
            let pending = self.current_or_new_client();
            has_new_credentials |= pending.started_at >= call_started_at;
            let deadline = pending.started_at + CREDENTIALS_DEADLINE;
            let client = match timeout_at(deadline, pending.outcome).await {
                Ok(cached) => cached
                    .client
                    .map_err(|reason| errors::no_credentials(call, reason))?,
                Err(_) => return Err(errors::credentials_timed_out(call, CREDENTIALS_DEADLINE)),
            };

            let checked_attempt = || async {
                let response = attempt(client.clone())
                    .await
                    .map_err(|error| errors::from_sdk_error(call, &self.endpoint, &error))?;
                check(response)
            };
            let result = self.guard.call(call, checked_attempt).await;

            let age = pending.started_at.elapsed();
            let credentials_may_be_stale = result.as_ref().is_err_and(|error| {
                (error.failure == Failure::Unauthenticated && age >= LIFETIME_MIN)
                    || (error.failure == Failure::Denied && age >= FRESH_CREDENTIALS_AGE)
            });
            if credentials_may_be_stale {
                self.lock_pending_client()
                    .take_if(|current| current.started_at == pending.started_at);
            }

            if !credentials_may_be_stale || has_new_credentials {
                return result;
            }
            has_new_credentials = true;
        }
    }

    /// The current client, or a new one.
    fn current_or_new_client(&self) -> PendingClient<C> {
        let mut pending_client = self.lock_pending_client();
        // Discard a client that has expired, or a build that has hung for too long.
        pending_client.take_if(|pending| match pending.outcome.clone().now_or_never() {
            Some(cached) => SystemTime::now() >= cached.expires_at,
            None => pending.started_at.elapsed() >= ABANDONED_AFTER,
        });

        pending_client
            .get_or_insert_with(|| self.spawn_client_build())
            .clone()
    }

    fn spawn_client_build(&self) -> PendingClient<C> {
        let config = self.config.clone();
        let credentials = self.credentials.clone();
        let make_client = self.make_client;
        let task = tokio::spawn(timeout(ABANDONED_AFTER, async move {
            match resolve_credentials(&config, credentials).await {
                Ok((sdk_config, expires_at)) => {
                    CachedClient::new(Ok(make_client(&sdk_config)), expires_at)
                }
                Err(reason) => CachedClient::new(Err(reason), SystemTime::now()),
            }
        }));

        let outcome = task.map(|joined| match joined {
            Ok(Ok(cached)) => cached,
            // The task timed out, panicked or was cancelled.
            Ok(Err(_)) | Err(_) => CachedClient::new(
                Err("gave up waiting for AWS credentials".to_owned()),
                SystemTime::now(),
            ),
        });

        PendingClient {
            started_at: Instant::now(),
            outcome: outcome.boxed().shared(),
        }
    }

    fn lock_pending_client(&self) -> MutexGuard<'_, Option<PendingClient<C>>> {
        self.pending_client.lock()
    }
}

impl<C> CachedClient<C> {
    fn new(client: Result<C, String>, expires_at: SystemTime) -> Self {
        Self {
            client,
            expires_at: expires_at.max(SystemTime::now() + LIFETIME_MIN),
        }
    }
}

/// The configured region, or else the one from AWS's default provider chain.
pub(crate) async fn find_region(config: &AwsConfig) -> Result<String, Error> {
    if let Some(region) = &config.region {
        return Ok(region.clone());
    }

    let sdk_config = timeout(REGION_DEADLINE, load_sdk_config(config)).await.ok();
    sdk_config
        .and_then(|sdk_config| sdk_config.region().map(Region::to_string))
        .context(
            "AWS region: not configured, and not found in AWS_REGION, the profile or the \
             instance metadata",
        )
}

/// Reads the environment and the shared configuration files.
async fn load_sdk_config(config: &AwsConfig) -> SdkConfig {
    // Retries and timeout are for STS and SSO: one hanging request must not block every call.
    let timeouts = TimeoutConfig::builder()
        .operation_attempt_timeout(ATTEMPT_DEADLINE)
        .build();
    #[expect(
        deprecated,
        reason = "later versions retry and cache credentials differently than released nodes do"
    )]
    let behavior = BehaviorVersion::v2026_01_12();
    let mut loader = aws_config::defaults(behavior)
        .http_client(http_client::new())
        .retry_config(RetryConfig::standard())
        .timeout_config(timeouts);

    if let Some(region) = &config.region {
        loader = loader.region(Region::new(region.clone()));
    }
    if let Some(endpoint) = &config.endpoint {
        loader = loader.endpoint_url(endpoint);
    }
    if let Some(profile) = &config.profile {
        loader = loader.profile_name(profile);
    }

    Box::pin(loader.load()).await
}

/// A configuration with resolved credentials, and when to replace them.
async fn resolve_credentials(
    config: &AwsConfig,
    explicit_credentials: Option<Credentials>,
) -> Result<(SdkConfig, SystemTime), String> {
    let sdk_config = load_sdk_config(config).await;

    let provider = explicit_credentials
        .map(SharedCredentialsProvider::new)
        .or_else(|| sdk_config.credentials_provider());
    let provider = provider.ok_or("no AWS credentials provider is available")?;
    let credentials = provider
        .provide_credentials()
        .await
        .map_err(|error| errors::describe_error_chain(&error))?;

    let expires_at = credentials.expiry().map_or_else(
        || SystemTime::now() + LIFETIME_DEFAULT,
        |expiry| expiry - EXPIRY_MARGIN,
    );

    // The guard handles timeouts and retries for the service itself.
    let sdk_config = sdk_config
        .into_builder()
        .retry_config(RetryConfig::disabled())
        .timeout_config(TimeoutConfig::builder().build())
        .credentials_provider(SharedCredentialsProvider::new(credentials))
        .build();
    Ok((sdk_config, expires_at))
}
