//! Classifies the errors of the AWS SDK. Response bodies are never quoted.

use super::super::guard::{ATTEMPT_DEADLINE, Call, retry_after};
use crate::remote::printable;
use aws_sdk_kms::config::http::HttpResponse;
use aws_sdk_kms::error::{ProvideErrorMetadata, SdkError};
use consigner_keys::remote::{CallError, Failure};
use std::error::Error;
use std::time::Duration;

/// Longest text of a cause.
const CAUSE_CHARACTERS_MAX: usize = 800;

const NO_CREDENTIALS: &str = "no valid AWS credentials in the standard chain: environment, profile, web identity \
                              (IRSA), container role, instance role";
const HOP_LIMIT: &str =
    "a container on EC2 reaches the instance role only with a metadata hop limit of 2";

/// The service's error code, such as `AccessDeniedException`.
pub(crate) fn error_code<E: ProvideErrorMetadata>(
    error: &SdkError<E, HttpResponse>,
) -> Option<&str> {
    error
        .as_service_error()
        .and_then(ProvideErrorMetadata::code)
}

/// Converts an SDK error. The name of the call is its IAM action.
pub(super) fn from_sdk_error<E>(
    call: Call<'_>,
    endpoint: &str,
    error: &SdkError<E, HttpResponse>,
) -> CallError
where
    E: ProvideErrorMetadata + Error + 'static,
{
    let mut call_error = error_with_hint(call, endpoint, classify(error), describe_cause(error));

    if error_code(error) == Some("KMSInvalidStateException") {
        call_error.hint =
            "check the key's state (aws kms describe-key): it may be pending deletion or pending \
             import, or its key store may be disconnected"
                .to_owned();
    }

    call_error.retry_after = error
        .raw_response()
        .and_then(|response| retry_after(response.headers().get("retry-after")?));
    call_error
}

/// The error for a credential chain that failed.
pub(super) fn no_credentials(call: Call<'_>, cause: String) -> CallError {
    let hint = if cause.contains("external process") {
        "the profile's credential_process failed; does it run as this user, and inside the service's sandbox?"
            .to_owned()
    } else if ["SSO", "/sso/", "Session token"]
        .iter()
        .any(|word| cause.contains(word))
    {
        "the profile's SSO session returned no credentials; run `aws sso login` as this user"
            .to_owned()
    } else if cause.contains("communicate with IMDS") {
        format!("{NO_CREDENTIALS}; {HOP_LIMIT}")
    } else {
        NO_CREDENTIALS.to_owned()
    };

    call.failed(Failure::Unauthenticated, hint, Some(cause))
}

/// The error for a credential chain that timed out.
pub(super) fn credentials_timed_out(call: Call<'_>, deadline: Duration) -> CallError {
    let seconds = deadline.as_secs();
    let hint = format!(
        "no AWS credentials within {seconds} s: credential_process, STS or SSO is not \
         responding; {HOP_LIMIT}"
    );
    call.failed(Failure::Unauthenticated, hint, None)
}

/// A failure with the hint that fits it.
pub(crate) fn error_with_hint(
    call: Call<'_>,
    endpoint: &str,
    failure: Failure,
    cause: String,
) -> CallError {
    let reachability_hint = format!("is {endpoint} up, and reachable from this node?");
    let hint = match failure {
        Failure::Denied => {
            format!(
                "allow the IAM action {} on this resource for this node's role or user",
                call.name
            )
        }
        Failure::Unauthenticated => format!("{NO_CREDENTIALS}; is the clock right?"),
        Failure::Disabled => "enable the key, or cancel its deletion".to_owned(),
        Failure::NotFound => format!("is the id right, and does it exist at {endpoint}?"),
        Failure::Unreachable | Failure::TimedOut(_) => reachability_hint,
        Failure::Throttled => format!("raise the account's request quota for {}", call.name),
        Failure::Service
        | Failure::Lagging
        | Failure::Sealed
        | Failure::Refused
        | Failure::Malformed
        | Failure::CircuitOpen(_) => String::new(),
    };

    call.failed(failure, hint, Some(cause))
}

fn classify<E: ProvideErrorMetadata + Error + 'static>(
    error: &SdkError<E, HttpResponse>,
) -> Failure {
    match error {
        SdkError::TimeoutError(_) => Failure::TimedOut(ATTEMPT_DEADLINE),
        SdkError::DispatchFailure(failure) if failure.is_timeout() => {
            Failure::TimedOut(ATTEMPT_DEADLINE)
        }
        SdkError::DispatchFailure(_) => Failure::Unreachable,
        SdkError::ResponseError(_) => classify_status(error).unwrap_or(Failure::Malformed),
        SdkError::ServiceError(_) => error_code(error)
            .and_then(classify_code)
            .or_else(|| classify_status(error))
            .unwrap_or(Failure::Refused),
        // Variants that later SDK versions add count as a request that could not be made.
        SdkError::ConstructionFailure(_) | _ => Failure::Refused,
    }
}

/// The codes of KMS, Secrets Manager, STS and of AWS's front ends.
pub(crate) fn classify_code(code: &str) -> Option<Failure> {
    Some(match code {
        "AccessDeniedException" | "AccessDenied" | "NotAuthorized" => Failure::Denied,
        "UnrecognizedClientException"
        | "InvalidClientTokenId"
        | "InvalidSignatureException"
        | "SignatureDoesNotMatch"
        | "IncompleteSignature"
        | "MissingAuthenticationToken"
        | "MissingAuthenticationTokenException"
        | "ExpiredToken"
        | "ExpiredTokenException"
        | "RequestExpired"
        | "OptInRequired" => Failure::Unauthenticated,
        "ThrottlingException"
        | "Throttling"
        | "TooManyRequestsException"
        | "RequestLimitExceeded"
        | "LimitExceededException"
        | "SlowDown" => Failure::Throttled,
        "KMSInternalException"
        | "InternalServiceError"
        | "InternalFailure"
        | "DependencyTimeoutException"
        | "KeyUnavailableException"
        | "ServiceUnavailable"
        | "ServiceUnavailableException" => Failure::Service,
        "DisabledException" | "KMSInvalidStateException" => Failure::Disabled,
        "NotFoundException" | "ResourceNotFoundException" => Failure::NotFound,
        _ => return None,
    })
}

fn classify_status<E>(error: &SdkError<E, HttpResponse>) -> Option<Failure> {
    match error.raw_response()?.status().as_u16() {
        // A success that could not be read.
        200..=299 => Some(Failure::Malformed),
        401 => Some(Failure::Unauthenticated),
        403 => Some(Failure::Denied),
        429 => Some(Failure::Throttled),
        408 | 500.. => Some(Failure::Service),
        _ => None,
    }
}

/// The service's error code and message, or else the chain of causes. Never uses `Debug`, which
/// would include the response body.
fn describe_cause<E: ProvideErrorMetadata + Error + 'static>(
    error: &SdkError<E, HttpResponse>,
) -> String {
    let text = match error.as_service_error() {
        Some(service) => {
            format!(
                "{}: {}",
                service.code().unwrap_or("no code"),
                service.message().unwrap_or("no message")
            )
        }
        // The parser's error may quote the body.
        None if matches!(error, SdkError::ResponseError(_)) => {
            "the response could not be read".to_owned()
        }
        None => describe_error_chain(error),
    };

    printable(&text, CAUSE_CHARACTERS_MAX)
}

/// An error and its causes on one line.
pub(super) fn describe_error_chain(error: &dyn Error) -> String {
    let text = consigner_base::error::one_line(error);
    // The chain and each of its providers put this prefix before every reason.
    let text = text.replace("an error occurred while loading credentials: ", "");
    let text = text
        .replace("the credential provider was not enabled: ", "")
        .replace("\n  ", "; ")
        .replace(":;", ":");
    printable(&text, CAUSE_CHARACTERS_MAX)
}
