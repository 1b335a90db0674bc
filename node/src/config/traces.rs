//! The section `traces`.

use super::form::Form;
use super::resolve::Resolver;
use super::values;
use std::path::PathBuf;

const ENDPOINT: &str = "traces.endpoint";

/// Where OTLP/HTTP takes traces.
const DEFAULT_PATH: &str = "v1/traces";

/// See `traces.*`.
#[derive(Debug, Clone, PartialEq)]
pub struct TracesConfig {
    /// The collector's URL, with a path.
    pub endpoint: String,
    /// The share of requests without a `traceparent` that are traced.
    pub sample_ratio: f64,
    /// The collector's CAs, if not the system's.
    pub ca: Option<PathBuf>,
    /// Headers for the collector, which may be secret.
    pub headers_file: Option<PathBuf>,
}

impl TracesConfig {
    /// Whether the collector is reached over TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.endpoint.starts_with("https://")
    }
}

impl Resolver<'_> {
    pub(super) fn traces(&mut self) -> Option<TracesConfig> {
        let endpoint = self.checked(ENDPOINT, |texts| endpoint(&texts.join(",")));
        let sample_ratio = self.value("traces.sample-ratio", values::ratio);
        let ca = self.path("traces.ca");
        let headers_file = self.path("traces.headers-file");

        if !self.is_set(ENDPOINT) {
            self.unused(
                |path| path.starts_with("traces."),
                ENDPOINT,
                "nothing is traced",
            );
        }

        let traces = TracesConfig {
            endpoint: endpoint?,
            sample_ratio,
            ca,
            headers_file,
        };
        let message =
            "has no effect with an http:// endpoint, which presents no certificate; use https://";
        self.require(traces.ca.is_none() || traces.is_tls(), "traces.ca", message);

        Some(traces)
    }
}

/// Parses the collector's URL. Unlike other services, a collector on another machine may use plain
/// HTTP, because spans hold no secrets.
fn endpoint(text: &str) -> Result<String, String> {
    if text.contains('@') {
        // Do not quote the URL, because it may hold a password.
        return Err(
            "a URL with credentials is not accepted; put them into traces.headers-file".to_owned(),
        );
    }

    let invalid = || {
        format!(
            "\"{text}\" is invalid; expected {}",
            Form::Collector.allowed()
        )
    };
    let (scheme, rest) = text
        .split_once("://")
        .filter(|(scheme, _)| matches!(*scheme, "http" | "https"))
        .ok_or_else(invalid)?;
    values::link(&format!("https://{rest}")).ok_or_else(invalid)?;

    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let url = format!(
        "{scheme}://{authority}/{}",
        if path.is_empty() { DEFAULT_PATH } else { path }
    );
    url.parse::<http::Uri>().map_err(|_| invalid())?;
    Ok(url)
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
            assert_eq!(endpoint(text).unwrap(), url);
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
            assert!(endpoint(text).unwrap_err().contains("is invalid"), "{text}");
        }

        assert!(
            !endpoint("https://user:hunter2@otlp.example")
                .unwrap_err()
                .contains("hunter2")
        );
    }
}
