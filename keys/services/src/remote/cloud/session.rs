//! A client of one cloud service. All calls share its connections and its access token.

use super::request;
use crate::remote::guard::{Call, Guard, Workload};
use crate::remote::http::RequestError;
use crate::remote::transport::{Transport, is_loopback};
use consigner_base::bail;
use consigner_base::error::Error;
use consigner_base::time::now_secs;
use consigner_keys::remote::{CallError, Failure, SecretText};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Method, Request, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A token is renewed this long before it expires, or after half of its lifetime if that is later.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// The longest that a token is assumed to be valid, and the default for a token that states no
/// lifetime.
const LIFETIME_MAX: Duration = Duration::from_secs(3600);
/// How long to wait before retrying a refused login, so that a wrong secret is not tried once for
/// every key.
const LOGIN_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The header that Azure's Instance Metadata Service asks for.
pub(super) const AZURE_METADATA_HEADER: &str = "metadata";

/// How to request an access token.
pub(crate) struct Login {
    pub(super) url: Url,
    pub(super) credential: Credential,
    /// The hint for a refused login.
    pub(super) hint: String,
}

/// Produces the secret for a login form. It is called for each login, because files are rotated and
/// assertions expire.
pub(super) type MakeSecret = Box<dyn Fn() -> Result<SecretText, Error> + Send + Sync>;

/// The credential that a login presents.
pub(super) enum Credential {
    /// A form of OAuth 2: its plain fields, and the one with the secret.
    Form {
        fields: Vec<(&'static str, String)>,
        secret_field: &'static str,
        secret: MakeSecret,
    },
    /// A header for the metadata service of this machine.
    Header {
        name: &'static str,
        value: SecretText,
        is_secret: bool,
    },
}

impl Credential {
    /// Reinterprets a failure that occurred during login.
    fn reclassify_login_failure(&self, failure: Failure) -> Failure {
        match (self, failure) {
            // A metadata service fails for about a minute while it starts or is updated, and
            // Azure's returns 404 until a new identity has propagated. Treat both as throttling, so
            // that the call waits and retries.
            (Self::Header { .. }, Failure::Service)
            | (
                Self::Header {
                    name: AZURE_METADATA_HEADER,
                    ..
                },
                Failure::NotFound,
            ) => Failure::Throttled,
            (_, Failure::Refused | Failure::Denied | Failure::NotFound) => Failure::Unauthenticated,
            _ => failure,
        }
    }
}

/// A service and its login.
pub(crate) struct Service {
    /// The label of its metrics.
    pub(super) label: &'static str,
    pub(super) address: Url,
    /// CAs to trust instead of the system's.
    pub(super) ca: Option<PathBuf>,
    pub(super) login: Login,
    /// Sent with every call.
    pub(super) headers: HeaderMap,
    /// The deadline of one attempt, including its login.
    pub(super) deadline: Duration,
}

/// Hints for the operator when one call is refused.
pub(crate) struct Hints<'a> {
    pub(crate) denied: &'a str,
    pub(crate) not_found: &'a str,
}

/// Calls one service, and logs in when it has to.
pub(crate) struct Session {
    service: Service,
    client: Transport,
    login_client: Transport,
    guard: Guard,
    /// Locked during a login, so that concurrent calls share one login.
    state: tokio::sync::Mutex<LoginState>,
}

enum LoginState {
    LoggedOut,
    LoggedIn(Arc<Token>),
    Refused(RequestError, Instant),
}

struct Token {
    text: SecretText,
    header: HeaderValue,
    renew_at: Instant,
    /// Set if this token replaces a rejected one and the service has not accepted it yet. If it is
    /// rejected too, fetching a third token would not help.
    is_unverified: AtomicBool,
}

impl Session {
    /// Builds the HTTP clients without sending a request.
    pub(crate) fn new(service: Service) -> Result<Self, Error> {
        let client = request::new_transport(&service.address, service.ca.clone())?;
        let login_client = request::new_transport(&service.login.url, service.ca.clone())?;

        let [address, login] =
            [&service.address, &service.login.url].map(|url| url.origin().ascii_serialization());
        let endpoint = format!("{address} (with its login at {login})");
        let guard = Guard::new(service.label, endpoint, service.deadline, Workload::Bulk);

        Ok(Self {
            service,
            client,
            login_client,
            guard,
            state: LoginState::LoggedOut.into(),
        })
    }

    /// Refuses to send this machine's token anywhere but to the vendor's `domains` or to loopback.
    /// Otherwise, anyone who can add one key configuration file could capture the token and read
    /// all other keys.
    pub(crate) fn check_vendor_host(&self, domains: &[&str]) -> Result<(), Error> {
        let host = self.address().host_str().unwrap_or_default();
        if is_loopback(self.address())
            || domains
                .iter()
                .any(|domain| host.ends_with(&format!(".{domain}")))
        {
            return Ok(());
        }

        bail!(
            "endpointOverride: {host} is not a subdomain of {} and would get this machine's \
             token; configure the endpoint under keys.source instead",
            domains.join(" or ")
        )
    }

    /// Where the service is.
    pub(crate) const fn address(&self) -> &Url {
        &self.service.address
    }

    /// Gets a `url` of this service, with retries.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        call: Call<'_>,
        url: &Url,
        caller_hints: &Hints<'_>,
    ) -> Result<T, CallError> {
        self.guard
            .call(call, || self.attempt(call, url, caller_hints))
            .await
    }

    async fn attempt<T: DeserializeOwned>(
        &self,
        call: Call<'_>,
        url: &Url,
        caller_hints: &Hints<'_>,
    ) -> Result<T, CallError> {
        let token = self.current_token(call, None).await?;
        let mut result = self.send_with_token(url, &token).await;
        if is_token_rejected(&result) && !token.is_unverified.load(Ordering::Relaxed) {
            let token = self.current_token(call, Some(&token)).await?;
            result = self.send_with_token(url, &token).await;
        }

        result.map_err(|error| {
            let hints = [
                (
                    Failure::Unauthenticated,
                    "a new token is refused too: does the identity belong to the right tenant or \
                     cloud?",
                ),
                (Failure::Denied, caller_hints.denied),
                (Failure::NotFound, caller_hints.not_found),
                (
                    Failure::Disabled,
                    "enable its latest version, or exclude the secret",
                ),
            ];
            let hint = hints
                .iter()
                .find(|(failure, _)| *failure == error.failure)
                .map_or("", |(_, hint)| hint);
            to_call_error(error, call, self.address(), hint)
        })
    }

    async fn send_with_token<T: DeserializeOwned>(
        &self,
        url: &Url,
        token: &Token,
    ) -> Result<T, RequestError> {
        let mut request = Request::new(Method::GET, url.clone());
        request.headers_mut().clone_from(&self.service.headers);
        request
            .headers_mut()
            .insert(AUTHORIZATION, token.header.clone());

        let result = request::send(&self.client, request, Some(&token.text)).await;
        if !is_token_rejected(&result) {
            token.is_unverified.store(false, Ordering::Relaxed);
        }
        result
    }

    /// The cached token, or a new one if that is about to expire or is the `rejected` one.
    async fn current_token(
        &self,
        call: Call<'_>,
        rejected: Option<&Arc<Token>>,
    ) -> Result<Arc<Token>, CallError> {
        let mut state = self.state.lock().await;
        let is_not_rejected = |token| rejected.is_none_or(|rejected| !Arc::ptr_eq(rejected, token));
        let error = match &*state {
            LoginState::LoggedIn(token)
                if Instant::now() < token.renew_at && is_not_rejected(token) =>
            {
                return Ok(Arc::clone(token));
            }
            LoginState::Refused(error, at) if at.elapsed() < LOGIN_RETRY_DELAY => error.clone(),
            LoginState::LoggedOut | LoginState::LoggedIn(_) | LoginState::Refused(..) => {
                match self.log_in(rejected.is_some()).await {
                    Ok(token) => {
                        *state = LoginState::LoggedIn(Arc::clone(&token));
                        return Ok(token);
                    }
                    Err(error) if error.failure.is_retryable() => error,
                    Err(error) => {
                        *state = LoginState::Refused(error.clone(), Instant::now());
                        error
                    }
                }
            }
        };

        let Login {
            url,
            credential,
            hint,
        } = &self.service.login;
        // If no metadata service answers, the login method is probably wrong, so the hint applies.
        let hint_applies =
            !error.failure.is_retryable() || matches!(credential, Credential::Header { .. });
        let error = to_call_error(error, call, url, if hint_applies { hint } else { "" });
        Err(CallError {
            call: format!(
                "login at {}: {}",
                url.origin().ascii_serialization(),
                call.name
            ),
            ..error
        })
    }

    async fn log_in(&self, is_unverified: bool) -> Result<Arc<Token>, RequestError> {
        let began = Instant::now();
        let response = self.request_token().await.map_err(|mut error| {
            error.failure = self
                .service
                .login
                .credential
                .reclassify_login_failure(error.failure);
            error
        })?;

        let renew_at = began + response.time_until_renewal(now_secs());
        let text = response.access_token;
        let header = request::secret_header(&["Bearer ", text.expose()])
            .filter(|_| !text.expose().is_empty());
        let header = header.ok_or_else(|| {
            RequestError::new(Failure::Malformed, "the token is not one line of text")
        })?;

        Ok(Arc::new(Token {
            text,
            header,
            renew_at,
            is_unverified: is_unverified.into(),
        }))
    }

    async fn request_token(&self) -> Result<TokenResponse, RequestError> {
        let Login {
            url, credential, ..
        } = &self.service.login;
        match credential {
            Credential::Header {
                name,
                value,
                is_secret,
            } => {
                let header = request::secret_header(&[value.expose()]);
                let header = header.ok_or_else(|| {
                    RequestError::new(
                        Failure::Refused,
                        &format!("the value of the {name} header is not one line of text"),
                    )
                })?;

                let mut request = Request::new(Method::GET, url.clone());
                request.headers_mut().insert(*name, header);
                request::send(&self.login_client, request, is_secret.then_some(value)).await
            }
            Credential::Form {
                fields,
                secret_field,
                secret,
            } => {
                let secret = secret()
                    .map_err(|error| RequestError::new(Failure::Refused, &error.to_string()))?;
                let plain_fields = fields
                    .iter()
                    .map(|(name, value)| format!("{name}={}&", *request::form_encoded(value)));
                let form = [
                    plain_fields.collect::<String>().as_str(),
                    secret_field,
                    "=",
                    &request::form_encoded(secret.expose()),
                ]
                .concat();

                let mut request = Request::new(Method::POST, url.clone());
                request.headers_mut().insert(
                    CONTENT_TYPE,
                    HeaderValue::from_static("application/x-www-form-urlencoded"),
                );
                *request.body_mut() = Some(form.into());
                request::send(&self.login_client, request, Some(&secret)).await
            }
        }
    }
}

/// Converts a request error into a call error. Malformed responses get a generic hint, as does an
/// unreachable server if `hint` is empty; otherwise `hint` is used.
fn to_call_error(error: RequestError, call: Call<'_>, server: &Url, hint: &str) -> CallError {
    let server = server.origin().ascii_serialization();
    let hint = if error.failure == Failure::Unreachable && hint.is_empty() {
        format!(
            "is {server} correct and reachable from this node, and is its CA in the system store \
             or in SSL_CERT_FILE?"
        )
    } else if error.failure == Failure::Malformed {
        format!("check that {server} is the right service and that no proxy interferes")
    } else {
        hint.to_owned()
    };

    error.for_call(call, hint)
}

fn is_token_rejected<T>(result: &Result<T, RequestError>) -> bool {
    result
        .as_ref()
        .is_err_and(|error| error.failure == Failure::Unauthenticated)
}

/// A whole number, which both vendors write with or without quotes.
pub(crate) fn parse_number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// The answer to a login.
#[derive(Deserialize)]
struct TokenResponse {
    access_token: SecretText,
    #[serde(default)]
    expires_in: Value,
    /// The expiry as a Unix time. Azure App Service sends this instead of `expires_in`.
    #[serde(default)]
    expires_on: Value,
}

impl TokenResponse {
    /// How long the token can be used before it should be renewed.
    fn time_until_renewal(&self, now: u64) -> Duration {
        let seconds = parse_number(&self.expires_in)
            .or_else(|| Some(parse_number(&self.expires_on)?.saturating_sub(now)));
        let lifetime = seconds
            .map_or(LIFETIME_MAX, Duration::from_secs)
            .min(LIFETIME_MAX);
        lifetime - RENEWAL_MARGIN.min(lifetime / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_metadata_service_that_is_not_ready_is_waited_for() {
        for (name, failure, meaning) in [
            (AZURE_METADATA_HEADER, Failure::Service, Failure::Throttled),
            (AZURE_METADATA_HEADER, Failure::NotFound, Failure::Throttled),
            (
                AZURE_METADATA_HEADER,
                Failure::Refused,
                Failure::Unauthenticated,
            ),
            ("metadata-flavor", Failure::Service, Failure::Throttled),
            (
                "metadata-flavor",
                Failure::NotFound,
                Failure::Unauthenticated,
            ),
        ] {
            let credential = Credential::Header {
                name,
                value: String::new().into(),
                is_secret: false,
            };
            assert_eq!(
                credential.reclassify_login_failure(failure),
                meaning,
                "{name}: {failure}"
            );
        }
    }

    #[test]
    fn a_token_is_renewed_before_it_ends() {
        for (expires_in, expires_on, seconds) in [
            (json!(3599), Value::Null, 3299),
            (json!("3599"), json!("1"), 3299),
            (Value::Null, json!("1060"), 30),
            (Value::Null, json!(999), 0),
            (json!(u64::MAX), Value::Null, 3300),
            (Value::Null, Value::Null, 3300),
        ] {
            let response = TokenResponse {
                access_token: String::new().into(),
                expires_in,
                expires_on,
            };
            assert_eq!(
                response.time_until_renewal(1000),
                Duration::from_secs(seconds)
            );
        }
    }
}
