//! Warns of address and host lists that would shut out the callers they are meant for.

use crate::config::{Config, Findings, Listener};
use consigner_net::HostAllowlist;

pub(super) fn check(config: &Config, findings: &mut Findings<'_>) {
    for Listener { section, balancers, ip_allowlist: list, .. } in config.client_listeners() {
        let doubt = balancers.as_ref().and_then(|known| known.doubt(list, "the list", &format!("{section}.balancers")));
        if let Some(doubt) = doubt {
            findings.warn(&format!("{section}.ip-allowlist"), doubt);
        }
    }
    let api = &config.api.listener;
    let advertised = config.api.advertise_url.as_deref().and_then(|url| url.strip_prefix("https://"));
    let is_default =
        HostAllowlist::parse(&["localhost", "127.0.0.1"]).is_ok_and(|default| default == api.host_allowlist);
    if let Some(host) = advertised.filter(|host| !api.host_allowlist.allows(host)) {
        let what =
            format!("does not hold the host of api.advertise-url ({host}), so clients that call it get 403: add it");
        findings.warn("api.host-allowlist", what);
    } else if is_default && !api.listen.ip().is_loopback() {
        let what = format!(
            "holds only localhost and 127.0.0.1, but the API listens on {}: callers from other machines get 403 until \
             the names that they use are added",
            api.listen
        );
        findings.warn("api.host-allowlist", what);
    }
}
