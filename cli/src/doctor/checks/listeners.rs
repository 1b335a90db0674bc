//! Listeners: addresses, host allowlists, client certificates, TLS versions.

use crate::doctor::report::CheckResult;
use crate::doctor::setup::NodeSetup;
use consigner_net::IpAllowlist;
use consigner_net::tls::{CipherSuites, ClientAuth, TlsVersion};
use consigner_node::config::{Config, Listener, ListenerName};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Whether the list covers all of IPv4 or all of IPv6, as `*` and `/0` do. This is approximated by
/// testing the lowest and the highest address.
pub fn allows_anybody(list: &IpAllowlist) -> bool {
    let ipv4 = [Ipv4Addr::UNSPECIFIED, Ipv4Addr::BROADCAST].map(IpAddr::from);
    let ipv6 = [0, u128::MAX].map(Ipv6Addr::from_bits).map(IpAddr::from);
    [ipv4, ipv6]
        .iter()
        .any(|ends| ends.iter().all(|end| list.allows(*end)))
}

/// Where the node listens, and who may connect.
pub fn check_bind_addresses(node: &NodeSetup) -> CheckResult {
    let check_listener = |section: ListenerName, listen: SocketAddr, allowlist: &IpAllowlist| {
        let fix = format!(
            "set {section}.listen to an internal address, and {section}.ip-allowlist to the \
             networks that need access"
        );
        let list = node
            .settings
            .texts(&format!("{section}.ip-allowlist"))
            .join(", ");
        match (listen.ip().is_unspecified(), allows_anybody(allowlist)) {
            _ if listen.ip().is_loopback() => {
                CheckResult::pass(format!("{section} listens on this machine only"))
            }
            (true, true) => CheckResult::fail(
                format!(
                    "{section} listens on every address ({listen}) and accepts connections from \
                     anywhere"
                ),
                fix,
            ),
            (true, false) => CheckResult::warn(
                format!(
                    "{section} listens on every address ({listen}); only its allowlist restricts \
                     access: {list}"
                ),
                format!("set {section}.listen to an internal address"),
            ),
            (false, true) => CheckResult::warn(
                format!("{section} on {listen} accepts connections from anywhere"),
                fix,
            ),
            (false, false) => CheckResult::pass(format!("{section} on {listen}, from {list}")),
        }
    };

    let listeners =
        node.config.listeners().into_iter().map(|listener| {
            check_listener(listener.section, listener.listen, &listener.ip_allowlist)
        });
    let metrics = node.config.metrics.iter().map(|metrics| {
        check_listener(ListenerName::Metrics, metrics.listen, &metrics.ip_allowlist)
    });

    CheckResult::combine(listeners.chain(metrics))
}

/// Which Host headers are served.
pub fn check_host_allowlists(node: &NodeSetup) -> CheckResult {
    let listeners = node
        .config
        .client_listeners()
        .into_iter()
        .map(|listener| (listener.section, &listener.host_allowlist));
    let metrics = node
        .config
        .metrics
        .iter()
        .map(|metrics| (ListenerName::Metrics, &metrics.host_allowlist));

    CheckResult::combine(listeners.chain(metrics).map(|(section, allowlist)| {
        let key = format!("{section}.host-allowlist");
        // Only a wildcard matches a host name with a space.
        if allowlist.allows("any host") {
            let reason = format!(
                "{section} accepts any Host header: a web page in an operator's browser can \
                     reach it by DNS rebinding"
            );
            return CheckResult::fail(
                reason,
                format!(
                    "set {key} to the host names and addresses that clients use to reach this \
                 listener"
                ),
            );
        }
        CheckResult::pass(format!(
            "{section} serves {}",
            node.settings.texts(&key).join(", ")
        ))
    }))
}

/// Whether callers need a certificate.
pub fn check_mutual_tls(config: &Config) -> CheckResult {
    let listeners = config.listeners().into_iter().map(|Listener { section, tls, .. }| match tls.client_auth {
        ClientAuth::Required => CheckResult::pass(format!("{section} asks every caller for a certificate")),
        ClientAuth::Optional if *section == ListenerName::Token => CheckResult::warn(
            format!("{section} accepts callers without a client certificate, so anyone with a copy \
                 of a token can sign"),
            "run `consigner connect` beside the client to add a certificate, then remove token-door.listen",
        ),
        ClientAuth::Optional => CheckResult::warn(
            format!("{section} accepts callers who have a token and no certificate"),
            format!("{section}.tls.client-certificate: required"),
        ),
    });

    let metrics = config.metrics.iter().map(|metrics| {
        if metrics.listen.ip().is_loopback() {
            return CheckResult::pass("metrics is plain HTTP on this machine; it shows no secret");
        }
        CheckResult::warn(
            format!(
                "metrics is plain HTTP on {}: names of keys and clients are readable in transit",
                metrics.listen
            ),
            "bind metrics.listen to loopback behind a TLS proxy, or to an internal network only",
        )
    });

    CheckResult::combine(listeners.chain(metrics))
}

/// The oldest TLS version of each listener, and its cipher suites.
pub fn check_tls_versions(config: &Config) -> CheckResult {
    CheckResult::combine(
        config
            .listeners()
            .into_iter()
            .map(|Listener { section, tls, .. }| {
                let is_default = tls.suites == CipherSuites::default();
                let suites = if is_default {
                    "all safe suites".to_owned()
                } else {
                    tls.suites.names().join(", ")
                };
                match tls.versions.min {
                    TlsVersion::Tls12 if *section == ListenerName::Peer => CheckResult::warn(
                        "peer accepts TLS 1.2, although every node speaks 1.3",
                        "peer.tls.min-version: \"1.3\"",
                    ),
                    TlsVersion::Tls12 => CheckResult::pass(format!(
                        "{section}: TLS 1.2 (Teku and Nimbus need it) and 1.3, {suites}"
                    )),
                    TlsVersion::Tls13 => {
                        CheckResult::pass(format!("{section}: TLS 1.3 only, {suites}"))
                    }
                }
            }),
    )
}
