//! Refuses a directory that is outdated, or that belongs to other machines than these.

use super::{Planner, Verdict, refuse};
use crate::facts::Found;
use consigner_base::pem;
use consigner_directory::goal::{MASTER_KEY, Protection, Service, Target};
use consigner_net::tls::{CertificateInfo, last_issued};
use consigner_safety::hosts::{GivenRevision, Occupant, Outdated};
use std::path::Path;

impl Planner<'_> {
    pub(super) fn check_machines(&self) -> Verdict {
        let cluster = &self.facts.cluster;
        if cluster.is_divided || cluster.ids.iter().any(|id| *id != self.goal.cluster) {
            return refuse(format!(
                "Another cluster runs on these hosts: see `consigner cluster status --dir {}`. {}",
                self.dir,
                self.other_directory()
            ));
        }

        let reached = self.reached();
        if reached
            .iter()
            .all(|(it, ..)| matches!(it, Service::BackupTimer(_)))
        {
            let errors = self.facts.services.iter().filter_map(|(service, found)| {
                let host = &self.goal.targets[service].host;
                Some(format!("\n{host}: {}", found.as_ref().err()?))
            });
            return refuse(format!(
                "no machine can be used:{}",
                String::from_iter(errors)
            ));
        }

        for (service, target, found) in &reached {
            self.check_revision(service, target, found)?;
        }
        for (service, target, found) in reached {
            if let Service::Node(id) = service {
                self.check_node(*id, target, found)?;
            } else {
                self.check_client(service, target, found)?;
            }
            self.check_program(service, target, found)?;
        }
        self.check_protection_is_chosen()
    }

    /// Otherwise the upgraded cluster would surprise its operator by refusing the next import.
    fn check_protection_is_chosen(&self) -> Verdict {
        let mut nodes = self
            .goal
            .nodes
            .iter()
            .filter_map(|node| self.found(node.id));
        let upgrades = self.orders.scope.has_restarts()
            && nodes.any(|found| found.program.is_some() && self.is_upgraded(found));
        if !upgrades || self.goal.protection != Protection::Unchosen {
            return Ok(());
        }
        refuse(format!(
            "On a public network, the new version needs beacon nodes, so that a silent key starts only \
             once no other signer was seen with it. Run `consigner init update --dir {0} --beacon-url \
             URL,...`, or go without by `consigner init update --dir {0} --no-doppelganger-protection`. \
             Then repeat this",
            self.dir
        ))
    }

    /// Whether a sidecar, HAProxy or the timer was given its files by this directory, or by the one
    /// that it was restored from.
    pub(super) fn is_ours(&self, service: &Service, target: &Target, found: &Found) -> bool {
        if let Service::BackupTimer(admin) = service
            && common_name(found.text("cert.pem")).as_ref() != Some(admin)
        {
            return !target.is_optional && self.is_free_for_timer(service, found);
        }

        // A restore keeps all keys, so those decide only where no cluster is named.
        if let Some(cluster) = found.cluster_of_client(service) {
            return self.is_our_cluster(&cluster);
        }
        ["key.pem", "ca.pem"].into_iter().any(|name| {
            let name = service.own_file(name);
            let file = target.files.get(&name);
            file.is_some_and(|file| found.has_content(&name, &file.content))
        })
    }

    pub(super) fn is_our_cluster(&self, id: &String) -> bool {
        *id == self.goal.cluster || self.goal.former_clusters.contains(id)
    }

    fn other_directory(&self) -> String {
        if self.goal.is_restore_unfinished {
            format!(
                "To restore this one in its place, run `consigner restore --dir {}`",
                self.dir
            )
        } else {
            "Use its directory, such as that of the restore".to_owned()
        }
    }

    fn check_revision(&self, service: &Service, target: &Target, found: &Found) -> Verdict {
        let ours = &self.goal.cluster;
        let revisions = &self.goal.revisions;
        let revision = found.revision(service);
        let given = match &revision {
            Some(given) if given.cluster == *ours && !revisions.contains(given) => {
                GivenRevision::Unknown
            }
            Some(given) if Some(given) == revisions.last() => GivenRevision::Latest,
            Some(_) => GivenRevision::Superseded,
            None if found.node().is_some_and(|(cluster, _)| cluster != *ours) => {
                GivenRevision::Superseded
            }
            None => GivenRevision::Unrecorded,
        };
        let newer_file = newer_file(target, found);
        let evidence = match given.outdates_copy(newer_file.is_some()) {
            Some(Outdated::ByRevision) => {
                revision.map(|given| format!("revision {} of another copy", given.number))
            }
            Some(Outdated::ByFile) => newer_file.map(|name| format!("a newer {name}")),
            None => None,
        };

        match evidence {
            Some(evidence) if !self.orders.overwrite => refuse(format!(
                "{} is outdated: {service} on {} has {evidence}. Use the newest copy of the \
                 directory.\nIf that is lost, make its changes again in this one, above all its \
                 revocations, and run `consigner apply --dir {0} --overwrite` \
                 (docs/reference/apply.md#if-the-newest-copy-is-lost)",
                self.dir, target.host
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn check_node(&self, id: u64, target: &Target, found: &Found) -> Verdict {
        let host = &target.host;
        match self.occupant(id) {
            Occupant::Stranger => refuse(format!(
                "{host} has a node of {}. {}. If that node is no longer needed, stop it, and move \
                 /etc/consigner and its data away",
                found
                    .node()
                    .map_or("an unknown cluster".to_owned(), |it| format!(
                        "cluster {}",
                        it.0
                    )),
                self.other_directory()
            )),
            Occupant::Node(other) if self.goal.dismissed.contains_key(&other) => Ok(()),
            Occupant::Node(other) if other != id => refuse(format!(
                "{host} has node {other}, which node {id} does not replace. If that node is no \
                 member, stop it and move /etc/consigner away. {}",
                self.how_to_adopt(other)
            )),
            Occupant::Node(_) | Occupant::Nobody if has_other_master_key(target, found) => {
                refuse(format!(
                    "/etc/consigner/{MASTER_KEY} on {host} differs from this directory's, and may be \
                     the only copy of a master key. Put the right one into both places"
                ))
            }
            Occupant::Node(_) | Occupant::Nobody | Occupant::Remains | Occupant::Unknown => Ok(()),
        }
    }

    pub(super) fn how_to_adopt(&self, id: u64) -> String {
        format!(
            "If this is the newest copy of the directory and node {id} belongs to the cluster, name \
             it with `consigner init node --dir {} HOST --id {id} [--replaces ID]`",
            self.dir
        )
    }

    fn check_client(&self, service: &Service, target: &Target, found: &Found) -> Verdict {
        let key = service.own_file("key.pem");
        let is_taken = found.has(&key) && !found.has_content(&key, b"");
        if !is_taken || self.is_ours(service, target, found) {
            return Ok(());
        }
        refuse(format!(
            "{}/{} on {} belongs to another cluster. {}. To replace it, move that folder away",
            service.folder(),
            service.own_file(""),
            target.host,
            self.other_directory()
        ))
    }

    fn check_program(&self, service: &Service, target: &Target, found: &Found) -> Verdict {
        let is_upgraded =
            matches!(service, Service::Node(_) | Service::Sidecar(_)) && self.needs_package(found);
        match &found.program {
            Some(program) if is_upgraded && program.starts_with("/usr/local/") => refuse(format!(
                "{program} on {} would hide the package's program. Remove it, or replace it \
                 yourself and leave out --package",
                target.host
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// The scripts of 0.3.0 and 0.4.0 leave no revision, but certificates and lists have dates.
fn newer_file<'a>(target: &Target, found: &'a Found) -> Option<&'a String> {
    found.texts.keys().find(|name| {
        let installed = last_issued(found.text(name).as_bytes());
        match target.files.get(*name) {
            Some(file) => installed > last_issued(&file.content),
            None => {
                installed.is_some()
                    && ["tls/api-crl.pem", "tls/peer-crl.pem"].contains(&name.as_str())
            }
        }
    })
}

fn has_other_master_key(target: &Target, found: &Found) -> bool {
    target.files.get(MASTER_KEY).is_some_and(|key| {
        found.has(MASTER_KEY)
            && !found.has_content(MASTER_KEY, &key.content)
            && !found.has_content(MASTER_KEY, b"")
    })
}

pub(super) fn common_name(certificate: &str) -> Option<String> {
    let chain = pem::certificates_in(Path::new("cert.pem"), certificate.as_bytes()).ok()?;
    Some(CertificateInfo::parse(chain.first()?)?.name)
}
