//! The checks that precede all steps. They refuse a directory that is outdated, or that belongs to other machines.
//!
//! An outdated copy could bring back a revoked certificate, or take away a master key.

use super::Planner;
use crate::facts::ServiceFacts;
use crate::findings::{Evidence, Refusal};
use consigner_base::pem;
use consigner_directory::goal::{MASTER_KEY, Protection, Service, Target};
use consigner_net::tls::{CertificateInfo, last_issued};
use consigner_safety::hosts::{GivenRevision, Occupant, Outdated};
use std::path::Path;

impl Planner<'_> {
    pub(super) fn check_machines(&self) -> Result<(), Refusal> {
        let cluster = &self.facts.cluster;
        if cluster.is_divided || cluster.ids.iter().any(|id| *id != self.goal.cluster) {
            return Err(Refusal::AnotherCluster);
        }

        let reached = self.reached();
        if reached
            .iter()
            .all(|(service, ..)| matches!(service, Service::BackupTimer(_)))
        {
            let errors = self.facts.services.iter().filter_map(|(service, found)| {
                let host = &self.goal.targets[service].host;
                Some((host.clone(), found.as_ref().err()?.clone()))
            });
            return Err(Refusal::NoMachine(errors.collect()));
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
            self.check_program(service, found)?;
            self.check_package(service, found)?;
        }
        self.check_protection_is_chosen()
    }

    /// Refuses an upgrade until the operator has chosen for or against doppelganger protection. Without that
    /// choice, the upgraded cluster would refuse the next import.
    fn check_protection_is_chosen(&self) -> Result<(), Refusal> {
        let mut nodes = self
            .goal
            .nodes
            .iter()
            .filter_map(|node| self.found(node.id));
        let upgrades = self.options.scope.has_restarts()
            && nodes.any(|found| found.program.is_some() && self.is_upgraded(found));
        if !upgrades || self.goal.protection != Protection::Unchosen {
            return Ok(());
        }
        Err(Refusal::ProtectionUnchosen)
    }

    /// Whether a sidecar, HAProxy or the timer was given its files by this directory, or by the one
    /// that it was restored from.
    pub(super) fn is_ours(&self, service: &Service, target: &Target, found: &ServiceFacts) -> bool {
        if let Service::BackupTimer(admin) = service
            && common_name(found.text("cert.pem")).as_ref() != Some(admin)
        {
            return !target.is_optional && self.is_free_for_timer(service, found);
        }

        // A restore keeps the clients' TLS keys, so the files are compared only if they name no cluster.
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

    fn check_revision(
        &self,
        service: &Service,
        target: &Target,
        found: &ServiceFacts,
    ) -> Result<(), Refusal> {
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
            Some(Outdated::ByRevision) => revision.map(|given| Evidence::Revision(given.number)),
            Some(Outdated::ByFile) => newer_file.cloned().map(Evidence::NewerFile),
            None => None,
        };

        match evidence {
            Some(evidence) if !self.options.overwrite => Err(Refusal::OutdatedDirectory {
                service: service.clone(),
                evidence,
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn check_node(&self, id: u64, target: &Target, found: &ServiceFacts) -> Result<(), Refusal> {
        match self.occupant(id) {
            Occupant::ForeignNode => Err(Refusal::ForeignNode {
                node: id,
                cluster: found.node().map(|(cluster, _)| cluster),
            }),
            Occupant::Node(other) if self.goal.dismissed.contains_key(&other) => Ok(()),
            Occupant::Node(other) if other != id => {
                Err(Refusal::UnreplacedNode { node: id, other })
            }
            Occupant::Node(_) | Occupant::Nobody if has_other_master_key(target, found) => {
                Err(Refusal::OtherMasterKey(id))
            }
            Occupant::Node(_) | Occupant::Nobody | Occupant::Remains | Occupant::Unknown => Ok(()),
        }
    }

    fn check_client(
        &self,
        service: &Service,
        target: &Target,
        found: &ServiceFacts,
    ) -> Result<(), Refusal> {
        let key = service.own_file("key.pem");
        let is_taken = found.has(&key) && !found.has_content(&key, b"");
        if !is_taken || self.is_ours(service, target, found) {
            return Ok(());
        }
        Err(Refusal::ForeignClient(service.clone()))
    }

    fn gets_package(&self, service: &Service, found: &ServiceFacts) -> bool {
        matches!(service, Service::Node(_) | Service::Sidecar(_)) && self.needs_package(found)
    }

    fn check_package(&self, service: &Service, found: &ServiceFacts) -> Result<(), Refusal> {
        let gets_package = self.gets_package(service, found);
        let Some(content) = self.options.package_content().filter(|_| gets_package) else {
            return Ok(());
        };
        if !content.fits(&found.architecture) {
            return Err(Refusal::OtherArchitecture {
                service: service.clone(),
                machine: found.architecture.clone(),
                package: content.architecture.clone(),
            });
        }

        let may_downgrade = self
            .options
            .package
            .as_ref()
            .is_some_and(|package| package.may_downgrade);
        match &found.build {
            Some(build) if found.has_newer_package && !may_downgrade => Err(Refusal::Downgrade {
                service: service.clone(),
                from: build.version.clone(),
                to: content.build.version.clone(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn check_program(&self, service: &Service, found: &ServiceFacts) -> Result<(), Refusal> {
        let is_upgraded = self.gets_package(service, found);
        match &found.program {
            Some(program) if is_upgraded && program.starts_with("/usr/local/") => {
                Err(Refusal::HiddenProgram {
                    service: service.clone(),
                    program: program.clone(),
                })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Finds a certificate or a revocation list on the machine that was issued after the directory's. A machine
/// that was set up by 0.4.0 or earlier records no revision, so these dates are the only evidence there.
fn newer_file<'a>(target: &Target, found: &'a ServiceFacts) -> Option<&'a String> {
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

fn has_other_master_key(target: &Target, found: &ServiceFacts) -> bool {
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
