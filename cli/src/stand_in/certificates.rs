//! Renews the stand-in's certificates. Its operator never asked for any, and would not expect
//! signing to stop after a year.

use super::volume::{CLIENT, KEY_MANAGER, Volume};
use crate::exit::CommandResult;
use crate::output;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::{pem, time};
use consigner_directory::certs::{Authority, Key, Validity};
use consigner_net::tls::CertificateInfo;
use std::path::Path;
use std::time::Duration;

/// Before the doctor and the alerts warn.
const RENEW_BEFORE_SECONDS: i64 = 60 * 86_400;

/// Short, because a clock that is corrected can make the certificates invalid at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The pause after a renewal that has not helped, as under a CA that expires soon.
const RETRY_INTERVAL: Duration = Duration::from_secs(3600);

const CAS: [&str; 3] = ["nodes", "clients", "admins"];

/// Node and sidecar load the new files by themselves.
pub(super) async fn keep_renewing(volume: &Volume, host: &str) -> ! {
    let mut pause = CHECK_INTERVAL;
    loop {
        // Nothing signals that the clock has changed.
        tokio::time::sleep(pause).await;
        renew_if_due(volume, host).await;
        pause = if is_due(&volume.cluster(), host) {
            RETRY_INTERVAL
        } else {
            CHECK_INTERVAL
        };
    }
}

/// A failure is only a warning, because the old certificates may still do.
pub(super) async fn renew_if_due(volume: &Volume, host: &str) {
    if !is_due(&volume.cluster(), host) {
        return;
    }

    output::stderr_line(&match renew(volume).await {
        Ok(()) => format!("renewed the certificates in {}", volume.cluster().display()),
        Err(error) => format!("warning: the certificates must be renewed, but {error}"),
    });
}

async fn renew(volume: &Volume) -> CommandResult<()> {
    for ca in CAS {
        let file = volume.cluster().join(format!("ca/{ca}.pem"));
        let Some(old) = misdated_ca(&file) else {
            continue;
        };

        // With the same name and key, it stays the same CA for everybody who has a copy.
        let key = Key::read(&file.with_extension("key"))?;
        let days = u16::try_from((old.not_after - old.not_before) / 86_400)?;
        let (_, certificate) = Authority::create(&old.name, key, Validity::days(days))?;
        durable::replace(&file, certificate.as_bytes(), PUBLIC)?;
    }
    volume.renew_certificates().await
}

/// The CA in this file, if `init` has made it and it is not valid now.
fn misdated_ca(file: &Path) -> Option<CertificateInfo> {
    let certificates = pem::certificates(file).ok()?;
    let [only] = certificates.as_slice() else {
        return None;
    };

    let ca = CertificateInfo::parse(only)?;
    let is_generated = ca.issuer == ca.subject && ca.name.starts_with("Consigner ");
    let is_valid = (ca.not_before..ca.not_after).contains(&time::now_secs().cast_signed());
    (is_generated && !is_valid).then_some(ca)
}

fn is_due(cluster: &Path, host: &str) -> bool {
    let now = time::now_secs().cast_signed();
    let lasting = |file: String| {
        let chain = pem::certificates(&cluster.join(file)).ok()?;
        CertificateInfo::parse(chain.first()?)
            .filter(|leaf| leaf.not_before <= now && leaf.not_after > now + RENEW_BEFORE_SECONDS)
    };

    let is_node_due = ["api", "peer"].into_iter().any(|listener| {
        lasting(format!("node1/tls/node1-{listener}.pem"))
            .is_none_or(|leaf| !leaf.is_valid_for_host(host))
    });
    let is_sidecar_due = [CLIENT, KEY_MANAGER]
        .into_iter()
        .any(|folder| lasting(format!("{folder}/cert.pem")).is_none());
    let is_ca_due = CAS
        .into_iter()
        .any(|ca| misdated_ca(&cluster.join(format!("node1/tls/{ca}-ca.pem"))).is_some());
    is_node_due || is_sidecar_due || is_ca_due
}
