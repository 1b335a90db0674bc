//! Loads the TLS files of every listener, and warns of certificates that clients or other nodes
//! will refuse.

use super::logged;
use crate::config::{Config, Diagnostics, Listener, ListenerName};
use consigner_base::error::one_line;
use consigner_net::tls::{ALPN_API, ALPN_PEER, ExpiryKind, OwnCertificate, ServerIdentity};
use consigner_net::{ReloadableClientTls, ReloadableTls, TlsError};
use std::path::Path;
use std::sync::Arc;

/// A node's loaded TLS configurations.
pub(in crate::serve) struct Certificates {
    /// The configuration of each listener that uses TLS.
    pub listeners: Vec<(ListenerName, Arc<ReloadableTls>)>,
    /// The configuration for connections to other nodes.
    pub outgoing: Arc<ReloadableClientTls>,
}

impl Certificates {
    /// Returns `None` if a problem was added to `diagnostics`.
    pub(super) fn load(config: &Config, diagnostics: &mut Diagnostics<'_>) -> Option<Self> {
        let api = load_listener_tls(&config.api.listener, diagnostics);
        if let (Some(api), Some(url)) = (&api, &config.api.advertise_url) {
            let consequence = "clients that are redirected here cannot connect";
            check_host(
                "api.advertise-url",
                url,
                &api.certificate(),
                consequence,
                diagnostics,
            );
        }

        let mut listeners = vec![(ListenerName::Api, api.clone())];
        for client_listener in config.client_listeners().into_iter().skip(1) {
            // A listener that shares the API's TLS files would fail in the same way, so do not
            // report the problem twice.
            let is_reported =
                api.is_none() && client_listener.tls_files() == config.api.listener.tls_files();
            let tls = if is_reported {
                None
            } else {
                load_listener_tls(client_listener, diagnostics)
            };
            listeners.push((client_listener.section, tls));
        }

        let (peer, outgoing) = load_peer_tls(config, diagnostics)?;
        listeners.push((ListenerName::Peer, Some(peer)));

        let listeners = listeners
            .into_iter()
            .map(|(section, tls)| Some((section, tls?)))
            .collect::<Option<Vec<_>>>()?;
        check_chains(&listeners, diagnostics);

        Some(Self {
            listeners,
            outgoing,
        })
    }
}

fn load_listener_tls(
    listener: &Listener,
    diagnostics: &mut Diagnostics<'_>,
) -> Option<Arc<ReloadableTls>> {
    let section = listener.section;
    let files = listener.tls_files();
    let tls = load_or_report(section, &files, diagnostics, || {
        ReloadableTls::load(listener.tls.clone(), ALPN_API)
    })?;

    let certificate = tls.certificate();
    for flaw in usage_flaws(&certificate, false) {
        let setting = files.first().map_or("cert", |(setting, _)| setting);
        diagnostics.warn(&format!("{section}.tls.{setting}"), flaw);
    }

    if certificate.lacks_tls12_suite {
        let warning = "no suite of TLS 1.2 works with the key of the certificate, so clients without TLS \
             1.3 (Teku, Nimbus) are refused. List a TLS_ECDHE_ECDSA_* suite for an EC key, or a \
             TLS_ECDHE_RSA_* suite for an RSA key";
        diagnostics.warn(&format!("{section}.tls.cipher-suites"), warning);
    }

    Some(tls)
}

/// Loads the TLS files for peer connections. A single-node cluster works with any certificate, so
/// anything that other nodes would reject is only a warning.
fn load_peer_tls(
    config: &Config,
    diagnostics: &mut Diagnostics<'_>,
) -> Option<(Arc<ReloadableTls>, Arc<ReloadableClientTls>)> {
    let peer = &config.peer;
    let (tls, outgoing) = load_or_report(
        ListenerName::Peer,
        &peer.listener.tls_files(),
        diagnostics,
        || {
            let tls = ReloadableTls::load(peer.listener.tls.clone(), ALPN_PEER)?;
            Ok((
                tls,
                ReloadableClientTls::load(peer.outgoing.clone(), ALPN_PEER)?,
            ))
        },
    )?;

    let certificate = tls.certificate();
    for flaw in usage_flaws(&certificate, true) {
        diagnostics.warn("peer.tls.cert", flaw);
    }

    if let Some(reason) = tls
        .rejection_of_own_certificate()
        .filter(|_| certificate.may_call)
    {
        let warning = format!(
            "nodes that trust {} refuse the certificate of {} ({reason}): the certificate must \
             be issued by a CA in that file and be followed by its intermediate CAs. If \
             peer.tls.crl is set, each of those CAs needs a revocation list, and no list may \
             revoke the certificate",
            peer.outgoing.files.ca.display(),
            certificate.name
        );
        diagnostics.warn("peer.tls.cert", warning);
    }

    if certificate.name != config.node.name {
        let name = &config.node.name;
        let common_name = &certificate.name;
        let warning = format!(
            "is {name}, but the common name of peer.tls.cert is {common_name}: other nodes \
             refuse this node until the two names match"
        );
        diagnostics.warn("node.name", warning);
    }

    check_host(
        "peer.advertise",
        &config.peer.advertise,
        &certificate,
        "other nodes cannot connect",
        diagnostics,
    );

    Some((tls, outgoing))
}

/// Warns of problems in each listener's certificate chain, including those that only show against
/// the CAs and revocation lists of the other listeners.
fn check_chains(
    listeners: &[(ListenerName, Arc<ReloadableTls>)],
    diagnostics: &mut Diagnostics<'_>,
) {
    let expiries = listeners.iter().flat_map(|(_, tls)| tls.expiries());
    let authorities: Vec<String> = expiries
        .filter(|expiry| expiry.what == ExpiryKind::Ca)
        .map(|expiry| expiry.subject)
        .collect();

    for (position, (section, tls)) in listeners.iter().enumerate() {
        let identity = &tls.settings().identity;
        let is_already_checked = listeners[..position]
            .iter()
            .any(|(_, earlier)| earlier.settings().identity == *identity);
        if is_already_checked {
            continue;
        }

        let setting = if matches!(identity, ServerIdentity::Pem { .. }) {
            "cert"
        } else {
            "pkcs12"
        };
        let mut warn =
            |warning: String| diagnostics.warn(&format!("{section}.tls.{setting}"), warning);
        let certificate = tls.certificate();
        let name = &certificate.name;

        certificate.flaws.iter().cloned().for_each(&mut warn);
        if listeners.iter().any(|(_, tls)| tls.revokes(&certificate)) {
            warn(format!(
                "the certificate of {name} is on one of this node's revocation lists: have a new \
                 certificate issued"
            ));
        }

        // The remaining problems are checked more precisely for the peer certificate in `peers`.
        if *section == ListenerName::Peer {
            continue;
        }

        if certificate.hosts.is_empty() {
            warn(format!(
                "the certificate of {name} has no subjectAltName, and most clients ignore the \
                 common name. Reissue the certificate with the host names and addresses that \
                 clients connect to"
            ));
        }

        if let Some(issuer) = certificate
            .absent_issuer
            .filter(|issuer| !authorities.contains(issuer))
        {
            warn(format!(
                "the certificate of {name} comes without its issuer {}, and no CA file of this \
                 node contains that issuer. If the issuer is an intermediate CA, clients refuse \
                 the certificate: append the issuer's certificate{}",
                issuer.escape_debug(),
                Diagnostics::NOT_STRICT
            ));
        }
    }
}

/// Describes the extended key usages that a listener's certificate lacks. The peer listener's
/// certificate is also used as a client certificate.
#[must_use]
pub fn usage_flaws(certificate: &OwnCertificate, is_peer: bool) -> Vec<String> {
    let (verifiers, required_usages) = if is_peer {
        ("other nodes", "serverAuth,clientAuth")
    } else {
        ("clients", "serverAuth")
    };
    let lacking = [
        ("serverAuth", !certificate.may_serve),
        ("clientAuth", is_peer && !certificate.may_call),
    ];

    let flaw = |(usage, _)| {
        let name = &certificate.name;
        format!(
            "the certificate of {name} lacks {usage}, so {verifiers} refuse the certificate: \
             issue it with extendedKeyUsage={required_usages}"
        )
    };

    lacking
        .into_iter()
        .filter(|(_, lacks)| *lacks)
        .map(flaw)
        .collect()
}

/// The host of `https://host:port` or `host:port`.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let authority = address.strip_prefix("https://").unwrap_or(address);
    consigner_base::host::split(authority).map_or(authority, |(host, _)| host)
}

/// Warns unless the certificate is issued for the host of `address`.
fn check_host(
    key: &str,
    address: &str,
    certificate: &OwnCertificate,
    consequence: &str,
    diagnostics: &mut Diagnostics<'_>,
) {
    let host = host_of(address);
    if !certificate.is_valid_for_host(host) {
        let hosts = if certificate.hosts.is_empty() {
            "none".to_owned()
        } else {
            certificate.hosts.join(", ")
        };
        let warning = format!(
            "{host} is not among the alternative names of the certificate ({hosts}), so \
             {consequence}: advertise one of those names, or issue the certificate with {host} in \
             subjectAltName"
        );
        diagnostics.warn(key, warning);
    }
}

/// Loads the TLS files of a section. A failure is reported under the setting that names the
/// offending file.
fn load_or_report<T>(
    section: ListenerName,
    files: &[(&'static str, &Path)],
    diagnostics: &mut Diagnostics<'_>,
    load: impl FnOnce() -> Result<T, TlsError>,
) -> Option<T> {
    let section_key = format!("{section}.tls");
    let error = match logged::as_warnings(diagnostics, &section_key, load) {
        Ok(loaded) => return Some(loaded),
        Err(error) => error,
    };

    let text = error.to_string();
    let offending_file = files
        .iter()
        .find(|(_, file)| text.contains(&file.display().to_string()));
    let key = offending_file.map_or(section_key, |(setting, _)| {
        format!("{section}.tls.{setting}")
    });

    if error.is_outside_validity() {
        diagnostics.refuse_transient(&key, one_line(&error));
    } else {
        diagnostics.refuse_with_error(&key, &error);
    }
    None
}
