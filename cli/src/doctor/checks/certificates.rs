//! Certificates, CAs and revocation lists.

use crate::doctor::report::CheckResult;
use consigner_base::error::one_line;
use consigner_base::{pem, time};
use consigner_net::ReloadableTls;
use consigner_net::tls::{CertificateInfo, Expiry, ExpiryKind, ServerIdentity, Side, verify_chain};
use consigner_node::config::{Config, Listener, ListenerName};
use consigner_node::serve::preflight::{host_of, usage_flaws};
use consigner_wire::cluster_health::{CERTIFICATE_RENEW_DAYS, CERTIFICATE_URGENT_DAYS};
use std::path::PathBuf;

const DAY: i64 = 86_400;

/// Revocation lists are valid for only a day or a week, so one counts as overdue only when it has
/// fewer seconds left than this.
const CRL_OVERDUE_S: i64 = 3600;

//= CA/Browser Forum Baseline Requirements, 6.3.2: 398 days for certificates since September 2020.
const LEAF_DAYS_MAX: i64 = 398;

/// The longest acceptable CA lifetime, twenty years. A CA should outlive several generations of
/// certificates, but its algorithm cannot be trusted for longer.
const CA_DAYS_MAX: i64 = 7305;

/// Checks the expiry of one certificate or revocation list.
pub fn check_expiry(listener: &str, expiry: &Expiry, now: i64) -> CheckResult {
    let Expiry {
        what,
        subject,
        unix,
    } = expiry;
    let days_left = (unix - now).div_euclid(DAY);
    let fix = "renew it; the node reloads changed files without a restart";

    let what = match what {
        ExpiryKind::Certificate => "certificate",
        ExpiryKind::Ca => "CA",
        ExpiryKind::Crl => {
            let name = format!("{listener}: revocation list {subject}");
            return match unix - now {
                ..=0 => CheckResult::fail(
                    format!("{name} expired {} hour(s) ago", (now - unix) / 3600),
                    fix,
                ),
                1..CRL_OVERDUE_S => {
                    CheckResult::warn(format!("{name} expires within an hour"), fix)
                }
                seconds => {
                    CheckResult::pass(format!("{name} expires in {} hour(s)", seconds / 3600))
                }
            };
        }
    };

    let name = format!("{listener}: {what} {subject}");
    let date = consigner_base::time::format_secs(*unix);
    match days_left {
        ..0 => CheckResult::fail(
            format!("{name} expired {} day(s) ago, {date}", -days_left),
            fix,
        ),
        days_left if days_left < i64::from(CERTIFICATE_URGENT_DAYS) => {
            CheckResult::fail(format!("{name} expires in {days_left} day(s), {date}"), fix)
        }
        days_left if days_left < i64::from(CERTIFICATE_RENEW_DAYS) => {
            CheckResult::warn(format!("{name} expires in {days_left} day(s), {date}"), fix)
        }
        days_left => CheckResult::pass(format!("{name} expires in {days_left} day(s), {date}")),
    }
}

/// Checks the certificate that a listener presents: its expiry, and whether it is valid for too
/// long.
pub fn check_presented(listener: &str, certificate: &CertificateInfo) -> CheckResult {
    let expiry = Expiry {
        what: ExpiryKind::Certificate,
        subject: certificate.name.clone(),
        unix: certificate.not_after,
    };
    CheckResult::combine([
        check_expiry(listener, &expiry, time::now_secs().cast_signed()),
        check_validity_period(listener, certificate, false),
    ])
}

fn check_validity_period(
    listener: &str,
    certificate: &CertificateInfo,
    is_ca: bool,
) -> CheckResult {
    let days = (certificate.not_after - certificate.not_before) / DAY;
    let (what, max) = if is_ca {
        ("CA", CA_DAYS_MAX)
    } else {
        ("certificate", LEAF_DAYS_MAX)
    };
    let reason = format!(
        "{listener}: {what} {} is valid for {days} days",
        certificate.name
    );

    if days <= max {
        return CheckResult::pass(reason);
    }
    CheckResult::warn(
        reason,
        format!(
            "use a {what} that is valid for at most {max} days: a stolen key stays usable until \
             expiry; renewing needs no restart"
        ),
    )
}

/// The certificates in a PEM file. Returns an empty list for an unusable file, since
/// [`check_files_and_lifetimes`] reports those.
fn read_certificates(file: Option<&PathBuf>) -> Vec<CertificateInfo> {
    let all = file
        .and_then(|file| pem::certificates(file).ok())
        .unwrap_or_default();
    all.iter()
        .filter_map(|der| CertificateInfo::parse(der))
        .collect()
}

/// The listener's own certificate, unless it is encrypted in a PKCS#12 file.
fn leaf_certificate(listener: &Listener) -> Option<CertificateInfo> {
    let ServerIdentity::Pem { cert, .. } = &listener.tls.identity else {
        return None;
    };
    read_certificates(Some(cert)).into_iter().next()
}

/// Checks that the TLS files load as they would at startup, and how long they are valid.
pub fn check_files_and_lifetimes(config: &Config) -> (CheckResult, CheckResult) {
    let mut files = Vec::new();
    let mut lifetimes = Vec::new();
    for listener in config.listeners() {
        let section = listener.section.as_str();
        let is_file_unset = listener
            .tls_files()
            .iter()
            .any(|(_, file)| file.as_os_str().is_empty());
        if is_file_unset {
            let fix = format!("set a certificate, its key and the callers' CAs in {section}.tls");
            files.push(CheckResult::fail(
                format!("{section}: certificate, key or CA is not configured"),
                fix,
            ));
            continue;
        }

        lifetimes.extend(
            leaf_certificate(listener).map(|leaf| check_validity_period(section, &leaf, false)),
        );
        lifetimes.extend(
            read_certificates(listener.tls.trust.ca())
                .iter()
                .map(|ca| check_validity_period(section, ca, true)),
        );

        match ReloadableTls::load(listener.tls.clone(), &[]) {
            Ok(loaded) => {
                lifetimes.extend(
                    loaded.expiries().iter().map(|expiry| {
                        check_expiry(section, expiry, time::now_secs().cast_signed())
                    }),
                );

                let certificate = loaded.certificate();
                let fix = "replace the certificate";
                let unusable = usage_flaws(&certificate, listener.section == ListenerName::Peer);
                files.extend(
                    unusable
                        .iter()
                        .map(|flaw| CheckResult::fail(format!("{section}: {flaw}"), fix)),
                );
                files.extend(
                    certificate
                        .flaws
                        .iter()
                        .map(|flaw| CheckResult::warn(format!("{section}: {flaw}"), fix)),
                );
                files.push(CheckResult::pass(format!(
                    "{section}: the key matches the certificate; the CAs and revocation lists \
                     are usable"
                )));
            }
            Err(error) => {
                files.push(CheckResult::fail(
                    format!("{section}: {}", one_line(&error)),
                    "fix the file; a node would refuse it",
                ));
            }
        }
    }

    (
        CheckResult::combine(files),
        CheckResult::worst_of(lifetimes, "none expires soon, none is valid for too long"),
    )
}

/// Whether the certificates name the hosts that the node advertises, and the node itself.
pub fn check_names(config: &Config) -> CheckResult {
    let mut results = Vec::new();
    let api_certificate = leaf_certificate(&config.api.listener);
    if let (Some(url), Some(certificate)) = (&config.api.advertise_url, api_certificate) {
        results.push(check_host("api.advertise-url", host_of(url), &certificate));
    }

    if let Some(certificate) = leaf_certificate(&config.peer.listener) {
        results.push(check_host(
            "peer.advertise",
            host_of(&config.peer.advertise),
            &certificate,
        ));
        results.push(if certificate.name == config.node.name {
            CheckResult::pass("peer.tls.cert has the node's name")
        } else {
            CheckResult::fail(
                format!(
                    "node.name is {}, but the common name of peer.tls.cert is {}",
                    config.node.name, certificate.name
                ),
                "use a peer certificate whose common name is the node's name; the other nodes \
                 reject the current one",
            )
        });
    }

    if results.is_empty() {
        CheckResult::skip("no PEM certificate to check")
    } else {
        CheckResult::combine(results)
    }
}

fn check_host(key: &str, host: &str, certificate: &CertificateInfo) -> CheckResult {
    if certificate.is_valid_for_host(host) {
        return CheckResult::pass(format!("{key}: the certificate names {host}"));
    }

    let names = if certificate.hosts.is_empty() {
        "nobody".to_owned()
    } else {
        certificate.hosts.join(", ")
    };
    CheckResult::fail(
        format!("{key} says {host}, but the certificate is issued for {names}"),
        format!("use a certificate that has {host} among its subject alternative names"),
    )
}

/// Whether clients and nodes have different CAs, and the API and the peer listener different
/// certificates.
pub fn check_separate_cas(config: &Config) -> CheckResult {
    let clients = read_certificates(config.api.listener.tls.trust.ca());
    let peers = read_certificates(config.peer.listener.tls.trust.ca());
    if clients.is_empty() || peers.is_empty() {
        return CheckResult::skip("no PEM CA certificate to compare");
    }

    let shared_ca = clients.iter().find(|ca| peers.contains(ca)).map(|ca| {
        CheckResult::warn(
            format!(
                "{} issues both client and node certificates, so a client certificate passes the \
                 peer handshake",
                ca.name
            ),
            "set peer.tls.ca to a CA that issues only node certificates",
        )
    });

    let shared_leaf = leaf_certificate(&config.api.listener)
        .filter(|api| Some(api) == leaf_certificate(&config.peer.listener).as_ref())
        .map(|_| {
            let reason = "the API and peer listeners present the same certificate, so one stolen key \
                 compromises both";
            CheckResult::warn(
                reason,
                "use a separate certificate and key for each listener",
            )
        });

    CheckResult::worst_of(
        shared_ca.into_iter().chain(shared_leaf),
        "clients and peers have separate CAs",
    )
}

/// Whether administrators have a CA of their own.
pub fn check_admin_ca(config: &Config) -> CheckResult {
    let tls = &config.api.listener.tls;
    let fix = "set api.tls.admin-ca to a separate CA for administrators";
    if tls.admin_ca.is_none() {
        return CheckResult::warn(
            "one CA issues both client and administrator certificates: anyone who obtains a \
             certificate for a name gets that name's rights",
            fix,
        );
    }

    let clients = read_certificates(tls.trust.ca());
    let admins = read_certificates(tls.admin_ca.as_ref());
    if admins.iter().any(|ca| clients.contains(ca)) {
        return CheckResult::warn(
            "api.tls.admin-ca and api.tls.client-ca share a CA: it does not separate \
             administrators from clients",
            fix,
        );
    }

    CheckResult::pass("certificates from the client CA cannot be used for administration")
}

/// Whether a client's certificate can be revoked.
pub fn check_revocation(config: &Config) -> CheckResult {
    let configured = config.client_listeners().into_iter().map(|Listener { section, tls, .. }| match tls.crls.len() {
        0 if tls.trust.ca().is_none() => CheckResult::pass(format!("{section}: clients are pinned by fingerprint")),
        0 => CheckResult::warn(
            format!("{section}: no revocation list; a stolen certificate stays valid until it expires"),
            format!(
                "if a key leaks, run `consigner init update --revoke`; if you use your own CA, \
                 put its revocation list in {section}.tls.crl"
            ),
        ),
        lists => CheckResult::pass(format!("{section}: {lists} file(s) of revocation lists")),
    });
    CheckResult::combine(
        configured.chain(config.listeners().into_iter().flat_map(check_missing_crls)),
    )
}

/// Reports CAs without a revocation list. Once a listener has any list, it rejects every
/// certificate chain that includes such a CA.
fn check_missing_crls(Listener { section, tls, .. }: &Listener) -> Vec<CheckResult> {
    if tls.crls.is_empty() {
        return Vec::new();
    }

    // `check_files_and_lifetimes` reports files that do not load.
    let Ok(loaded) = ReloadableTls::load(tls.clone(), &[]) else {
        return Vec::new();
    };

    let is_issued_like_callers = match (&tls.identity, tls.trust.ca()) {
        (ServerIdentity::Pem { cert, .. }, Some(ca)) => {
            verify_chain(cert, ca, Side::Server).is_ok()
        }
        _ => false,
    };
    check_crls(section.as_str(), &loaded.expiries(), is_issued_like_callers)
}

/// Checks that each trusted CA and intermediate CA has a revocation list.
///
/// The callers' intermediate CAs are not in any bundle. If `is_issued_like_callers` is set, the
/// intermediates of the listener's own chain are used as the best guess.
fn check_crls(section: &str, loaded: &[Expiry], is_issued_like_callers: bool) -> Vec<CheckResult> {
    let fix = format!("add that CA's revocation list to {section}.tls.crl");
    let mut results = Vec::new();

    for ca in subjects(loaded, ExpiryKind::Ca) {
        if let Some(reason) = missing_crl_reason(section, loaded, ca) {
            results.push(CheckResult::fail(reason, &fix));
        }
    }

    if is_issued_like_callers {
        // The first certificate is the leaf; the others are intermediate CAs.
        for ca in subjects(loaded, ExpiryKind::Certificate).skip(1) {
            if let Some(reason) = missing_crl_reason(section, loaded, ca) {
                results.push(CheckResult::warn(reason, &fix));
            }
        }
    }

    results
}

/// Describes the problem if no revocation list issued by `ca` is loaded.
fn missing_crl_reason(section: &str, loaded: &[Expiry], ca: &str) -> Option<String> {
    if subjects(loaded, ExpiryKind::Crl).any(|issuer| issuer == ca) {
        return None;
    }
    Some(format!(
        "{section}: {ca} has no revocation list, so every certificate issued under that CA is \
         refused"
    ))
}

fn subjects(loaded: &[Expiry], kind: ExpiryKind) -> impl Iterator<Item = &str> {
    loaded
        .iter()
        .filter(move |item| item.what == kind)
        .map(|item| item.subject.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{Fail, Pass, Warn};

    const NOW: i64 = 1_800_000_000;

    #[test]
    fn a_root_and_an_issuing_ca_each_need_a_list() {
        let chain = [
            (ExpiryKind::Certificate, "node"),
            (ExpiryKind::Certificate, "issuing"),
            (ExpiryKind::Ca, "root"),
        ];
        for (lists, expected) in [
            (&["issuing"][..], &[Fail][..]),
            (&["root"], &[Warn]),
            (&["root", "issuing"], &[]),
        ] {
            let loaded = chain
                .into_iter()
                .chain(lists.iter().map(|issuer| (ExpiryKind::Crl, *issuer)));
            let loaded: Vec<_> = loaded
                .map(|(what, subject)| Expiry {
                    what,
                    subject: subject.into(),
                    unix: NOW,
                })
                .collect();

            let statuses: Vec<_> = check_crls("api", &loaded, true)
                .iter()
                .map(|verdict| verdict.status)
                .collect();
            assert_eq!(statuses, expected, "{lists:?}");
        }
    }

    #[test]
    fn ends_that_are_near() {
        for (what, days, status) in [
            (ExpiryKind::Certificate, -1, Fail),
            (ExpiryKind::Certificate, 6, Fail),
            (ExpiryKind::Certificate, 8, Warn),
            (ExpiryKind::Certificate, 29, Warn),
            (ExpiryKind::Certificate, 30, Pass),
            (ExpiryKind::Ca, 20, Warn),
            (ExpiryKind::Crl, -2, Fail),
            (ExpiryKind::Crl, 0, Fail),
            (ExpiryKind::Crl, 2, Pass),
        ] {
            let expiry = Expiry {
                what,
                subject: "CN=x".into(),
                unix: NOW + days * DAY,
            };
            assert_eq!(
                check_expiry("api", &expiry, NOW).status,
                status,
                "{what:?} {days}"
            );
        }

        for (seconds, status) in [(DAY / 2, Pass), (60, Warn)] {
            let daily = Expiry {
                what: ExpiryKind::Crl,
                subject: "CN=x".into(),
                unix: NOW + seconds,
            };
            assert_eq!(check_expiry("api", &daily, NOW).status, status, "{seconds}");
        }
    }

    #[test]
    fn lifetimes() {
        for (days, is_ca, status) in [
            (90, false, Pass),
            (398, false, Pass),
            (399, false, Warn),
            (3650, true, Pass),
            (10_950, true, Warn),
        ] {
            let certificate = CertificateInfo {
                not_before: NOW,
                not_after: NOW + days * DAY,
                ..Default::default()
            };
            assert_eq!(
                check_validity_period("api", &certificate, is_ca).status,
                status,
                "{days} {is_ca}"
            );
        }
    }
}
