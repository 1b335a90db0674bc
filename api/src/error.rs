//! The API's errors, and the only place that maps them to HTTP status codes.
//!
//! There are three distinct kinds: client errors (4xx except 412), refusals to sign (412), and
//! failures of the node (5xx). No error contains a secret.

use crate::json::Json;
use crate::original_target::OriginalTarget;
use axum::response::{IntoResponse, Response};
use consigner_base::error::one_line;
use consigner_base::trace::{self, Record};
use consigner_keys::SignError;
use consigner_keys::keyholder::{KeyholderError, Refusal};
use consigner_net::wire::{OWN_SETTING_HEADER, WAIT_MS_HEADER, error_body};
use consigner_net::{BodyError, HostProblem};
use consigner_raft::{
    AuthorizeError, InitialiseError, MembershipError, MembershipRefusal, ProposeError, Unavailable,
};
use consigner_rules::command::Rejection;
use consigner_rules::interchange::InterchangeError;
use consigner_rules::{Network, ParseError, PublicKey, Root, Violation};
use consigner_signer::{HoldersError, SignerError};
use http::header::{CONNECTION, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinError;

/// Seconds after which a client may try again: an election is over by then.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// Why a request is not answered with 200. The text says what is wrong and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("{0}")]
    BadRequest(String),
    #[error(transparent)]
    Host(HostProblem),
    /// A credential is missing or invalid. The reason never repeats it.
    #[error("{0}")]
    Unauthorized(String),
    /// The reason names the identity that was seen.
    #[error("{0}")]
    Forbidden(String),
    /// Like [`Self::Forbidden`], but by this node's `api.clients` and not by the policy.
    #[error("{0}")]
    Unlisted(String),
    #[error("{exhausted}; retry in {seconds} s")]
    TooMany { seconds: u64, exhausted: Exhausted },
    #[error("no such path")]
    NoSuchPath,
    /// The endpoint exists, but this node is not configured to offer it.
    #[error("{0}")]
    NotOffered(&'static str),
    #[error("no key {0} in this cluster")]
    UnknownKey(PublicKey),
    #[error("method not allowed on this path; see the Allow header")]
    MethodNotAllowed,
    #[error("this endpoint returns only application/json; allow that type in the Accept header")]
    NotAcceptable,
    #[error(transparent)]
    Body(#[from] BodyError),
    /// Not 503, on which a caller would take the call to the next node.
    #[error("{0}")]
    NoMemory(String),
    /// Refused by slashing protection. `log_index` is the index of the refusal in the cluster's
    /// log; it is `None` if the log was not asked, or the keyholder refused.
    #[error("{violation}{}", advice.as_deref().map(|advice| format!(". {advice}")).unwrap_or_default())]
    Refused {
        violation: Violation,
        log_index: Option<u64>,
        /// What to do about the floor or the hold that refused the request.
        advice: Option<String>,
    },
    #[error(
        "the request is for another chain: its genesis_validators_root is {}, but this cluster \
         signs for {}",
        Network::describe_root(got),
        Network::describe_root(expected)
    )]
    OtherChain { expected: Root, got: Root },
    /// The text names this node's cluster.
    #[error(
        "{0}, but the request is for another cluster: remove this node from the client's \
         endpoints"
    )]
    OtherCluster(String),
    /// The request is encrypted for a keyholder that this node does not have.
    #[error("{0}")]
    OtherKeyholder(String),
    /// A redirect to `target` at the leader.
    #[error("this node is not the leader; ask {api_url}")]
    NotLeader {
        api_url: String,
        target: Option<OriginalTarget>,
    },
    /// Only for a sidecar that has offered to wait.
    #[error("it is the preferred client's turn; ask again in {wait_ms} ms")]
    TooEarly { wait_ms: u64 },
    /// The state of the cluster does not allow it.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}; try again")]
    Unavailable(String),
    /// A health endpoint's negative answer, in that endpoint's own format.
    #[error("this node is not serving requests")]
    NotServing(Value),
    #[error("internal error; the log of this node has the reason")]
    Internal,
}

/// The limit that a caller has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Exhausted {
    #[error("too many calls from this identity")]
    Identity,
    /// The rate that the policy gives the identity.
    #[error("too many calls from this identity")]
    Granted,
    #[error("too many calls on this listener")]
    Listener,
    #[error(
        "too many failed authentication attempts from this address without a client certificate"
    )]
    FailedCredentials,
    #[error("too many calls")]
    KeyManager,
}

impl ApiError {
    /// Adds the client's original path and query to a redirect. Other errors are unchanged.
    pub(crate) fn with_redirect_target(mut self, original: Option<OriginalTarget>) -> Self {
        if let Self::NotLeader { target, .. } = &mut self {
            *target = original;
        }
        self
    }

    /// The `outcome` label in metrics.
    pub(crate) const fn outcome(&self) -> &'static str {
        match self {
            Self::Body(BodyError::NoRoom) | Self::Unavailable(_) | Self::NotServing(_) => {
                "unavailable"
            }
            Self::Body(BodyError::Broken(_) | BodyError::Slow(_)) => "abandoned",
            Self::BadRequest(_) | Self::Body(_) | Self::NoMemory(_) | Self::NotAcceptable => {
                "malformed"
            }
            Self::Host(_)
            | Self::Unauthorized(_)
            | Self::Forbidden(_)
            | Self::Unlisted(_)
            | Self::OtherCluster(_) => "forbidden",
            Self::TooMany { .. } => "too_many",
            Self::NoSuchPath | Self::NotOffered(_) | Self::MethodNotAllowed => "no_such_endpoint",
            Self::UnknownKey(_) => "unknown_key",
            Self::Refused { .. } | Self::OtherChain { .. } => "refused",
            Self::NotLeader { .. } | Self::TooEarly { .. } => "redirected",
            Self::Conflict(_) | Self::OtherKeyholder(_) => "conflict",
            Self::Internal => "internal",
        }
    }

    /// Whether the body was cut off or too slow, which says nothing about its content.
    pub(crate) const fn is_unfinished_upload(&self) -> bool {
        matches!(self, Self::Body(BodyError::Broken(_) | BodyError::Slow(_)))
    }

    /// Whether the caller is told to ask elsewhere or later. The request counts when it does.
    pub(crate) const fn is_referral(&self) -> bool {
        matches!(self, Self::NotLeader { .. } | Self::TooEarly { .. })
    }

    /// What has refused the request, if other nodes may decide otherwise.
    const fn own_setting(&self) -> Option<&'static str> {
        match self {
            Self::Unlisted(_) => Some("api.clients"),
            Self::Host(HostProblem::NotAllowed(_)) => Some("api.host-allowlist"),
            Self::TooMany {
                exhausted: Exhausted::Identity,
                ..
            } => Some("limits.identity"),
            Self::TooMany {
                exhausted: Exhausted::Listener,
                ..
            } => Some("limits.api"),
            Self::Body(BodyError::TooLarge { .. }) | Self::NoMemory(_) => Some("memory limit"),
            Self::Body(BodyError::Slow(_)) => Some("time limit for a body"),
            Self::BadRequest(_)
            | Self::Host(_)
            | Self::Unauthorized(_)
            | Self::Forbidden(_)
            | Self::TooMany { .. }
            | Self::NoSuchPath
            | Self::NotOffered(_)
            | Self::UnknownKey(_)
            | Self::MethodNotAllowed
            | Self::NotAcceptable
            | Self::Body(_)
            | Self::Refused { .. }
            | Self::OtherChain { .. }
            | Self::OtherCluster(_)
            | Self::OtherKeyholder(_)
            | Self::NotLeader { .. }
            | Self::TooEarly { .. }
            | Self::Conflict(_)
            | Self::Unavailable(_)
            | Self::NotServing(_)
            | Self::Internal => None,
        }
    }

    /// Whether the node is at fault, rather than the request.
    pub(crate) fn is_server_error(&self) -> bool {
        self.status().is_server_error()
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::BadRequest(_) | Self::Host(HostProblem::Missing | HostProblem::Several) => {
                StatusCode::BAD_REQUEST
            }
            Self::Host(HostProblem::NotAllowed(_)) | Self::Forbidden(_) | Self::Unlisted(_) => {
                StatusCode::FORBIDDEN
            }
            Self::Unauthorized(_) => StatusCode::UNAUTHORIZED,
            Self::TooMany { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::NoSuchPath | Self::NotOffered(_) | Self::UnknownKey(_) => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::OtherCluster(_) | Self::OtherKeyholder(_) => StatusCode::MISDIRECTED_REQUEST,
            Self::Body(BodyError::TooLarge { .. }) | Self::NoMemory(_) => {
                StatusCode::PAYLOAD_TOO_LARGE
            }
            Self::Body(BodyError::Slow(_)) => StatusCode::REQUEST_TIMEOUT,
            Self::Body(BodyError::Broken(_)) => StatusCode::BAD_REQUEST,
            Self::Refused { .. } | Self::OtherChain { .. } => StatusCode::PRECONDITION_FAILED,
            // Clients turn a POST into a GET on 301, 302 and 303, and remember 308 although leaders
            // change.
            Self::NotLeader { .. } => StatusCode::TEMPORARY_REDIRECT,
            Self::Conflict(_) => StatusCode::CONFLICT,
            Self::Body(BodyError::NoRoom) | Self::Unavailable(_) | Self::NotServing(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::TooEarly { .. } => StatusCode::TOO_EARLY,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Records this answer in the request's span. The reason of a bad request is left out, because
    /// it may quote the body.
    pub(crate) fn annotate_span(&self, record: &mut Record) {
        record.text("consigner.outcome", self.outcome());
        if self.is_server_error() {
            record.text("error.type", self.status().as_str().to_owned());
            record.fail(self);
        } else if !matches!(self, Self::BadRequest(_)) {
            record.text("consigner.reason", self.to_string());
        }
    }

    fn body(&self) -> Value {
        if let Self::Host(problem @ HostProblem::NotAllowed(_)) = self {
            // Tools look for Web3Signer's message.
            let advice = "add it to api.host-allowlist (or to this listener's own host-allowlist). If the \
                 policy lists hosts, add it there too";
            return json!({"message": "Host not authorized.", "error": format!("{problem}: {advice}")});
        }

        if let Self::NotServing(body) = self {
            body.clone()
        } else {
            json!(self.to_string())
        }
    }

    /// `None` if the leader's advertised URL is not a valid header value.
    fn location(&self) -> Option<HeaderValue> {
        let Self::NotLeader { api_url, target } = self else {
            return None;
        };

        let target = target.as_ref().map_or("/", |target| target.0.as_str());
        HeaderValue::try_from(format!("{}{target}", api_url.trim_end_matches('/'))).ok()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = self.status();
        let has_unread_body = status == StatusCode::PAYLOAD_TOO_LARGE;
        let location = self.location();
        if status == StatusCode::TEMPORARY_REDIRECT && location.is_none() {
            tracing::error!(error = ?self, "the leader's advertised API URL is not usable");
            return Self::Internal.into_response();
        }

        trace::annotate(|record| self.annotate_span(record));
        let retry_after = if let Self::TooMany { seconds, .. } = &self {
            Some(HeaderValue::from(*seconds))
        } else {
            (status == StatusCode::SERVICE_UNAVAILABLE).then_some(RETRY_AFTER_SECONDS)
        };

        let mut response = (status, Json(error_body(status, self.body()))).into_response();
        let headers = response.headers_mut();
        if let Some(location) = location {
            headers.insert(LOCATION, location);
        }
        if let Self::TooEarly { wait_ms } = self {
            headers.insert(WAIT_MS_HEADER, wait_ms.into());
        }
        if let Some(setting) = self.own_setting() {
            headers.insert(OWN_SETTING_HEADER, HeaderValue::from_static(setting));
        }
        if has_unread_body {
            // The rest of the body is drained only for a while, so no request can follow on this
            // connection.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(retry_after) = retry_after {
            headers.insert(RETRY_AFTER, retry_after);
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }

        response
    }
}

impl From<ParseError> for ApiError {
    fn from(error: ParseError) -> Self {
        Self::BadRequest(one_line(&error))
    }
}

impl From<AuthorizeError> for ApiError {
    fn from(error: AuthorizeError) -> Self {
        match error {
            AuthorizeError::Refused {
                violation,
                log_index,
            } => Self::Refused {
                violation,
                log_index,
                advice: None,
            },
            AuthorizeError::Denied { reason } => Self::Forbidden(reason),
            AuthorizeError::OtherChain { expected, got } => Self::OtherChain { expected, got },
            AuthorizeError::UnknownKey(key) => Self::UnknownKey(key),
            AuthorizeError::Redirect { api_url } => Self::NotLeader {
                api_url,
                target: None,
            },
            AuthorizeError::Unavailable { reason } => Self::Unavailable(reason),
        }
    }
}

impl From<SignError> for ApiError {
    fn from(error: SignError) -> Self {
        match error {
            // The cluster permitted the signature, so it has the key: answer 503, never 404.
            SignError::UnknownKey => Self::Unavailable(
                "the cluster has the key, but this node has not unsealed it yet: ask another node"
                    .to_owned(),
            ),
            SignError::Overloaded => {
                Self::Unavailable("too many signatures are waiting on this node".to_owned())
            }
            SignError::Stopped => Self::Unavailable("this node is stopping".to_owned()),
            // The keyring has logged it as an ERROR, with the key.
            SignError::Mismatch | SignError::NotPermitted => Self::Internal,
            SignError::Keyholder(KeyholderError::Refused(Refusal::Slashable(_, violation))) => {
                Self::Refused {
                    violation,
                    log_index: None,
                    advice: None,
                }
            }
            SignError::Keyholder(KeyholderError::Gone | KeyholderError::Silent) => {
                Self::Unavailable(error.to_string())
            }
            // Logged when the refusal arrived.
            SignError::Keyholder(KeyholderError::Refused(_) | KeyholderError::Unexpected) => {
                Self::Internal
            }
        }
    }
}

impl From<HoldersError> for ApiError {
    fn from(error: HoldersError) -> Self {
        match error {
            HoldersError::Slashable(violation) => Self::Refused {
                violation,
                log_index: None,
                advice: Some(
                    "The cluster allowed the message, but the holders' own records do not"
                        .to_owned(),
                ),
            },
            HoldersError::Forbidden(_) => Self::Forbidden(error.to_string()),
            HoldersError::Unavailable(reason) => Self::Unavailable(reason),
        }
    }
}

impl From<SignerError> for ApiError {
    fn from(error: SignerError) -> Self {
        match error {
            SignerError::Invalid(reason) => Self::BadRequest(reason),
            SignerError::Conflict(reason) => Self::Conflict(reason),
            SignerError::Unavailable(reason) => Self::Unavailable(reason),
            SignerError::Rejected(rejection) => rejection.into(),
            SignerError::NotCommitted(error) => error.into(),
            SignerError::Panicked(panic) => panic.into(),
        }
    }
}

impl From<JoinError> for ApiError {
    fn from(panic: JoinError) -> Self {
        tracing::error!(error = %panic, "a request's background task panicked");
        Self::Internal
    }
}

impl From<Unavailable> for ApiError {
    fn from(error: Unavailable) -> Self {
        Self::Unavailable(error.reason)
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::TooLarge { .. } => Self::BadRequest(one_line(&error)),
            ProposeError::Unavailable(unavailable) => unavailable.into(),
            ProposeError::NeedsRules { .. } => Self::Unavailable(one_line(&error)),
            ProposeError::Rejected(rejection) => rejection.into(),
        }
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let is_malformed = matches!(
            rejection,
            Rejection::PolicyTooLarge { .. } | Rejection::UnknownRole(_) | Rejection::BadToken(_)
        );
        if is_malformed {
            Self::BadRequest(rejection.to_string())
        } else {
            Self::Conflict(rejection.to_string())
        }
    }
}

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> Self {
        let text = one_line(&error);
        match error {
            MembershipError::Refused(
                MembershipRefusal::IdZero | MembershipRefusal::TokenLifetime { .. },
            ) => Self::BadRequest(text),
            // Not a 503: the change was begun and rolled back, so a retry with the same id would be
            // refused.
            MembershipError::Refused(_) | MembershipError::NotLevel { .. } => Self::Conflict(text),
            MembershipError::NotLeader { .. }
            | MembershipError::Busy
            | MembershipError::Silent { .. }
            | MembershipError::HandOver(_)
            | MembershipError::Unavailable(_) => Self::Unavailable(text),
        }
    }
}

impl From<InitialiseError> for ApiError {
    fn from(error: InitialiseError) -> Self {
        match error {
            InitialiseError::Members(text) => Self::BadRequest(text),
            InitialiseError::AlreadyInitialised | InitialiseError::Raft(_) => {
                Self::Conflict(one_line(&error))
            }
            InitialiseError::Unavailable(text) => Self::Unavailable(text),
        }
    }
}

impl From<InterchangeError> for ApiError {
    fn from(error: InterchangeError) -> Self {
        let InterchangeError::OtherChain { found, expected } = error else {
            return Self::BadRequest(one_line(&error));
        };
        Self::OtherChain {
            expected,
            got: found,
        }
    }
}

/// Begins the message of a 400 for a body that has the wrong shape.
pub(crate) const WRONG_BODY: &str = "the body is not";

#[cfg(test)]
mod tests;
