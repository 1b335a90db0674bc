//! The file in a client's folder that opens its sidecar's metrics to Prometheus.
//!
//! It stands beside the profile, because a sidecar of 0.5.0 refuses a profile with further keys.

use consigner_base::error::{Context as _, Result};
use consigner_directory::batch;
use consigner_directory::sidecar::METRICS_FILE;
use consigner_net::{HostAllowlist, IpAllowlist};
use consigner_node::config::tree::Tree;
use consigner_node::config::{self, values};
use consigner_node::serve::logging;
use consigner_sidecar::MetricsOptions;
use std::path::Path;

/// A mistake in that file must not keep the sidecar from signing.
pub(crate) fn beside(profile: &Path) -> Option<MetricsOptions> {
    let file = profile.with_file_name(METRICS_FILE);
    if !profile.is_file() || !file.exists() {
        return None;
    }
    batch::read(&file).and_then(|text| parse(&text)).unwrap_or_else(|error| {
        tracing::warn!(%error, file = %file.display(), "no metrics are served; correct the file, and send SIGHUP");
        None
    })
}

/// The text is the section `metrics` of a node's configuration.
fn parse(text: &str) -> Result<Option<MetricsOptions>> {
    let settings = config::settings_in(Path::new(""), Tree::parse(text)?);
    if !settings.is_set("metrics.listen") {
        return Ok(None);
    }
    let listen = settings
        .text("metrics.listen")
        .and_then(|listen| values::listen(&listen));
    let callers = settings
        .is_set("metrics.ip-allowlist")
        .then(|| settings.texts("metrics.ip-allowlist"));
    Ok(Some(MetricsOptions {
        listen: listen.context("metrics.listen is not IP:PORT")?,
        hosts: HostAllowlist::parse(&settings.texts("metrics.host-allowlist"))?,
        callers: Some(IpAllowlist::parse(
            &callers.context("metrics.ip-allowlist is missing")?,
        )?),
        log_lines_dropped: logging::dropped,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_served_only_to_listed_addresses() {
        let open =
            "metrics: {listen: '0.0.0.0:9902', host-allowlist: [vc], ip-allowlist: [10.0.0.9]}";
        let options = parse(open).unwrap().unwrap();
        assert!(options.hosts.allows("vc:9902") && !options.hosts.allows("other"));
        let callers = options.callers.unwrap();
        assert!(callers.allows([10, 0, 0, 9].into()) && !callers.allows([10, 0, 0, 8].into()));

        assert!(parse("metrics: {}").unwrap().is_none());
        for broken in [
            "metrics: {listen: '0.0.0.0:9902'}",
            &open.replace("0.0.0.0:", ""),
            "metrics: {",
        ] {
            assert!(parse(broken).is_err(), "{broken}");
        }
    }
}
