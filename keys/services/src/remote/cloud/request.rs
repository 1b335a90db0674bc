//! Checks which addresses may receive cloud credentials, and classifies the clouds' errors.

use crate::remote::files;
use crate::remote::http::{self, ErrorResponse, RequestError};
use crate::remote::transport::{Transport, is_loopback};
use consigner_base::error::Error;
use consigner_base::{bail, pem};
use consigner_keys::remote::{Failure, SecretText};
use reqwest::header::HeaderValue;
use reqwest::{Certificate, Request, Url};
use serde::de::DeserializeOwned;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The size limit of a response. It fits a page of 1,000 secrets with all their labels; a single
/// secret has at most 64 KiB.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The name of the metadata server inside Google Cloud.
pub(super) const GOOGLE_METADATA_HOST: &str = "metadata.google.internal";

/// Looks up an environment variable.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A variable of this process; an empty one counts as absent.
pub(crate) fn env_variable(name: &str) -> Option<String> {
    let value = Zeroizing::new(std::env::var(name).ok()?);
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Parses an address that will receive credentials or tokens. Plain HTTP is allowed only to
/// loopback.
pub(super) fn checked_address(what: &str, text: &str) -> Result<Url, Error> {
    parse_address(what, text, |_| false)
}

/// The address of a machine's metadata service, which speaks plain HTTP on a link-local address.
pub(super) fn checked_metadata_address(what: &str, text: &str) -> Result<Url, Error> {
    let is_link_local = |host: &str| {
        host.parse()
            .is_ok_and(|address: Ipv4Addr| address.is_link_local())
    };
    parse_address(what, text, |host| {
        is_link_local(host) || host == GOOGLE_METADATA_HOST
    })
}

fn parse_address(
    what: &str,
    text: &str,
    allows_plain_http: impl Fn(&str) -> bool,
) -> Result<Url, Error> {
    const ALLOWED: &str = "use https://HOST[:PORT]; http:// is allowed only for this machine";
    if text.contains(['@', '?']) {
        bail!("{what}: an address must not contain a password or a query; {ALLOWED}");
    }

    let allows_http =
        |url: &Url| is_loopback(url) || allows_plain_http(url.host_str().unwrap_or_default());
    match Url::parse(text) {
        Ok(url) if url.scheme() == "https" || (url.scheme() == "http" && allows_http(&url)) => {
            Ok(url)
        }
        Ok(_) | Err(_) => bail!("{what}: {text:?} is not allowed; {ALLOWED}"),
    }
}

/// Checks a name that becomes part of a URL: only letters, digits and these `punctuation`, and no
/// leading dot.
pub(crate) fn checked_name<'t>(
    what: &str,
    text: &'t str,
    punctuation: &str,
) -> Result<&'t str, Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    if (1..=255).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with('.') {
        return Ok(text);
    }

    bail!(
        "{what}: \"{:.80}\" is not allowed; use only letters, digits and {punctuation}",
        text.escape_debug().to_string()
    )
}

/// A client for one server.
pub(super) fn new_transport(server: &Url, ca: Option<PathBuf>) -> Result<Transport, Error> {
    let is_plain = server.scheme() == "http";
    Transport::new(move |builder| match &ca {
        // Bypass any proxy for plain HTTP, since it could read the credentials. No CA is needed
        // either.
        _ if is_plain => Ok(builder.no_proxy().tls_certs_only([])),
        Some(file) => Ok(builder.tls_certs_only(read_ca_file(file)?)),
        None => Ok(builder),
    })
}

fn read_ca_file(path: &Path) -> Result<Vec<Certificate>, Error> {
    let bundle = pem::certificates(path).map_err(|error| files::pem_error("CA file", error))?;
    let malformed = |_| {
        Error::new(format!(
            "{} is not a CA file: a certificate is malformed",
            path.display()
        ))
    };

    bundle
        .iter()
        .map(|der| Certificate::from_der(der).map_err(malformed))
        .collect()
}

/// A header value that logs leave out. `None` if it is not one line of text.
pub(super) fn secret_header(parts: &[&str]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&Zeroizing::new(parts.concat())).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Percent-encodes a form value.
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

/// Sends a request that holds `secret`, and reads the JSON of the response.
pub(super) async fn send<T: DeserializeOwned>(
    transport: &Transport,
    request: Request,
    secret: Option<&SecretText>,
) -> Result<T, RequestError> {
    http::send(transport, request, ANSWER_BYTES_MAX, Failure::Unreachable)
        .await?
        .map_err(|refusal| classify(&refusal, secret))
}

/// Understands the error formats of Azure, Google and OAuth.
fn classify(refusal: &ErrorResponse, secret: Option<&SecretText>) -> RequestError {
    let ErrorResponse { status, body, .. } = refusal;
    let fields = [
        "/error",
        "/error/code",
        "/error/status",
        "/error/innererror/code",
        "/error/message",
        "/error_description",
    ];
    let messages: Vec<&str> = fields
        .iter()
        .filter_map(|field| body.pointer(field)?.as_str())
        .collect();
    let mentions = |words: &[&str]| {
        messages
            .iter()
            .any(|text| words.iter().any(|word| text.contains(word)))
    };

    let failure = match status {
        400 | 403
            if mentions(&[
                "SecretDisabled",
                "a disabled secret",
                "DISABLED state",
                "DESTROYED state",
            ]) =>
        {
            Failure::Disabled
        }
        // 410: Azure's metadata service while it is updated.
        408 | 410 => Failure::Service,
        _ => refusal.failure(),
    };

    let mut cause = format!("status {status}");
    if (300..400).contains(status) {
        cause.push_str(": a redirect is not followed");
    }
    for text in messages {
        cause.push_str(": ");
        cause.push_str(text);
    }

    // The server may have quoted the request in its error, so redact the secret.
    if let Some(secret) = secret
        .map(SecretText::expose)
        .filter(|secret| !secret.is_empty())
    {
        cause = cause
            .replace(secret, "(hidden)")
            .replace(form_encoded(secret).as_str(), "(hidden)");
    }

    refusal.error(failure, &cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_stays_on_this_machine() {
        for good in [
            "https://a.example",
            "https://a.example:8443/",
            "http://127.0.0.1:1",
            "http://[::1]",
            "http://localhost",
        ] {
            assert!(checked_address("a", good).is_ok(), "{good}");
        }

        for bad in [
            "http://a.example",
            "http://localhost.example",
            "http://10.0.0.1",
            "a.example",
            "ftp://localhost",
        ] {
            assert!(
                checked_address("a", bad).is_err() && checked_metadata_address("a", bad).is_err(),
                "{bad}"
            );
        }

        assert!(
            checked_address("a", "http://169.254.0.1").is_err()
                && checked_metadata_address("a", "http://169.254.0.1").is_ok()
        );
        assert!(
            checked_address("a", "https://me:word@a.example")
                .is_err_and(|error| !error.to_string().contains("me:word"))
        );
    }
}
