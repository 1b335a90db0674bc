//! IP allowlists in CIDR form, checked before the first byte is read.
//!
//! The node's own list and the cluster's policy must both allow an address, so a node can only
//! narrow the policy.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use tokio::sync::watch;

use crate::error::Invalid;

/// Networks from which connections are accepted. `Default` is any.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IpAllowlist(Option<Vec<IpNet>>);

/// The layer-4 balancers in front of a listener, which name their client in a PROXY header (version
/// 2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Balancers(Vec<IpNet>);

/// A request extension: a balancer sent this request on its own behalf, from an address that the
/// lists do not allow. It may only check the node's health.
#[derive(Debug, Clone, Copy)]
pub struct HealthOnly;

impl IpAllowlist {
    /// Reads the entries of a configuration: addresses, networks, or `*` (`any`) alone. An empty
    /// list allows nothing.
    pub fn parse<S: AsRef<str>>(entries: &[S]) -> Result<Self, Invalid> {
        let mut networks = Vec::with_capacity(entries.len());
        for entry in entries.iter().map(|entry| entry.as_ref().trim()) {
            match entry {
                "*" | "any" if entries.len() > 1 => {
                    return Err(Invalid(format!(
                        "\"{entry}\" in an address list must be its only entry"
                    )));
                }
                "*" | "any" => return Ok(Self::default()),
                _ => networks.push(parse_network(entry)?),
            }
        }

        Ok(Self(Some(networks)))
    }

    /// Whether a connection from `addr` is accepted. An IPv4 client of an IPv6 socket counts as
    /// IPv4.
    pub fn allows(&self, addr: IpAddr) -> bool {
        self.0
            .as_ref()
            .is_none_or(|networks| contains(networks, addr))
    }
}

impl Balancers {
    /// Reads the entries of a configuration: addresses and networks.
    pub fn parse<S: AsRef<str>>(entries: &[S]) -> Result<Self, Invalid> {
        let wildcard_error = || {
            Invalid(
                "balancers must be listed one by one: otherwise any client could claim any address"
                    .into(),
            )
        };

        let networks = IpAllowlist::parse(entries)?.0.ok_or_else(wildcard_error)?;
        if networks.is_empty() {
            return Err(Invalid("the list of balancers is empty".into()));
        }
        if networks.iter().any(|network| network.prefix_len() == 0) {
            return Err(wildcard_error());
        }

        Ok(Self(networks))
    }

    /// Whether a balancer has this address.
    pub fn contains(&self, addr: IpAddr) -> bool {
        contains(&self.0, addr)
    }

    /// Returns a warning if `allowlist` probably conflicts with these balancers. The two
    /// setting names are used in the text.
    pub fn allowlist_warning(
        &self,
        allowlist: &IpAllowlist,
        list_setting: &str,
        balancers_setting: &str,
    ) -> Option<String> {
        let allowed = allowlist.0.as_ref()?;
        let covers = |networks: &[IpNet], candidate: &IpNet| {
            networks.iter().any(|network| network.contains(candidate))
        };

        if allowed.iter().all(|network| covers(&self.0, network)) {
            return Some(format!(
                "{list_setting} holds only balancers ({}). Clients that connect through a \
                 balancer in {balancers_setting} are checked by their own addresses, so they are \
                 rejected. Add the clients' addresses to the list",
                format_networks(allowed)
            ));
        }

        let missing: Vec<IpNet> = self
            .0
            .iter()
            .filter(|balancer| !covers(allowed, balancer))
            .copied()
            .collect();
        (!missing.is_empty()).then(|| {
            format!(
                "{list_setting} leaves out the balancer {} ({balancers_setting}). Its health \
                 checks are still answered, and clients behind it are accepted only if their own \
                 address is in {}. To silence this warning, add the balancer to the list",
                format_networks(&missing),
                format_networks(allowed)
            )
        })
    }
}

/// The addresses that a listener accepts: the node's own list and the cluster's policy, both of
/// which must agree.
#[derive(Debug)]
pub struct AddressRules {
    own: IpAllowlist,
    policy: watch::Sender<IpAllowlist>,
}

impl AddressRules {
    /// The node's own list; the policy allows any until it is set.
    pub fn new(own: IpAllowlist) -> Arc<Self> {
        Arc::new(Self {
            own,
            policy: watch::Sender::new(IpAllowlist::default()),
        })
    }

    /// Replaces the policy's list. Open connections from addresses that are no longer allowed are
    /// cut.
    pub fn set_policy(&self, policy: IpAllowlist) {
        self.policy.send_replace(policy);
    }

    /// Whether both the node's own list and the policy allow `addr`.
    pub fn allows(&self, addr: IpAddr) -> bool {
        self.own.allows(addr) && self.policy.borrow().allows(addr)
    }

    /// Returns once the address is not allowed.
    pub(super) async fn wait_until_denied(&self, addr: IpAddr) {
        // `self` holds the sender, so the channel cannot close.
        let mut changes = self.policy.subscribe();
        let _denied = changes
            .wait_for(|policy| !(self.own.allows(addr) && policy.allows(addr)))
            .await;
    }
}

fn contains(networks: &[IpNet], addr: IpAddr) -> bool {
    let addr = addr.to_canonical();
    networks.iter().any(|network| network.contains(&addr))
}

/// Formats networks as in a configuration: a single address has no prefix length.
fn format_networks(networks: &[IpNet]) -> String {
    let format_network = |network: &IpNet| {
        if network.prefix_len() == network.max_prefix_len() {
            network.addr().to_string()
        } else {
            network.to_string()
        }
    };
    networks
        .iter()
        .map(format_network)
        .collect::<Vec<_>>()
        .join(", ")
}

fn parse_network(entry: &str) -> Result<IpNet, Invalid> {
    let invalid = |reason: &str| Invalid(format!("\"{entry}\" is {reason}"));
    let parsed = if let Some((address, prefix)) = entry.split_once('/') {
        format!("{}/{prefix}", without_leading_zeros(address))
            .parse::<IpNet>()
            .ok()
    } else {
        entry.parse::<IpAddr>().ok().map(IpNet::from)
    };
    let network =
        parsed.ok_or_else(|| invalid("neither an IP address nor a network like 10.0.0.0/8"))?;

    if network.trunc() != network {
        let containing_network = network.trunc();
        return Err(invalid(&format!(
            "an address inside a network, not the network's own address: write \
             {containing_network} or the address alone"
        )));
    }

    if network.addr().to_canonical() != network.addr() {
        // Client addresses are converted to IPv4 before matching, so this entry would never match.
        return Err(invalid("an IPv4 address written as IPv6: write it as IPv4"));
    }

    Ok(network)
}

/// Released versions read `10.0.010.0/24` as decimal numbers, and ipnet has come to refuse it.
fn without_leading_zeros(address: &str) -> String {
    let octets = address.split('.').map(|octet| match octet.parse::<u8>() {
        Ok(number) if octet.starts_with('0') => number.to_string(),
        Ok(_) | Err(_) => octet.to_owned(),
    });
    octets.collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(entries: &[&str], addr: &str) -> bool {
        IpAllowlist::parse(entries)
            .unwrap()
            .allows(addr.parse().unwrap())
    }

    #[test]
    fn networks_and_addresses_of_both_families() {
        let list = ["10.0.0.0/8", "192.0.2.7", "2001:db8::/32", "::1"];
        for inside in [
            "10.255.0.1",
            "192.0.2.7",
            "2001:db8:1::2",
            "::1",
            "::ffff:10.1.2.3",
        ] {
            assert!(allows(&list, inside), "{inside}");
        }

        for outside in [
            "11.0.0.1",
            "192.0.2.8",
            "2001:db9::1",
            "::2",
            "::ffff:11.0.0.1",
            "127.0.0.1",
        ] {
            assert!(!allows(&list, outside), "{outside}");
        }

        assert!(!allows(&[], "127.0.0.1"), "an empty list allows nothing");
        assert!(
            allows(&["*"], "127.0.0.1")
                && allows(&["any"], "::1")
                && allows(&["0.0.0.0/0"], "8.8.8.8")
        );
        assert!(!allows(&["0.0.0.0/0"], "::1"), "all of IPv4 is not all");
    }

    #[test]
    fn leading_zeros_in_a_network_are_decimal() {
        assert!(allows(&["010.000.010.0/24"], "10.0.10.7"));
        assert!(!allows(&["10.0.010.0/24"], "10.0.8.7"));
    }

    #[test]
    fn entries_that_mean_something_else_than_they_say_are_refused() {
        let error = |entry: &str| IpAllowlist::parse(&["127.0.0.1", entry]).unwrap_err().0;
        assert!(error("*").contains("must be its only entry"));
        for entry in [
            "",
            "localhost",
            "10.0.0.0/33",
            "10.0.0",
            "10.0.0.1:80",
            "[::1]",
            "/8",
            "010.0.0.1",
        ] {
            assert!(error(entry).starts_with(&format!("\"{entry}\" is neither an IP address")));
        }
        assert!(error("10.0.0.1/8").contains("write 10.0.0.0/8 or the address alone"));
        assert!(error("::ffff:10.0.0.1").contains("write it as IPv4"));
    }

    #[test]
    fn balancers_are_named() {
        assert!(
            Balancers::parse(&["10.0.0.5"])
                .unwrap()
                .contains("10.0.0.5".parse().unwrap())
        );
        for entries in [&["*"], &["0.0.0.0/0"], &["::/0"]] {
            assert!(
                Balancers::parse(entries)
                    .unwrap_err()
                    .0
                    .contains("listed one by one")
            );
        }
        assert!(
            Balancers::parse::<&str>(&[])
                .unwrap_err()
                .0
                .contains("is empty")
        );
    }

    #[test]
    fn balancers_are_compared_with_a_list() {
        let balancers = Balancers::parse(&["10.0.0.5", "10.1.0.0/24"]).unwrap();
        let allowlist_warning = |entries: &[&str]| {
            balancers.allowlist_warning(&IpAllowlist::parse(entries).unwrap(), "list", "balancers")
        };
        assert_eq!(
            (
                allowlist_warning(&["*"]),
                allowlist_warning(&["10.0.0.0/8"])
            ),
            (None, None)
        );

        for (entries, expected) in [
            (
                &["10.0.0.0/16"][..],
                "leaves out the balancer 10.1.0.0/24 (balancers)",
            ),
            (
                &["192.0.2.0/24"],
                "leaves out the balancer 10.0.0.5, 10.1.0.0/24 (balancers)",
            ),
            (
                &["10.0.0.5", "10.1.0.7"],
                "holds only balancers (10.0.0.5, 10.1.0.7)",
            ),
        ] {
            let allowlist_warning = allowlist_warning(entries).unwrap();
            assert!(allowlist_warning.contains(expected), "{allowlist_warning}");
        }
    }

    #[test]
    fn own_list_and_policy_must_agree() {
        let rules = AddressRules::new(IpAllowlist::parse(&["10.0.0.0/8"]).unwrap());
        let inside = "10.1.0.1".parse().unwrap();
        let outside = "127.0.0.1".parse().unwrap();
        assert_eq!((rules.allows(inside), rules.allows(outside)), (true, false));

        rules.set_policy(IpAllowlist::parse(&["127.0.0.1", "10.2.0.0/16"]).unwrap());
        assert_eq!(
            (rules.allows(inside), rules.allows(outside)),
            (false, false)
        );
    }
}
