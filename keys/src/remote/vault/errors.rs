//! What the errors of a Vault server mean.
//!
//! In: failed requests. Out: [`CallError`]s with what the server says and what an operator can do. Deliberately
//! absent: response bodies that are no error messages; they might hold what was asked for.

use super::super::failure::{CallError, Failure, causes};
use super::super::guard::Call;
use std::time::Duration;

/// Longest text of a cause.
const CAUSE_CHARACTERS_MAX: usize = 500;
/// What the transit engine says of a key that is not there, and of one that can be restored.
const NO_KEY: &[&str] = &["key not found"];
const SOFT_DELETED: &[&str] = &["soft-deleted"];

/// What a call touches, for hints.
pub(crate) struct Place<'a> {
    /// The path that a policy would name.
    pub(crate) path: &'a str,
    /// The capability that a policy would grant.
    pub(crate) capability: &'a str,
    /// The server.
    pub(crate) endpoint: &'a str,
    /// The deadline of an attempt.
    pub(crate) deadline: Duration,
}

/// Why a request brought no answer that can be used.
pub(crate) enum VaultError {
    /// The request could not be put together.
    Unsent(String),
    /// No connection, or it broke.
    Transport(reqwest::Error),
    /// The status is no success.
    Refused(Refusal),
    /// A success that is not what this call returns. The parser's reason is dropped: it may quote a secret.
    Unreadable,
}

/// What counts of an answer that is no success.
pub(crate) struct Refusal {
    status: u16,
    retry_after: Option<Duration>,
    /// `None` if the body has no list of errors, such as a proxy's page.
    errors: Option<Vec<String>>,
    /// Whether the body describes a version of a KV secret.
    names_version: bool,
}

impl Refusal {
    pub(super) fn new(status: u16, retry_after: Option<Duration>, body: &[u8]) -> Self {
        let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let errors = serde::Deserialize::deserialize(&body["errors"]).ok();
        Self { status, retry_after, errors, names_version: body["data"]["metadata"]["version"].is_u64() }
    }
}

impl From<reqwest::Error> for VaultError {
    fn from(error: reqwest::Error) -> Self {
        Self::Transport(error)
    }
}

impl VaultError {
    /// Whether the server refused with one of these words.
    pub(crate) fn says(&self, words: &[&str]) -> bool {
        let Self::Refused(Refusal { errors: Some(errors), .. }) = self else { return false };
        errors.iter().any(|text| words.iter().any(|word| text.contains(word)))
    }

    /// Whether the latest version of a KV secret was deleted: the server then answers 404 with that version's story.
    pub(crate) const fn is_deleted(&self) -> bool {
        matches!(self, Self::Refused(Refusal { status: 404, names_version: true, .. }))
    }

    /// Whether an engine has nothing at the path. A missing engine is 404 too, but with a text.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Refused(Refusal { status: 404, errors: Some(errors), .. }) if errors.is_empty())
    }

    /// Whether the server's transit key is older than the ciphertext.
    pub(crate) fn is_lagging(&self) -> bool {
        self.says(&["version is too new"])
    }
}

/// A failed request with the hint that fits it.
pub(crate) fn failed(call: Call<'_>, place: &Place<'_>, error: &VaultError) -> CallError {
    let (failure, retry_after) = match error {
        VaultError::Unsent(_) => (Failure::Refused, None),
        VaultError::Transport(error) if error.is_timeout() => (Failure::TimedOut(place.deadline), None),
        VaultError::Transport(_) => (Failure::Unreachable, None),
        VaultError::Refused(refusal) => (by_status(refusal.status, error), refusal.retry_after),
        VaultError::Unreadable => (Failure::Malformed, None),
    };
    CallError { retry_after, ..call.failed(failure, hint(failure, place, error), Some(cause(error))) }
}

fn hint(failure: Failure, place: &Place<'_>, error: &VaultError) -> String {
    match failure {
        Failure::Denied => format!(
            "the token needs a policy with: path \"{}\" {{ capabilities = [\"{}\"] }}",
            place.path, place.capability
        ),
        Failure::Sealed => format!("unseal the Vault at {}", place.endpoint),
        Failure::NotFound if error.says(NO_KEY) => {
            "the transit engine has no key of this name; are name and namespace right?".to_owned()
        }
        Failure::NotFound if error.is_empty() => format!("there is no secret at {}", place.path),
        Failure::NotFound => format!("is {} right, in this namespace, and is its engine mounted?", place.path),
        Failure::Disabled if error.says(SOFT_DELETED) => {
            "the key is soft-deleted; restore it: bao write -f MOUNT/keys/NAME/soft-delete-restore".to_owned()
        }
        Failure::Disabled => "min_decryption_version of the key excludes this record".to_owned(),
        Failure::Lagging => "a standby lags behind, or Vault was restored from before the key's rotation".to_owned(),
        Failure::Throttled => format!("raise the rate limit quota of {}", place.endpoint),
        Failure::Unauthenticated => "the login or its token is not accepted".to_owned(),
        Failure::Unreachable | Failure::TimedOut(_) => {
            format!("is {} up, reachable from this node, and its certificate of the right CA?", place.endpoint)
        }
        Failure::Service | Failure::Refused | Failure::Malformed | Failure::CircuitOpen(_) => String::new(),
    }
}

fn by_status(status: u16, error: &VaultError) -> Failure {
    match status {
        503 if error.says(&["sealed"]) => Failure::Sealed,
        400 | 500 if error.is_lagging() => Failure::Lagging,
        400 | 500 if error.says(SOFT_DELETED) => Failure::Disabled,
        400 if error.says(NO_KEY) => Failure::NotFound,
        400 if error.says(&["too old", "disallowed by policy"]) => Failure::Disabled,
        400 if error.says(&["missing client token"]) => Failure::Unauthenticated,
        401 => Failure::Unauthenticated,
        403 => Failure::Denied,
        404 => Failure::NotFound,
        429 => Failure::Throttled,
        // A standby that will not forward, a replica that lags behind, a server that fails.
        301..=308 | 412 | 472 | 473 | 500.. => Failure::Service,
        _ => Failure::Refused,
    }
}

/// What the server says, or the chain of causes.
fn cause(error: &VaultError) -> String {
    let text = match error {
        VaultError::Unsent(why) => why.clone(),
        VaultError::Transport(error) => causes(error),
        VaultError::Refused(Refusal { status, errors: Some(errors), .. }) if !errors.is_empty() => {
            format!("status {status}: {}", errors.join("; "))
        }
        VaultError::Refused(Refusal { status, .. }) => format!("status {status}"),
        VaultError::Unreadable => "the response is not what this call returns".to_owned(),
    };
    let text: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
    text.chars().take(CAUSE_CHARACTERS_MAX).collect()
}
