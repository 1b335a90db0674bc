//! The text files generated from a plan: each node's configuration, the balancer's file, profiles
//! and the first policy.

use crate::plan::{Node, Plan, SEALING_KEY, Sealer, VAULT_CA, VAULT_TOKEN};
use crate::principal::{API_CRL, PEER_CRL, api_name};
use consigner_api::ClientPolicy;
use consigner_base::durable::Mode;
use consigner_base::error::Result;
use consigner_base::output::shell_word;
use consigner_rules::Policy;
use consigner_rules::primitives::Address;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

pub const POLICY_FILE: &str = "admin/policy.yaml";
pub const HAPROXY_FILE: &str = "haproxy/haproxy.cfg";

/// The example configuration from which the balancer's file is made, so that its timeouts and checks are
/// defined in one place.
const HAPROXY_EXAMPLE: &str = include_str!("../../../deploy/haproxy/haproxy.cfg");

pub const EXECUTABLE: Mode = Mode::Exact(0o755);

/// Where the example expects the balancer's certificates.
pub const HAPROXY_CERTIFICATES: &str = "/etc/haproxy/consigner";

/// The option that limits how long a node may leave data unacknowledged. It is repeated on each `server`
/// line, because HAProxy 2.6 ignores it in `default-server`.
const HAPROXY_ACK_TIMEOUT: &str = "tcp-ut 2s";

/// Appended after the `server` lines if any node is addressed by a DNS name. 24 days is about the longest
/// time that HAProxy accepts.
const HAPROXY_RESOLVERS: &str = "    # HAProxy's resolver follows DNS, but reads neither /etc/hosts nor search domains.
    # The backups cover such names, and an outage of DNS, with the addresses that they had at the start.
    option allbackups

resolvers dns
    parse-resolv-conf
    # While DNS fails, keep each node's last address. The default forgets it after 30 s.
    hold timeout 24d
    hold refused 24d
    hold nx 24d
    hold other 24d";

pub fn config_file(node: &Node) -> String {
    format!("{}/consigner.yaml", node.name())
}

/// A node's configuration without the shared settings.
pub fn base_node_config(plan: &Plan, node: &Node) -> String {
    let Node { id, host, .. } = node;
    let name = node.name();

    let data_dir = if node.runs_in_folder {
        "data  # nodes on one machine; under systemd it must be /var/lib/consigner"
    } else {
        "/var/lib/consigner  # on a local disk; never copy or restore it"
    };

    let (clients, admins) = if plan.has_policy {
        (
            format!(
                "{}  # the cluster's policy says who may sign",
                yaml_list(&[ClientPolicy::BY_POLICY])
            ),
            vec![plan.first_admin()],
        )
    } else {
        (
            format!(
                "{}  # the common names that may sign",
                yaml_list(&plan.active_clients().collect::<Vec<_>>())
            ),
            plan.active_admins().collect(),
        )
    };

    format!(
        "# Node {id} of a Consigner cluster. Relative paths start at this file. All settings: consigner run --help
node:
  id: {id}  # never used again, not even for a new disk of this machine
  name: {name}  # the common name of the peer certificate
  data-dir: {data_dir}
cluster: {{id: {cluster_id}{join}{opt_out}}}  # the same id on all nodes
network: {network}{root}{genesis}{beacon}
api:  # for validator clients and administrators
  listen: {api_listen}
  advertise-url: {url}
  host-allowlist: {hosts}  # the names by which they call
  ip-allowlist: {allow}{balancers}
  clients: {clients}
  admins: {admins}  # may do everything, until a policy is applied
  follower-requests: forward  # a redirect would bypass the balancer
  tls: {{cert: tls/{name}-api.pem, key: tls/{name}-api.key, {callers}}}
peer:  # for the other nodes
  listen: {peer_listen}
  advertise: {peer_addr}
  ip-allowlist: {allow}
  tls: {{cert: tls/{name}-peer.pem, key: tls/{name}-peer.key, ca: tls/nodes-ca.pem{peer_crl}}}
metrics: {metrics}
limits: {{identity: {{per-second: 5000, burst: 50000}}}}  # stops a client that runs wild
keys:
  sealer: {sealer}{keyholder}{threshold}
",
        cluster_id = quoted(&plan.cluster_id),
        join = if node.joins { ", join-token-file: join-token" } else { "" },
        opt_out = if plan.has_opted_out { ", doppelganger-protection: false" } else { "" },
        beacon = optional_line("beacon", beacon_yaml(plan)),
        network = plan.network,
        root = optional_line("genesis-validators-root", plan.genesis_validators_root.as_ref().map(quoted)),
        genesis = optional_line("genesis-time", plan.genesis_time.map(|time| time.to_string())),
        api_listen = quoted(listen_socket(plan, node, 0)),
        url = quoted(host.url()),
        hosts = yaml_list(&plan.api_hosts(node)),
        allow = yaml_list(&plan.allow),
        balancers = optional_line("  balancers", plan.proxy_from.map(|address| yaml_list(&[address]))),
        admins = yaml_list(&admins),
        peer_listen = quoted(listen_socket(plan, node, 1)),
        peer_addr = quoted(host.peer_addr()),
        metrics = metrics_yaml(plan, node, listen_socket(plan, node, 2)),
        callers = "client-ca: tls/clients-ca.pem, admin-ca: tls/admins-ca.pem".to_owned() + &crl_entry(plan, API_CRL),
        peer_crl = crl_entry(plan, PEER_CRL),
        sealer = sealer_yaml(plan),
        threshold = optional_line("  threshold", threshold_yaml(plan)),
        keyholder =
            optional_line("  keyholder", plan.has_keyholder.then(|| "{address: child}  # a sandboxed process".to_owned())),
    )
}

/// A YAML line `key: value` preceded by a newline, or nothing if there is no value.
fn optional_line(key: &str, value: Option<String>) -> String {
    value
        .map(|value| format!("\n{key}: {value}"))
        .unwrap_or_default()
}

/// The `crl` entry of a `tls` mapping, or nothing if the cluster has no revocation lists.
fn crl_entry(plan: &Plan, file: &str) -> String {
    if plan.has_revocation_lists {
        format!(", crl: [tls/{file}]")
    } else {
        String::new()
    }
}

/// The socket address of the listener whose port is `port_offset` above the node's API port.
fn listen_socket(plan: &Plan, node: &Node, port_offset: u16) -> SocketAddr {
    SocketAddr::new(
        listen_address(plan, node),
        node.host.port().saturating_add(port_offset),
    )
}

/// The address on which a node listens. A host name may resolve to any address of the machine, so the default is
/// all of them. Binding an IPv6 socket fails where IPv6 is disabled, so use it only if the plan mentions IPv6.
fn listen_address(plan: &Plan, node: &Node) -> IpAddr {
    let any = if uses_ipv6(plan) {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    node.host.listen_ip().unwrap_or(any)
}

pub fn uses_ipv6(plan: &Plan) -> bool {
    plan.allow.iter().any(|network| network.contains(':'))
}

fn metrics_yaml(plan: &Plan, node: &Node, listen: SocketAddr) -> String {
    let hosts = yaml_list(&[&node.host.name]);
    if !plan.metrics_from.is_empty() {
        let from = yaml_list(&plan.metrics_from);
        return format!(
            "{{listen: {}, host-allowlist: {hosts}, ip-allowlist: {from}}}  # plain HTTP",
            quoted(listen)
        );
    }

    let remark = "# plain HTTP, for Prometheus on this machine";
    if node.host.is_loopback() && listen.ip() != Ipv4Addr::LOCALHOST {
        return format!(
            "{{listen: {}, host-allowlist: {}}}  {remark}",
            quoted(listen),
            yaml_list(&[listen.ip()])
        );
    }

    format!("{{listen: \"127.0.0.1:{}\"}}  {remark}", listen.port())
}

fn beacon_yaml(plan: &Plan) -> Option<String> {
    let urls = yaml_list(&plan.beacon_urls);
    (!plan.beacon_urls.is_empty())
        .then(|| format!("{{url: {urls}}}  # asked whether a silent key signs elsewhere"))
}

fn threshold_yaml(plan: &Plan) -> Option<String> {
    let admins = yaml_list(&plan.threshold_admins());
    plan.has_threshold_keys
        .then(|| format!("{{admins: {admins}}}  # only they may give or take this host's shares"))
}

fn sealer_yaml(plan: &Plan) -> String {
    match &plan.sealer {
        Sealer::Local => match plan.master_keys.as_slice() {
            [] => format!(
                "{{local: {{key-file: {SEALING_KEY}}}}}  # systemd's credential of this name, else the file"
            ),
            [only] => format!("{{local: {{key-file: {only}}}}}"),
            [current, previous @ ..] => {
                format!(
                    "{{local: {{key-file: {current}, previous-key-files: {}}}}}",
                    yaml_list(previous)
                )
            }
        },
        Sealer::AwsKms { key_id, region } => {
            format!(
                "{{use: aws-kms, aws-kms: {{key-id: {}, region: {}}}}}",
                quoted(key_id),
                quoted(region)
            )
        }
        Sealer::VaultTransit {
            address,
            key,
            has_token,
            has_ca,
        } => {
            let mut settings = vec![
                format!("address: {}", quoted(address)),
                format!("key: {}", quoted(key)),
            ];
            settings.extend(has_token.then(|| format!("token-file: {VAULT_TOKEN}")));
            settings.extend(has_ca.then(|| format!("ca: {VAULT_CA}")));
            format!(
                "{{use: vault-transit, vault-transit: {{{}}}}}",
                settings.join(", ")
            )
        }
    }
}

pub fn profile_file(plan: &Plan, admin: &str) -> String {
    format!("{}/profile.yaml", plan.admin_folder(admin))
}

pub fn client_profile_file(client: &str) -> String {
    format!("clients/{client}/profile.yaml")
}

/// The profile of a client's sidecar. The installer identifies the client and the cluster by the first
/// line, so that line must not change.
pub fn client_profile(plan: &Plan, client: &str) -> String {
    format!(
        "# Client {client} of cluster {}\n# For `consigner connect --profile`.\n{}",
        plan.cluster_id,
        endpoints_and_files(plan)
    )
}

fn endpoints_and_files(plan: &Plan) -> String {
    let endpoints: Vec<_> = plan.nodes.iter().map(|node| node.host.url()).collect();
    format!(
        "endpoint: {}\nca: ca.pem\ncert: cert.pem\nkey: key.pem\n",
        yaml_list(&endpoints)
    )
}

pub fn profile(plan: &Plan, admin: &str) -> String {
    let members = plan.nodes.iter().map(|node| {
        let member = format!(
            "{},{},{},{}",
            node.id,
            node.name(),
            node.host.peer_addr(),
            node.host.url()
        );
        format!("  - {}\n", quoted(member))
    });

    let has_policy = plan.has_policy && admin == plan.admin;
    let policy = if has_policy {
        "policy: policy.yaml  # for `consigner cluster init`\n"
    } else {
        ""
    };
    let min_version = if plan.has_threshold_keys {
        "min-version: 0.3.0  # older programs would send whole keys to a host\n"
    } else {
        ""
    };
    // Write `beacon-url` only if it is needed, because older programs refuse a profile with this key.
    let beacon_urls = if plan.beacon_urls.is_empty() {
        String::new()
    } else {
        format!("beacon-url: {}\n", yaml_list(&plan.beacon_urls))
    };

    format!(
        "# For --profile or CONSIGNER_PROFILE. Copied to ~/.config/consigner, this folder is the default.\n\
         {min_version}{}{beacon_urls}{policy}\
         members:  # for `consigner cluster init`\n{}",
        endpoints_and_files(plan),
        members.into_iter().collect::<String>()
    )
}

/// The initial policy. It lets validator clients sign their duties, and lets nobody sign
/// irreversible messages.
pub fn policy(plan: &Plan) -> Result<String> {
    let is_in_pool = |name: &String| {
        let mut pools = plan.pools.iter();
        pools.any(|pool| pool.client == *name || pool.tool.as_ref() == Some(name))
    };
    let clients = plan.active_clients().map(|name| (name, "validator"));
    let admins = plan
        .active_admins()
        .map(|name| (name, plan.role_of_admin(name)));
    let callers = clients.chain(admins).filter(|(name, _)| !is_in_pool(name));

    let document = first_roles(&plan.fee_recipients);
    if plan.pools.is_empty() {
        let entries = callers.map(|(name, role)| {
            format!(
                "  - {{name: {0}, certificate: {{common-name: {0}}}, roles: [{role}]}}\n",
                quoted(name)
            )
        });
        return Ok(document + &entries.collect::<String>());
    }

    // The callers are not parsed, because a role may be one that the operator has added to the cluster's policy.
    let mut policy = Policy::parse(&format!("{document}  []\n"))?;
    for (name, role) in callers {
        policy.grant(name, role);
    }
    policy.confine_to_untagged();
    for pool in plan.active_pools() {
        pool.add_to(&mut policy)?;
    }
    let notice = document.lines().take_while(|line| line.starts_with('#'));
    Ok(notice.flat_map(|line| [line, "\n"]).collect::<String>() + &policy.to_yaml())
}

/// The beginning of every initial policy, up to the entries of its clients.
pub fn first_roles(fee_recipients: &BTreeSet<Address>) -> String {
    let mut roles = include_str!("templates/policy.yaml").to_owned();
    if !fee_recipients.is_empty() {
        let addresses: Vec<String> = fee_recipients
            .iter()
            .map(|address| format!("\"{address}\""))
            .collect();
        let pinned = format!("REGISTRATION], fee-recipients: [{}]", addresses.join(", "));
        roles = roles.replace("REGISTRATION]", &pinned);
    }

    roles
}

/// The example HAProxy configuration, adapted to this cluster's addresses.
pub fn haproxy_config(plan: &Plan, dir: &Path) -> String {
    let balancer = &plan.balancer;
    let bind = match balancer.listen_ip() {
        Some(address) => SocketAddr::new(address, balancer.port()).to_string(),
        None if uses_ipv6(plan) => format!("[::]:{} v4v6", balancer.port()),
        None => format!(":{}", balancer.port()),
    };

    let runs_in_folder = plan.nodes.iter().all(|node| node.runs_in_folder);
    let certificates = if runs_in_folder {
        let dir = dir
            .canonicalize()
            .or_else(|_| std::path::absolute(dir))
            .unwrap_or_else(|_| dir.to_owned());
        shell_word(&dir.join("haproxy/consigner").to_string_lossy())
    } else {
        HAPROXY_CERTIFICATES.to_owned()
    };

    let has_names = plan.nodes.iter().any(|node| node.host.address().is_none());
    let adapt_line = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // systemd starts HAProxy as root, so make it drop privileges.
        ["global"] if !runs_in_folder => {
            Some("global\n    user haproxy\n    group haproxy".to_owned())
        }
        ["bind", ..] => Some(format!("    bind {bind}")),
        ["source", ..] => plan
            .proxy_from
            .map(|address| format!("    source {}", SocketAddr::new(address, 0))),
        ["#", ..] if line.contains("api.balancers") => plan.proxy_from.map(|_| line.to_owned()),
        ["http-check", "send", ..] => Some(
            line.replace("/ready", &format!("/ready?cluster={}", plan.cluster_id))
                .replace("signer.example", &balancer.bracketed()),
        ),
        ["default-server", "send-proxy-v2", ..] if plan.proxy_from.is_none() => {
            Some(line.replace(" send-proxy-v2 check-send-proxy", ""))
        }
        ["server", ..] => None,
        _ => Some(line.replace(HAPROXY_CERTIFICATES, &certificates)),
    };

    let head = "# Layer-4 HAProxy for a Consigner cluster: routes to any ready node, and passes TLS through untouched.";
    let body = HAPROXY_EXAMPLE
        .lines()
        .skip_while(|line| line.starts_with('#'))
        .filter_map(adapt_line);
    let resolvers = has_names.then(|| HAPROXY_RESOLVERS.to_owned());

    let lines = [head.to_owned()]
        .into_iter()
        .chain(body)
        .chain(plan.nodes.iter().map(haproxy_server_lines))
        .chain(resolvers);
    lines.map(|line| line + "\n").collect()
}

fn haproxy_server_lines(node: &Node) -> String {
    let host = &node.host;
    match host.address() {
        // HAProxy cannot match an IP address in a certificate, so verify the common name instead.
        // It verifies the SNI if there is one, and from 3.3 on the check's `Host` is the default SNI.
        Some(address) => {
            format!(
                "    server {} {} {HAPROXY_ACK_TIMEOUT} verifyhost {name} check-sni {name}",
                node.name(),
                SocketAddr::new(address, host.port()),
                name = api_name(node)
            )
        }
        None => {
            let name = node.name();
            let target = format!(
                "{} {HAPROXY_ACK_TIMEOUT} verifyhost {host} check-sni {host}",
                host.authority(),
                host = host.name
            );

            // With `none`, a name that does not resolve does not keep the balancer from starting.
            format!(
                "    server {name} {target} init-addr none resolvers dns resolve-prefer ipv4 resolve-opts allow-dup-ip\n    \
                 server {name}-fixed {target} init-addr libc,none backup"
            )
        }
    }
}

/// Quotes a value for YAML by encoding it as JSON, since every JSON string is a valid YAML string.
fn quoted(value: impl ToString) -> String {
    serde_json::Value::from(value.to_string()).to_string()
}

pub fn yaml_list(items: &[impl ToString]) -> String {
    format!(
        "[{}]",
        items
            .iter()
            .map(|item| quoted(item.to_string()))
            .collect::<Vec<_>>()
            .join(", ")
    )
}
