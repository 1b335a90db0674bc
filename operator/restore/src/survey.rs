//! Gathers the facts for a restore.
//!
//! The directory may not know every old node. So the survey also visits the hosts of all members that the
//! sources name, until it learns of no further one.

use crate::facts::{Facts, Host, Progress};
use crate::job::Job;
use crate::site::Site;
use consigner_base::error::{Context as _, Result};
use consigner_base::host;
use consigner_client::cross_check::View;
use consigner_client::{CheckedClient, admin};
use consigner_directory::restore_record::STARTED;
use consigner_hosts::Tools;
use consigner_rules::primitives::ClusterId;
use consigner_safety::threshold::view::KeyView;
use std::collections::BTreeSet;

pub(crate) async fn survey(site: &mut impl Site, tools: &Tools, job: &Job) -> Result<Facts> {
    let mut facts = Facts {
        has_started: job.goal.dir.join(STARTED).try_exists()?,
        sidecars: site.sidecars().await,
        ..Facts::default()
    };

    let new_hosts = job
        .goal
        .nodes
        .iter()
        .map(|node| job.goal.host_of(node.id).to_owned());
    let mut due: Vec<_> = new_hosts.chain(job.former_hosts.clone()).collect();
    let mut asked = BTreeSet::new();
    while !due.is_empty() {
        // The hosts are asked one at a time, because `ssh` may ask the operator about a host key.
        for name in due {
            if !asked.insert(name.clone()) {
                continue;
            }
            match examine(site, job, &name).await.transpose() {
                Some(host) => {
                    if host.is_err() && site.has_answered(&name) {
                        facts.answering_but_unread.insert(name.clone());
                    }
                    facts.hosts.insert(name, host);
                }
                None => drop(facts.aliases.insert(name)),
            }
            site.check_locks()?;
        }
        due = facts
            .missing_members(job)
            .iter()
            .map(|member| site.host_of(member))
            .collect();
        due.retain(|name| !asked.contains(name));
    }

    for member in facts.missing_members(job) {
        let name = site.host_of(&member);
        // `init` puts the API on the port before that of the peers.
        if let Some((address, port)) =
            host::split(&member.peer_addr).filter(|_| job.switched_off.contains(&name))
        {
            let url = format!(
                "https://{}:{}",
                host::bracketed(address),
                port.saturating_sub(1)
            );
            let cluster = cluster_at(&tools.client.only(&url)).await;
            facts
                .answering
                .extend(cluster.map(|cluster| (name, cluster)));
        }
    }
    facts.progress = progress(tools, job).await.ok();
    if facts.progress.is_some() {
        let view = View::fetch(&tools.client.only(&job.first().url), &[]).await;
        facts.keys = view.ok().map(|view| view.select(KeyView::may_sign_here));
    }
    Ok(facts)
}

/// Asks the new cluster how far it has come. Fails unless its first node answers, and knows a leader.
pub(crate) async fn progress(tools: &Tools, job: &Job) -> Result<Progress> {
    let client = tools.client.only(&job.first().url);
    let first =
        client.unchecked("it is alone at first, and the other nodes confirm each later step");
    let status = admin::status(&first).await?;
    let cluster = cluster_at(&client).await;
    cluster
        .filter(|cluster| *cluster == job.cluster)
        .context("another cluster answers")?;

    let mut reports = status.reports();
    let leader = reports
        .find(|node| node.leader == Some(node.id) && node.description.is_in_contact != Some(false));
    let leader = leader.context("it has no leader")?;
    let mut met = status
        .reports()
        .flat_map(|node| &node.description.other_signers);
    Ok(Progress {
        meets_others: met.any(|signer| signer.is_running),
        voters: leader.voters.clone(),
        learners: leader.learners.clone(),
        is_resumed: leader
            .description
            .time
            .as_ref()
            .is_some_and(|time| !time.awaits_resume),
    })
}

/// The id of the cluster at the client's endpoint. It is `None` if nothing answers, or the name cannot be resolved.
async fn cluster_at(client: &CheckedClient) -> Option<ClusterId> {
    let node = client.unchecked("a node names only its own cluster");
    admin::endpoints(&node).await.pop()?.cluster?.parse().ok()
}

async fn examine(site: &mut impl Site, job: &Job, name: &str) -> Result<Option<Host>> {
    let Some(mut host) = site.look_at(name).await? else {
        return Ok(None);
    };

    let wanted = if job.goes_back {
        job.attempts().into_iter().chain(job.lost()).collect()
    } else if job.reads_disk_of(name) {
        // A host that was off during an earlier restore still has that cluster's node.
        let attempts = job.attempts();
        let moved = host.set_aside.iter().filter(|folder| {
            folder
                .successor
                .is_some_and(|cluster| attempts.contains(&cluster))
        });
        let returned = moved
            .chain([&host.installed])
            .filter_map(|folder| Some(folder.disk.as_ref()?.owner.cluster));
        let returned = returned.filter(|cluster| job.replaced().contains(cluster));
        job.unstopped().into_iter().chain(returned).collect()
    } else {
        BTreeSet::new()
    };
    let folders = [&mut host.installed].into_iter().chain(&mut host.set_aside);
    for disk in folders.flat_map(|folder| &mut folder.disk) {
        if wanted.contains(&disk.owner.cluster) {
            let mut content = site.read(name, disk).await;
            if let Ok(source) = &mut content {
                source.name = format!("the disk of node {} on {name}", disk.owner.id);
            }
            disk.content = Some(content);
        }
    }
    Ok(Some(host))
}
