//! Renews the stand-in's certificates. Its operator never asked for any, and would not expect
//! signing to stop after a year.

use super::volume::{CLIENT, KEY_MANAGER, Volume};
use crate::output;
use consigner_base::{pem, time};
use consigner_net::tls::CertificateInfo;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

/// Before the doctor and the alerts warn.
const RENEW_BEFORE_SECONDS: u64 = 60 * 86_400;

const CHECK_INTERVAL: Duration = Duration::from_secs(86_400);

/// Node and sidecar load the new files by themselves.
pub(super) async fn keep_renewing(volume: &Volume, host: &str) -> Infallible {
    loop {
        // The start has just checked, but a container can run for longer than a certificate lasts.
        tokio::time::sleep(CHECK_INTERVAL).await;
        renew_if_due(volume, host).await;
    }
}

/// A failure is only a warning, because the old certificates may still do.
pub(super) async fn renew_if_due(volume: &Volume, host: &str) {
    if !is_due(&volume.cluster(), host) {
        return;
    }

    output::stderr_line(&match volume.renew_certificates().await {
        Ok(()) => format!("renewed the certificates in {}", volume.cluster().display()),
        Err(error) => format!("warning: the certificates must be renewed, but {error}"),
    });
}

fn is_due(cluster: &Path, host: &str) -> bool {
    let needed_until = (time::now_secs() + RENEW_BEFORE_SECONDS).cast_signed();
    let lasting = |file: String| {
        let chain = pem::certificates(&cluster.join(file)).ok()?;
        CertificateInfo::parse(chain.first()?).filter(|leaf| leaf.not_after > needed_until)
    };

    let is_node_due = ["api", "peer"].into_iter().any(|listener| {
        lasting(format!("node1/tls/node1-{listener}.pem"))
            .is_none_or(|leaf| !leaf.is_valid_for_host(host))
    });
    let is_sidecar_due = [CLIENT, KEY_MANAGER]
        .into_iter()
        .any(|folder| lasting(format!("{folder}/cert.pem")).is_none());
    is_node_due || is_sidecar_due
}
