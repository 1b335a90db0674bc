//! A validator client's sidecar: the machine on which it runs, and its files in the client's folder.

use crate::batch::Batch;
use crate::host::Host;
use crate::plan::{Plan, parse_principal_name};
use crate::warning::{Warn, Warning};
use crate::{shared, texts};
use consigner_base::error::Error;
use consigner_client::job::{JobResult, usage};
use consigner_net::IpAllowlist;

/// The file in a client's folder that opens its sidecar's metrics to Prometheus.
pub const METRICS_FILE: &str = "metrics.yaml";

/// The port of a sidecar's metrics. It is two above the sidecar's own port, as on a node.
const METRICS_PORT: u16 = 9902;

/// A client as the operator names it: `NAME`, or `NAME=HOST`.
#[derive(Debug, Clone)]
pub struct Client {
    pub name: String,
    pub host: Option<Host>,
}

impl Client {
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, host) = text.split_once('=').unwrap_or((text, ""));
        let host = (!host.trim().is_empty())
            .then(|| Host::parse(host))
            .transpose()?;
        if host
            .as_ref()
            .is_some_and(|host| host.port.is_some() || host.listen.is_some())
        {
            return Err(
                "give only the name or address by which SSH reaches the client's machine; a \
                 port belongs in ~/.ssh/config"
                    .to_owned(),
            );
        }
        Ok(Self {
            name: parse_principal_name(name)?,
            host,
        })
    }

    /// Like [`Self::parse`], but requires the `=`, so that a bare name does not remove a client's host by accident.
    pub fn parse_change(text: &str) -> Result<Self, String> {
        if !text.contains('=') {
            return Err("write NAME=HOST, or NAME= to forget the client's machine".to_owned());
        }
        Self::parse(text)
    }
}

/// Records the host of each of these clients in the plan, or removes it if the client has none.
pub fn set_hosts(plan: &mut Plan, clients: &[Client], warn: Warn<'_>) -> JobResult<()> {
    for Client { name, host } in clients {
        if !plan.active_clients().any(|known| known == name) {
            return Err(usage(format!(
                "there is no client {name}: add it with `consigner init client`"
            )));
        }
        plan.client_hosts.remove(name);
        if let Some(host) = host {
            warn_if_not_allowed(plan, host, warn)?;
            plan.client_hosts.insert(name.clone(), host.clone());
        }
    }

    for (index, (name, host)) in plan.sidecars().enumerate() {
        let mut earlier = plan.sidecars().take(index);
        if let Some((other, _)) = earlier.find(|(_, other)| other.shares_machine_with(host)) {
            return Err(usage(format!(
                "{other} and {name} are both on {}, but the package runs one sidecar on a machine. \
                 Leave out one host, and run that sidecar with `consigner connect --profile \
                 clients/NAME/profile.yaml --listen ADDRESS`",
                host.name
            )));
        }
    }
    Ok(())
}

/// Warns if the nodes' allowlist lacks a client's host. This is not an error, because the machine may call
/// the nodes from another address.
fn warn_if_not_allowed(plan: &Plan, host: &Host, warn: Warn<'_>) -> JobResult<()> {
    let Some(address) = host.address().filter(|address| !address.is_loopback()) else {
        return Ok(());
    };
    if !IpAllowlist::parse(&plan.allow)?.allows(address)
        && !shared::sets_any(plan, &["api.ip-allowlist"])?
    {
        warn(Warning::ClientNotAllowed {
            address,
            allowed: plan.allow.clone(),
        });
    }
    Ok(())
}

/// The path and text of the file that opens a client's sidecar's metrics to the same callers as the nodes'. Once
/// the file exists, it is emptied rather than dropped, so that the sidecar also learns when the metrics are closed.
pub fn metrics_file(
    plan: &Plan,
    client: &str,
    batch: &Batch,
) -> Result<Option<(String, String)>, Error> {
    const CALLERS: &str = "metrics.ip-allowlist";
    let file = format!("clients/{client}/{}", METRICS_FILE);
    let settings = shared::settings(plan)?;
    let callers = if settings.is_set(CALLERS) {
        settings.texts(CALLERS)
    } else {
        plan.metrics_from.clone()
    };
    if callers.is_empty() {
        return Ok(batch
            .path(&file)
            .exists()
            .then(|| (file, "metrics: {}\n".to_owned())));
    }

    let any = if texts::uses_ipv6(plan) {
        "[::]"
    } else {
        "0.0.0.0"
    };
    let hosts = match plan.client_hosts.get(client) {
        Some(host) => texts::yaml_list(&[host.name.as_str(), "localhost", "127.0.0.1"]),
        None => texts::yaml_list(&["*"]),
    };
    let text = format!(
        "# For the sidecar that has the profile beside this file. Plain HTTP.\n\
         metrics: {{listen: \"{any}:{METRICS_PORT}\", host-allowlist: {hosts}, ip-allowlist: {}}}\n",
        texts::yaml_list(&callers)
    );
    Ok(Some((file, text)))
}

pub fn add_installers(plan: &Plan, batch: &mut Batch) {
    for name in plan.active_clients() {
        batch.replace(
            &format!("clients/{name}/install.sh"),
            include_str!("templates/install-sidecar.sh"),
            texts::EXECUTABLE,
        );
    }
}
