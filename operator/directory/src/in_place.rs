//! Prepares the directory for a first node that runs in its folder, as the stand-in for Web3Signer
//! does.

use crate::batch::Batch;
use crate::host::Host;
use crate::plan::Plan;
use crate::warning::Warn;
use crate::{derive, migrate, shared};
use consigner_client::job::{JobResult, usage};
use consigner_net::IpAllowlist;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// Where other nodes reach a node in a container.
#[derive(Debug, Clone)]
pub struct ContainerHost(Host);

impl ContainerHost {
    /// Parses `HOST[:PORT][=IP]`. If `HOST` is an IP address, it usually belongs to the machine, and a
    /// container cannot bind it. So without `=IP`, the node listens on all of the container's addresses.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut host = Host::parse_node(text)?;
        if host.listen.is_none() && !host.is_loopback() {
            host.listen = host.address().map(|address| match address {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            });
        }
        Ok(Self(host))
    }
}

/// Changes the plan so that node 1 runs in its folder, and moves the node to `host` if one is given.
/// Returns the host name that the node's certificates need; the caller must renew them.
pub fn place_first_node(
    dir: &Path,
    host: Option<&ContainerHost>,
    warn: Warn<'_>,
) -> JobResult<String> {
    let (old_plan, _lock) = Plan::open(dir)?;
    let mut plan = old_plan.clone();
    let Some(node) = plan.nodes.iter_mut().find(|node| node.id == 1) else {
        return Err(usage(format!(
            "node 1 was removed from {}, and must not start again: give the validator client a \
             sidecar for the other nodes (`consigner connect`)",
            dir.display()
        )));
    };

    let mut host = host.map_or(&node.host, |host| &host.0).clone();
    host.port = host.port.or(node.host.port);
    if node.runs_in_folder && node.host == host {
        return Ok(host.name);
    }
    // Drop the opt-out when the node first moves into its folder. From then on, the stand-in's environment
    // decides on doppelganger protection at every start.
    plan.has_opted_out &= node.runs_in_folder;
    node.runs_in_folder = true;
    node.host = host.clone();

    let allowlist = IpAllowlist::parse(&plan.allow)?;
    let unlisted = host.address().filter(|address| !allowlist.allows(*address));
    plan.allow
        .extend(unlisted.map(|address| address.to_string()));
    plan.check().map_err(usage)?;
    shared::read_settings(&mut plan, dir)?;

    if !old_plan.is_trial() {
        migrate::remove_scripts(dir)?;
    }

    let mut batch = Batch::new(dir);
    derive::add_shared_files(&plan, dir, &mut batch)?;
    derive::regenerate_files(Some(&old_plan), &plan, &mut batch, warn)?;
    batch.write()?;
    Ok(host.name)
}
