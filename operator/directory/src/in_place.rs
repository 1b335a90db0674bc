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
    /// Parses `HOST[:PORT][=IP]`. An address is usually the machine's, which a container cannot
    /// bind, so the node listens on all of its own.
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

/// Lets node 1 run in its folder, and moves it to `host` if there is one. Returns the name that its
/// certificates need; it does not renew them.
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
    // The stand-in's own variables decide on doppelganger protection, at every start.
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
