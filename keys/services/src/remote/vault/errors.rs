//! Classifies Vault's errors, and gives hints for the operator.

use super::super::http::{ErrorResponse, RequestError};
use consigner_keys::remote::Failure;
use serde::Deserialize as _;

/// The transit engine's messages for a missing key and for one that can be restored.
const NO_KEY: &[&str] = &["key not found"];
const SOFT_DELETED: &[&str] = &["soft-deleted"];

/// `None` if the body has no list of errors, like a proxy's error page.
fn messages(refusal: &ErrorResponse) -> Option<Vec<&str>> {
    Vec::deserialize(&refusal.body["errors"]).ok()
}

/// Whether an error message contains one of these phrases.
pub(crate) fn mentions(refusal: &ErrorResponse, phrases: &[&str]) -> bool {
    messages(refusal)
        .into_iter()
        .flatten()
        .any(|text| phrases.iter().any(|phrase| text.contains(phrase)))
}

/// Whether the latest version of a KV secret was deleted: a 404 with that version's metadata.
pub(crate) fn is_deleted(refusal: &ErrorResponse) -> bool {
    refusal.status == 404 && refusal.body["data"]["metadata"]["version"].is_u64()
}

/// Whether the engine has nothing at the path. A missing engine is a 404 too, but with a message.
pub(crate) fn is_empty_path(refusal: &ErrorResponse) -> bool {
    refusal.status == 404 && messages(refusal).is_some_and(|messages| messages.is_empty())
}

/// Whether the server's transit key is older than the ciphertext.
pub(crate) fn is_lagging(refusal: &ErrorResponse) -> bool {
    mentions(refusal, &["version is too new"])
}

pub(super) fn classify(refusal: &ErrorResponse) -> RequestError {
    let failure = match refusal.status {
        503 if mentions(refusal, &["sealed"]) => Failure::Sealed,
        400 | 500 if is_lagging(refusal) => Failure::Lagging,
        400 | 500 if mentions(refusal, SOFT_DELETED) => Failure::Disabled,
        400 if mentions(refusal, NO_KEY) => Failure::NotFound,
        400 if mentions(refusal, &["too old", "disallowed by policy"]) => Failure::Disabled,
        400 if mentions(refusal, &["missing client token"]) => Failure::Unauthenticated,
        // A standby that does not forward, or a replica that lags.
        301..=308 | 412 | 472 | 473 => Failure::Service,
        _ => refusal.failure(),
    };

    let cause = match messages(refusal).filter(|messages| !messages.is_empty()) {
        Some(messages) => format!("status {}: {}", refusal.status, messages.join("; ")),
        None => format!("status {}", refusal.status),
    };
    refusal.error(failure, &cause)
}

/// `path` and `capability` are what a policy would have to grant.
pub(super) fn hint(
    failure: Failure,
    refusal: &ErrorResponse,
    address: &str,
    path: &str,
    capability: &str,
) -> String {
    match failure {
        Failure::Denied => {
            format!(
                "the token needs a policy with: path \"{path}\" {{ capabilities = [\"{capability}\"] }}"
            )
        }
        Failure::Sealed => format!("unseal the Vault at {address}"),
        Failure::NotFound if mentions(refusal, NO_KEY) => {
            "the transit engine has no key of this name; are name and namespace right?".to_owned()
        }
        Failure::NotFound if is_empty_path(refusal) => format!("there is no secret at {path}"),
        Failure::NotFound => {
            format!("is {path} the right path in this namespace, and is its engine mounted?")
        }
        Failure::Disabled if mentions(refusal, SOFT_DELETED) => {
            "the key is soft-deleted; restore it: bao write -f MOUNT/keys/NAME/soft-delete-restore"
                .to_owned()
        }
        Failure::Disabled => "the data was encrypted with a key version older than the key's \
             min_decryption_version"
            .to_owned(),
        Failure::Lagging => {
            "a standby lags behind, or Vault was restored to a state from before the key was \
             rotated"
                .to_owned()
        }
        Failure::Throttled => format!("raise the rate limit quota of {address}"),
        Failure::Unauthenticated => "the login or its token is not accepted".to_owned(),
        Failure::Unreachable
        | Failure::TimedOut(_)
        | Failure::Service
        | Failure::Refused
        | Failure::Malformed
        | Failure::CircuitOpen(_) => String::new(),
    }
}
