//! Tries the servers of a URL, and the addresses of each, in turn and within one deadline.
//!
//! The driver would do so itself, but it limits only the TCP connect: a frozen server accepts that, and then uses up
//! the time of all the others.

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::{ConnectFault, Session};

const DEFAULT_PORT: u16 = 5432;

/// The first session that `open` gets, or the most informative fault. Each server gets an equal part of the time that
/// is left, and no address more than the URL's `connect_timeout`.
pub(super) async fn first_that_answers<F: Future<Output = Result<Session, ConnectFault>>>(
    config: &Config,
    deadline: Duration,
    open: impl Fn(Config) -> F,
) -> Result<Session, ConnectFault> {
    let end = Instant::now() + deadline;
    let limit = config.get_connect_timeout().map_or(deadline, |limit| deadline.min(*limit));
    let hosts = config.get_hosts();
    let ports = config.get_ports();
    let mut faults = Vec::new();
    for (place, host) in hosts.iter().enumerate() {
        let host_end = Instant::now() + part(end, hosts.len() - place);
        let port = ports.get(place).or(ports.first()).copied().unwrap_or(DEFAULT_PORT);
        let given = config.get_hostaddrs().get(place).copied();
        let Ok(addresses) = timeout_at(host_end, addresses(host, port, given)).await else {
            faults.push(ConnectFault::Silent(deadline));
            continue;
        };
        for (tried, address) in addresses.iter().enumerate() {
            let time = part(host_end, addresses.len() - tried).min(limit);
            match timeout(time, open(narrowed(config, host, port, *address))).await {
                Ok(Ok(session)) => return Ok(session),
                Ok(Err(fault)) => faults.push(fault),
                Err(_) => faults.push(ConnectFault::Silent(limit)),
            }
        }
    }
    Err(faults.into_iter().max_by_key(weight).unwrap_or(ConnectFault::Silent(deadline)))
}

/// One of `parts` equal parts of the time until `end`.
fn part(end: Instant, parts: usize) -> Duration {
    end.saturating_duration_since(Instant::now()) / u32::try_from(parts).unwrap_or(u32::MAX).max(1)
}

/// `None` leaves it to the driver: a local socket, or a name that does not resolve, which the driver then reports.
async fn addresses(host: &Host, port: u16, given: Option<IpAddr>) -> Vec<Option<IpAddr>> {
    match (host, given) {
        (Host::Tcp(name), None) => match lookup_host((name.as_str(), port)).await {
            Ok(found) => found.map(|address| Some(address.ip())).collect(),
            Err(_) => vec![None],
        },
        (Host::Tcp(_) | Host::Unix(_), _) => vec![given],
    }
}

/// The URL's settings for one address. Built from scratch, because the driver cannot remove hosts from a configuration.
fn narrowed(all: &Config, host: &Host, port: u16, address: Option<IpAddr>) -> Config {
    let mut one = Config::new();
    match host {
        Host::Tcp(name) => one.host(name),
        Host::Unix(path) => one.host_path(path),
    };
    one.port(port).user(all.get_user().unwrap_or_default()).dbname(all.get_dbname().unwrap_or_default());
    one.target_session_attrs(all.get_target_session_attrs()).ssl_negotiation(all.get_ssl_negotiation());
    one.keepalives(all.get_keepalives());
    if let Some(address) = address {
        one.hostaddr(address);
    }
    if let Some(options) = all.get_options() {
        one.options(options);
    }
    if let Some(limit) = all.get_tcp_user_timeout() {
        one.tcp_user_timeout(*limit);
    }
    one
}

/// How informative a fault is: a refusal beats a standby, which beats silence or absence.
fn weight(fault: &ConnectFault) -> u8 {
    match fault {
        ConnectFault::Connect(error) => {
            let io = error.source().and_then(|source| source.downcast_ref::<io::Error>());
            // TLS reports its refusals as invalid data.
            if io.is_some_and(|io| io.kind() != ErrorKind::InvalidData) { 0 } else { 3 }
        }
        ConnectFault::Silent(_) => 1,
        ConnectFault::ReadOnly(_) => 2,
        ConnectFault::Url(_) | ConnectFault::File { .. } | ConnectFault::Password(_) => 3,
    }
}
