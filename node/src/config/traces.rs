//! The section `traces`.

use super::keys::{Rows as _, TABLE};
use super::resolve::Resolver;
use std::path::PathBuf;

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
        let section = &TABLE.traces;
        let endpoint = self.get(&section.endpoint);
        let sample_ratio = self.get_or_default(&section.sample_ratio);
        let ca = self.get(&section.ca);
        let headers_file = self.get(&section.headers_file);

        if !self.is_set(&section.endpoint) {
            self.report_ineffective(&section.keys(), &section.endpoint, "nothing is traced");
        }

        let traces = TracesConfig {
            endpoint: endpoint?,
            sample_ratio,
            ca,
            headers_file,
        };
        let message =
            "has no effect with an http:// endpoint, which presents no certificate; use https://";
        self.require(traces.ca.is_none() || traces.is_tls(), &section.ca, message);

        Some(traces)
    }
}
