//! One request to a cloud service: where it may go, and what its answer means.

use super::settings::SecretText;
use crate::remote::config::{self, ConfigError};
use crate::remote::failure::{self, CallError, Failure};
use crate::remote::guard::{Call, retry_after};
use reqwest::header::{HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;
use zeroize::Zeroizing;

const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// A page of 1,000 secrets with all their labels fits; a secret has 64 KiB at most.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The first buffer for an answer of unknown length.
const ANSWER_BYTES_FIRST: usize = 4 << 10;
const CAUSE_CHARACTERS_MAX: usize = 500;
/// The name of the metadata server inside Google Cloud.
pub(super) const GOOGLE_METADATA_HOST: &str = "metadata.google.internal";

/// Looks up a variable of the environment.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A variable of this process; an empty one counts as absent.
pub(crate) fn variable(name: &str) -> Option<String> {
    let value = Zeroizing::new(std::env::var(name).ok()?);
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// An address that gets credentials or tokens: plain HTTP only to this machine.
pub(super) fn address(what: &'static str, text: &str) -> Result<Url, ConfigError> {
    checked(what, text, |_| false)
}

/// The address of a machine's metadata service, which speaks plain HTTP on a link-local address.
pub(super) fn metadata_address(what: &'static str, text: &str) -> Result<Url, ConfigError> {
    let is_link_local = |host: &str| host.parse().is_ok_and(|address: Ipv4Addr| address.is_link_local());
    checked(what, text, |host| is_link_local(host) || host == GOOGLE_METADATA_HOST)
}

fn checked(what: &'static str, text: &str, may_be_plain: impl Fn(&str) -> bool) -> Result<Url, ConfigError> {
    let wrong = |shown: &str| {
        let problem = format!("{shown} does not fit; allowed is https://HOST[:PORT], or http:// to this machine");
        ConfigError::Value { what, problem }
    };
    if text.contains(['@', '?']) {
        return Err(wrong("an address with a password or a query"));
    }
    let fits = |url: &Url| {
        let host = url.host_str().unwrap_or_default();
        url.scheme() == "https" || (url.scheme() == "http" && (is_loopback(host) || may_be_plain(host)))
    };
    Url::parse(text).ok().filter(fits).ok_or_else(|| wrong(&format!("{text:?}")))
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// A name that becomes part of an address: letters, digits, and these `marks` after the first character.
pub(crate) fn name<'t>(what: &'static str, text: &'t str, marks: &str) -> Result<&'t str, ConfigError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || marks.contains(c);
    if (1..=255).contains(&text.len()) && text.chars().all(is_plain) && !text.starts_with('.') {
        return Ok(text);
    }
    let problem =
        format!("\"{:.80}\" does not fit; allowed are letters, digits and {marks}", text.escape_debug().to_string());
    Err(ConfigError::Value { what, problem })
}

/// `base` with more segments of a path, and a query.
pub(crate) fn below(base: &Url, segments: &[&str], query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    url
}

/// A client for one server. It follows no redirect, which would carry credentials elsewhere.
pub(super) fn client(server: &Url, ca: Option<&Path>) -> Result<Client, ConfigError> {
    let mut builder = Client::builder().tls_backend_rustls().connect_timeout(CONNECT_DEADLINE).redirect(Policy::none());
    if server.scheme() == "http" {
        // A proxy would read everything, and no CA is needed.
        builder = builder.no_proxy().tls_certs_only([]);
    } else if let Some(file) = ca {
        builder = builder.tls_certs_only(config::authorities("CA file", file)?);
    }
    builder.build().map_err(|error| {
        let problem = format!("{}; install the system's CAs, or name a file in SSL_CERT_FILE", failure::causes(&error));
        ConfigError::Value { what: "HTTPS client", problem }
    })
}

/// A header that logs leave out. `None` if it is not one line of text.
pub(super) fn secret_header(parts: &[&str]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&Zeroizing::new(parts.concat())).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// A value as it stands in a form.
pub(super) fn form_encoded(text: &str) -> Zeroizing<String> {
    let mut encoded = Zeroizing::new(String::with_capacity(text.len() * 3));
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push('%');
            encoded.push_str(&hex::encode_upper([byte]));
        }
    }
    encoded
}

/// Why a request brought no answer that can be used.
#[derive(Clone)]
pub(super) struct Fault {
    pub(super) failure: Failure,
    retry_after: Option<Duration>,
    cause: String,
}

impl Fault {
    pub(super) fn new(failure: Failure, cause: impl Into<String>) -> Self {
        Self { failure, retry_after: None, cause: cause.into() }
    }

    /// The error of a call to `server`; `hint` is the cure where only the caller knows one.
    pub(super) fn of(self, call: Call<'_>, server: &Url, hint: &str) -> CallError {
        let server = server.origin().ascii_serialization();
        let hint = if self.failure == Failure::Unreachable && hint.is_empty() {
            format!("is {server} right, reachable from this node, and its CA the system's or in SSL_CERT_FILE?")
        } else if self.failure == Failure::Malformed {
            format!("is {server} the right service, and is no proxy in the way?")
        } else {
            hint.to_owned()
        };
        CallError { retry_after: self.retry_after, ..call.failed(self.failure, hint, Some(self.cause)) }
    }
}

/// Sends a request that holds `secret`, and reads the JSON of the answer.
pub(super) async fn send<T: DeserializeOwned>(
    request: RequestBuilder,
    secret: Option<&SecretText>,
) -> Result<T, Fault> {
    let broken = |error: reqwest::Error| Fault::new(Failure::Unreachable, failure::causes(&error.without_url()));
    let mut response = request.send().await.map_err(broken)?;
    let mut body = Zeroizing::new(Vec::with_capacity(ANSWER_BYTES_FIRST));
    while let Some(chunk) = response.chunk().await.map_err(broken)? {
        let length = body.len() + chunk.len();
        if length > ANSWER_BYTES_MAX {
            let cause = format!("the answer is larger than {} MiB", ANSWER_BYTES_MAX >> 20);
            return Err(Fault::new(Failure::Malformed, cause));
        }
        if length > body.capacity() {
            // A vector that grows by itself leaves unwiped copies behind.
            let mut larger = Zeroizing::new(Vec::with_capacity(length * 2));
            larger.extend_from_slice(&body);
            body = larger;
        }
        body.extend_from_slice(&chunk);
    }
    if response.status().is_success() {
        // The parser's reason may quote a secret.
        let unreadable = |_| Fault::new(Failure::Malformed, "the answer is not what this call returns");
        return serde_json::from_slice(&body).map_err(unreadable);
    }
    let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| retry_after(value.to_str().ok()?));
    Err(Fault { retry_after, ..refusal(response.status().as_u16(), &body, secret) })
}

/// Reads the error forms of both vendors and of OAuth. Any other body is dropped: it might hold what was asked for.
fn refusal(status: u16, body: &[u8], secret: Option<&SecretText>) -> Fault {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let places =
        ["/error", "/error/code", "/error/status", "/error/innererror/code", "/error/message", "/error_description"];
    let said: Vec<&str> = places.iter().filter_map(|place| body.pointer(place)?.as_str()).collect();
    let says = |words: &[&str]| said.iter().any(|text| words.iter().any(|word| text.contains(word)));
    let failure = match status {
        400 | 403 if says(&["SecretDisabled", "a disabled secret", "DISABLED state", "DESTROYED state"]) => {
            Failure::Disabled
        }
        401 => Failure::Unauthenticated,
        403 => Failure::Denied,
        404 => Failure::NotFound,
        429 => Failure::Throttled,
        // 410: Azure's metadata service while it is updated.
        408 | 410 | 500.. => Failure::Service,
        _ => Failure::Refused,
    };
    let mut cause = format!("status {status}");
    if (300..400).contains(&status) {
        cause.push_str(": a redirect is not followed");
    }
    for text in said {
        cause.push_str(": ");
        cause.push_str(text);
    }
    // A server may quote the request.
    if let Some(SecretText(secret)) = secret.filter(|secret| !secret.0.is_empty()) {
        cause = cause.replace(secret.as_str(), "(hidden)").replace(form_encoded(secret).as_str(), "(hidden)");
    }
    let printable = cause.chars().map(|c| if c.is_control() { ' ' } else { c });
    Fault::new(failure, printable.take(CAUSE_CHARACTERS_MAX).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_stays_on_this_machine() {
        for good in
            ["https://a.example", "https://a.example:8443/", "http://127.0.0.1:1", "http://[::1]", "http://localhost"]
        {
            assert!(address("a", good).is_ok(), "{good}");
        }
        for bad in ["http://a.example", "http://localhost.example", "http://10.0.0.1", "a.example", "ftp://localhost"] {
            assert!(address("a", bad).is_err() && metadata_address("a", bad).is_err(), "{bad}");
        }
        assert!(address("a", "http://169.254.0.1").is_err() && metadata_address("a", "http://169.254.0.1").is_ok());
        assert!(address("a", "https://me:word@a.example").is_err_and(|error| !error.to_string().contains("me:word")));
    }
}
