//! Warns of address and host lists that would shut out the callers they are meant for.

use crate::config::{Config, Diagnostics, Listener};
use consigner_net::HostAllowlist;

pub(super) fn check(config: &Config, diagnostics: &mut Diagnostics<'_>) {
    for Listener {
        section,
        balancers,
        ip_allowlist: list,
        ..
    } in config.client_listeners()
    {
        let allowlist_warning = balancers.as_ref().and_then(|balancers| {
            balancers.allowlist_warning(list, "the list", &format!("{section}.balancers"))
        });
        if let Some(allowlist_warning) = allowlist_warning {
            diagnostics.warn(&format!("{section}.ip-allowlist"), allowlist_warning);
        }
    }

    let api = &config.api.listener;
    let advertised_host = config
        .api
        .advertise_url
        .as_deref()
        .and_then(|url| url.strip_prefix("https://"));
    let is_default = HostAllowlist::parse(&["localhost", "127.0.0.1"])
        .is_ok_and(|default| default == api.host_allowlist);

    if let Some(host) = advertised_host.filter(|host| !api.host_allowlist.allows(host)) {
        let warning = format!(
            "does not include the host of api.advertise-url ({host}), so clients that call that \
             URL get 403: add the host"
        );
        diagnostics.warn("api.host-allowlist", warning);
    } else if is_default && !api.listen.ip().is_loopback() {
        let warning = format!(
            "holds only localhost and 127.0.0.1, but the API listens on {}: callers from other machines get 403 until \
             the names that they use are added",
            api.listen
        );
        diagnostics.warn("api.host-allowlist", warning);
    }
}
