//! Parsers for the text of one value, and the enums that only the configuration has.

use super::form::Form;
use consigner_api::ClientPolicy;
use consigner_base::time;
use consigner_net::HostAllowlist;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The longest name that fits every certificate field (X.520: common name, 64 characters).
const NAME_LENGTH_MAX: usize = 64;

/// Longer than any ARN, namespace or tag (AWS: 2,048 bytes at most for any identifier).
const TEXT_LENGTH_MAX: usize = 2048;

/// Where OTLP/HTTP takes traces.
const COLLECTOR_PATH: &str = "v1/traces";

/// Form of the log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A kind of sealer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealerKind {
    /// A key file or a passphrase.
    Local,
    /// AWS KMS.
    AwsKms,
    /// The transit engine of a Vault server.
    VaultTransit,
}

impl SealerKind {
    pub(super) const ALL: [Self; 3] = [Self::Local, Self::AwsKms, Self::VaultTransit];

    /// Its word in the configuration and in the replicated state.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::AwsKms => "aws-kms",
            Self::VaultTransit => "vault-transit",
        }
    }
}

/// A way to log in to Vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VaultMethod {
    Token,
    AppRole,
    Kubernetes,
    Certificate,
}

impl VaultMethod {
    pub(super) const ALL: [Self; 4] = [
        Self::Token,
        Self::AppRole,
        Self::Kubernetes,
        Self::Certificate,
    ];

    /// Its word in the configuration, which is also where Vault mounts it by default.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::AppRole => "approle",
            Self::Kubernetes => "kubernetes",
            Self::Certificate => "cert",
        }
    }
}

/// A whole number of at least `min`.
pub fn number(text: &str, min: u64) -> Option<u64> {
    text.parse().ok().filter(|number| *number >= min)
}

/// A number from 0 to 1.
pub fn ratio(text: &str) -> Option<f64> {
    text.parse()
        .ok()
        .filter(|ratio| (0.0..=1.0).contains(ratio))
}

/// Seconds since 1970, written as such or as a date.
pub fn date(text: &str) -> Option<u64> {
    number(text, 1).or_else(|| Some(time::parse(text)? / 1000).filter(|seconds| *seconds > 0))
}

/// The name of a node.
pub fn name(text: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_valid =
        !text.is_empty() && text.len() <= NAME_LENGTH_MAX && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned())
}

/// `IP:PORT`; `localhost` is understood, because people write it.
pub fn listen(text: &str) -> Option<SocketAddr> {
    let text = text
        .strip_prefix("localhost:")
        .map_or_else(|| text.to_owned(), |port| format!("127.0.0.1:{port}"));
    text.parse().ok()
}

/// `HOST:PORT` with a port that is not 0.
pub fn host_port(text: &str) -> Option<String> {
    let (host, port) = consigner_base::host::split(text)?;
    let valid = port != 0
        && HostAllowlist::parse(&[host]).is_ok()
        && !matches!(host, "*" | "all" | "none" | "");
    valid.then(|| text.to_owned())
}

/// `https://HOST[:PORT]`; one trailing slash is ignored.
pub fn https_url(text: &str) -> Option<String> {
    let url = text.strip_suffix('/').unwrap_or(text);
    let authority = url.strip_prefix("https://")?;
    let with_port = consigner_base::host::with_default_port(authority, 443);
    host_port(&with_port).map(|_| url.to_owned())
}

/// `https://HOST[:PORT]`; plain HTTP only to this machine, because secrets are sent there. Trailing
/// slashes are ignored.
pub fn service_url(text: &str) -> Option<String> {
    let url = text.trim_end_matches('/');
    let Some(authority) = url.strip_prefix("http://") else {
        return https_url(url);
    };

    https_url(&format!("https://{authority}"))?;
    let host = consigner_base::host::of(authority);
    let is_loopback = host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback());

    is_loopback.then(|| url.to_owned())
}

/// `https://HOST[:PORT]/PATH`. Plain HTTP is accepted only for this machine, because the response
/// decides which callers are authenticated.
pub fn link(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));

    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '<' | '>' | '#' | '\\');
    let is_valid = path.len() <= TEXT_LENGTH_MAX && path.chars().all(is_allowed);
    service_url(&format!("{scheme}://{authority}"))
        .filter(|_| is_valid)
        .map(|_| text.to_owned())
}

/// Parses the collector's URL. Unlike other services, a collector on another machine may use plain
/// HTTP, because spans hold no secrets. It then gets no `traces.headers-file`.
pub(super) fn collector(text: &str) -> Result<String, String> {
    if text.contains('@') {
        // Do not quote the URL, because it may hold a password.
        return Err(
            "a URL with credentials is not accepted; put them into traces.headers-file".to_owned(),
        );
    }

    let invalid = || Form::Collector.mismatch_message(text);
    let (scheme, rest) = text
        .split_once("://")
        .filter(|(scheme, _)| matches!(*scheme, "http" | "https"))
        .ok_or_else(invalid)?;
    link(&format!("https://{rest}")).ok_or_else(invalid)?;

    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = if path.is_empty() {
        COLLECTOR_PATH
    } else {
        path
    };
    let url = format!("{scheme}://{authority}/{path}");
    url.parse::<http::Uri>().map_err(|_| invalid())?;
    Ok(url)
}

/// One line of text without control characters.
pub fn text(text: &str) -> Option<String> {
    let is_valid =
        !text.is_empty() && text.len() <= TEXT_LENGTH_MAX && !text.chars().any(char::is_control);
    is_valid.then(|| text.to_owned())
}

/// The name of a variable of the environment.
pub fn variable(text: &str) -> Option<String> {
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.len() <= NAME_LENGTH_MAX
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_valid.then(|| text.to_owned())
}

/// Texts, none of them empty.
pub fn texts(items: &[String]) -> Option<Vec<String>> {
    items.iter().map(|item| text(item)).collect()
}

/// `name=value`; the value may hold further `=`.
pub fn pairs(items: &[String]) -> Option<Vec<(String, String)>> {
    let parse_pair = |item: &String| {
        let (name, value) = item.split_once('=')?;
        Some((text(name.trim())?, text(value.trim())?))
    };
    items.iter().map(parse_pair).collect()
}

/// `name=value`, or a name alone for a tag without a value, as Web3Signer has it.
#[must_use]
pub fn azure_tag(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    Some((self::text(name.trim())?, value.trim().to_owned()))
}

/// An amount of memory with a binary unit; never zero.
pub fn bytes(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let count: u64 = digits.parse().ok()?;
    let shift = match unit.trim() {
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        _ => return None,
    };

    count.checked_mul(1 << shift).filter(|bytes| *bytes > 0)
}

/// `true` or `false`.
pub fn switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// A duration for a timer: above zero and at most a day.
pub fn duration(text: &str) -> Option<Duration> {
    time::parse_duration(text).filter(|duration| !duration.is_zero() && *duration <= DURATION_MAX)
}

/// No timer of a node is longer than a day; more is a typo, and sums of timers must not overflow.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns the entry of `words` that matches `text`, ignoring case. Web3Signer's equivalent
/// spellings are accepted too.
pub fn word(text: &str, words: &'static [&'static str]) -> Option<&'static str> {
    let lower = text.to_ascii_lowercase();
    let lower = match lower.as_str() {
        // `--logging` and `--logging-format` of Web3Signer.
        "fatal" => "error",
        "all" => "trace",
        "plain" => "text",
        "ecs" | "gcp" | "logstash" | "gelf" => "json",
        other => other,
    };

    words.iter().copied().find(|word| *word == lower)
}

/// A list of common names, or exactly one of `*` and `@policy`.
pub fn names(texts: &[String]) -> Option<Vec<String>> {
    if texts == ["*"] || texts == [ClientPolicy::BY_POLICY] {
        return Some(texts.to_vec());
    }

    // Reject `@policy` within a list: it would be treated as a common name, and the policy's
    // clients would be locked out.
    texts
        .iter()
        .map(|text| common_name(text).filter(|name| name != ClientPolicy::BY_POLICY))
        .collect()
}

/// Any name that a CA may have issued, but without wildcards or invisible characters.
fn common_name(text: &str) -> Option<String> {
    // `escape_debug` leaves a printable character as it is, and expands any other to an escape
    // sequence.
    let is_visible = |c: char| c != '*' && (c.is_ascii_graphic() || c.escape_debug().len() == 1);
    let is_valid = (1..=NAME_LENGTH_MAX).contains(&text.chars().count())
        && text.trim() == text
        && text.chars().all(is_visible);
    is_valid.then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_without_a_path_gets_the_standard_one() {
        for (text, url) in [
            ("http://collector:4318", "http://collector:4318/v1/traces"),
            ("https://[::1]:4318/", "https://[::1]:4318/v1/traces"),
            (
                "https://otlp.example/otlp/v1/traces",
                "https://otlp.example/otlp/v1/traces",
            ),
        ] {
            assert_eq!(collector(text).unwrap(), url);
        }

        for text in [
            "",
            "collector:4318",
            "grpc://collector:4317",
            "http://",
            "http://a:0",
            "http://a:65536",
            "http://a/b c",
        ] {
            assert!(
                collector(text).unwrap_err().contains("is invalid"),
                "{text}"
            );
        }

        assert!(
            !collector("https://user:hunter2@otlp.example")
                .unwrap_err()
                .contains("hunter2")
        );
    }

    #[test]
    fn plain_http_goes_to_this_machine_only_with_or_without_a_port() {
        for host in ["localhost", "127.0.0.1", "[::1]"] {
            for url in [format!("http://{host}"), format!("http://{host}:8200")] {
                assert_eq!(service_url(&url), Some(url));
            }
        }

        for url in ["http://vault", "http://[fd00::1]", "http://[::1]:0"] {
            assert_eq!(service_url(url), None, "{url}");
        }
    }
}
