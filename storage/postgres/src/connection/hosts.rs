//! Tries the servers of a URL in turn and within one deadline, and races the addresses of each.
//!
//! The driver can try several hosts itself, but its timeout covers only the TCP connect. A frozen
//! server still accepts the connection, and would then use up the time meant for the other servers.

use parking_lot::Mutex;
use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use consigner_base::dial;
use futures::TryFutureExt as _;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::{ConnectFault, Session};

const DEFAULT_PORT: u16 = 5432;

/// Returns the first session that `open` establishes, or else the most informative fault. Each
/// server gets an equal share of the remaining time, and no address gets more than the URL's
/// `connect_timeout`.
pub(super) async fn connect_to_first<F: Future<Output = Result<Session, ConnectFault>>>(
    config: &Config,
    deadline: Duration,
    open: impl Fn(Config) -> F,
) -> Result<Session, ConnectFault> {
    let address_timeout = config
        .get_connect_timeout()
        .map_or(deadline, |limit| deadline.min(*limit));
    let hosts = config.get_hosts();
    let ports = config.get_ports();
    let mut time_left = deadline;
    let mut faults = Vec::new();

    for (i, host) in hosts.iter().enumerate() {
        let port = ports
            .get(i)
            .or(ports.first())
            .copied()
            .unwrap_or(DEFAULT_PORT);
        let hostaddr = config.get_hostaddrs().get(i).copied();
        let host_port = match (host, hostaddr) {
            (Host::Tcp(name), None) if name.parse::<IpAddr>().is_err() => {
                Some(format!("{name}:{port}"))
            }
            (Host::Tcp(_) | Host::Unix(_), _) => None,
        };

        if let Some(host_port) = &host_port
            && let Err(error) = dial::prepare(host_port).await
        {
            faults.push(ConnectFault::Lookup(format!(
                "{host_port}: {error}; check the URL and the name servers"
            )));
            continue;
        }

        let started = Instant::now();
        let hosts_left = u32::try_from(hosts.len() - i).unwrap_or(u32::MAX);
        let host_deadline = started + time_left / hosts_left;
        let attempt = |address| {
            let result = timeout_at(
                host_deadline.min(Instant::now() + address_timeout),
                open(single_address_config(config, host, port, address)),
            );
            async move {
                result
                    .await
                    .unwrap_or(Err(ConnectFault::Silent(address_timeout)))
            }
        };

        let result = match host_port {
            Some(host_port) => race(&host_port, |address| attempt(Some(address))).await,
            None => attempt(hostaddr).await.map_err(|fault| vec![fault]),
        };

        match result {
            Ok(session) => return Ok(session),
            Err(host_faults) => faults.extend(host_faults),
        }
        time_left = time_left.saturating_sub(started.elapsed());
    }

    let most_informative = faults.into_iter().max_by_key(informativeness);
    Err(most_informative.unwrap_or(ConnectFault::Silent(deadline)))
}

/// The first session that an address of `HOST:PORT` gives, or the faults of all.
async fn race<F: Future<Output = Result<Session, ConnectFault>>>(
    host_port: &str,
    open: impl Fn(IpAddr) -> F,
) -> Result<Session, Vec<ConnectFault>> {
    let faults = Mutex::new(Vec::new());
    let record_fault = |fault| {
        faults.lock().push(fault);
        io::Error::from(ErrorKind::Other)
    };

    let result = dial::connect_with(host_port, |address| {
        open(address.ip()).map_err(&record_fault)
    })
    .await;
    result.map_err(|_| faults.into_inner())
}

/// The URL's settings for one address. Built from scratch, because the driver cannot remove hosts
/// from a configuration.
fn single_address_config(
    config: &Config,
    host: &Host,
    port: u16,
    address: Option<IpAddr>,
) -> Config {
    let mut single = Config::new();
    match host {
        Host::Tcp(name) => single.host(name),
        Host::Unix(path) => single.host_path(path),
    };
    single
        .port(port)
        .user(config.get_user().unwrap_or_default())
        .dbname(config.get_dbname().unwrap_or_default());
    single.target_session_attrs(config.get_target_session_attrs());
    single.keepalives(config.get_keepalives());
    single.channel_binding(config.get_channel_binding());

    if let Some(address) = address {
        single.hostaddr(address);
    }
    if let Some(options) = config.get_options() {
        single.options(options);
    }
    if let Some(limit) = config.get_tcp_user_timeout() {
        single.tcp_user_timeout(*limit);
    }

    single
}

/// How informative a fault is: a refusal beats a standby, which beats silence or absence.
fn informativeness(fault: &ConnectFault) -> u8 {
    match fault {
        ConnectFault::Connect(error) => {
            let io = error
                .source()
                .and_then(|source| source.downcast_ref::<io::Error>());
            // TLS reports its refusals as invalid data.
            if io.is_some_and(|io| io.kind() != ErrorKind::InvalidData) {
                0
            } else {
                3
            }
        }
        ConnectFault::Lookup(_) => 0,
        ConnectFault::Silent(_) => 1,
        ConnectFault::ReadOnly(_) => 2,
        ConnectFault::Url(_) | ConnectFault::File { .. } | ConnectFault::Password(_) => 3,
    }
}
