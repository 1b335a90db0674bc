//! Restarts one node, and gives it its former settings again if it does not come back.
//!
//! The script's task `try` installs the new files and keeps the former ones, `revert` brings those back, and
//! `confirm` ends the trial. Until then the host reports the change as unconfirmed, so the next run finishes an
//! interrupted restart.

use super::{Actor, NOT_SPARE, seal_spare_copies};
use crate::cluster::Cluster;
use crate::facts::State;
use crate::plan::sealing::KeyStorage;
use crate::plan::{Delivery, Waiver};
use crate::survey::look_at;
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, Result};
use consigner_directory::goal::{NODE_SETTINGS, Service};
use std::time::Duration;
use tokio::time::sleep;

/// How long a restarted node must serve before the next one stops. HAProxy and the sidecars use it
/// again only after their own checks.
const STEADY_TIME: Duration = Duration::from_secs(2);

/// What has worked before a restart, and must work after it.
struct Before<'a> {
    cluster: Cluster,
    /// The sidecars that the node has served. A new setting can lock them out while the node otherwise looks healthy.
    callers: Vec<&'a Service>,
}

impl Actor<'_> {
    pub(super) async fn restart(
        &self,
        id: u64,
        delivery: &Delivery,
        has_new_program: bool,
        waiver: Option<Waiver>,
    ) -> Result<()> {
        if waiver.is_none() {
            self.tools.await_new_holders(&[id]).await;
        }
        let node = &Service::Node(id);
        // After an interrupted run, the process may have other settings than the files.
        let found = self.found(node)?;
        let was_unconfirmed = found.is_unconfirmed;
        let with_keyholder = Self::changes_keyholder(found, delivery);
        let mut files = self.contents(node, &delivery.files);

        // The accepted settings depend on the installed program, which an earlier step may have replaced since
        // the plan was made.
        let predates_protection = if self.options.package.is_some() {
            let host = self.goal.host_of(id);
            let now = look_at(&self.tools.login, self.goal, host, node).await?;
            now.predates_protection
        } else {
            found.predates_protection
        };
        let settings = self.goal.settings_for_program(id, predates_protection);
        if predates_protection != found.predates_protection || delivery.has(NODE_SETTINGS) {
            files.retain(|(name, _)| *name != NODE_SETTINGS);
            files.push((NODE_SETTINGS, &settings));
        }
        let has_new_settings = was_unconfirmed || !delivery.is_empty() || !files.is_empty();
        self.put_sealed(node, "try", files, &delivery.sealed)
            .await?;
        self.give_keyholder_key(node, "try", delivery).await?;

        let mut report = match self.prepare(id, waiver).await {
            Err(error) => {
                self.end_trial(node, "revert", with_keyholder).await?;
                if !was_unconfirmed {
                    self.end_trial(node, "confirm", with_keyholder).await?;
                }
                format!("{error}. The node keeps its former settings, and was not restarted")
            }
            Ok(before) => {
                let both = has_new_program || with_keyholder;
                let Err(error) = self.restart_and_wait(id, both, &before).await else {
                    self.end_trial(node, "confirm", with_keyholder).await?;
                    if KeyStorage::of(found) != KeyStorage::Sealed {
                        return Ok(());
                    }
                    let host = self.goal.host_of(id);
                    return seal_spare_copies(&self.tools.login, self.goal, host).await;
                };
                // A lost login says nothing of the node, which may not even have been restarted.
                let cause = self.tools.last_error(self.goal, id).await;
                let mut report = match &cause {
                    Ok(cause) => format!("it has not come back: {error}. {cause}"),
                    Err(_) => {
                        format!("its host has stopped answering, so its state is unknown: {error}")
                    }
                };
                if has_new_settings {
                    report += &match self.revert(id, with_keyholder, &before).await {
                        Ok(()) => ". It runs with its former settings again".to_owned(),
                        Err(_) if cause.is_err() => {
                            ". The next run finishes the restart".to_owned()
                        }
                        Err(error) => format!(". Its former settings have not helped: {error}"),
                    };
                }
                if !delivery.sealed.is_empty() {
                    report += ". If the TPM is at fault, see \
                               docs/reference/apply.md#the-master-key-and-the-tpm";
                }
                report
            }
        };
        if has_new_program {
            report +=
                ". The new program stays installed; `--package OLD --allow-downgrades` goes back";
        }
        Err(Error::new(report))
    }

    /// Checks the new configuration, records what works now, and waits until the node may stop. The cluster is
    /// asked last, so that its answer is fresh when the node stops.
    async fn prepare(&self, id: u64, waiver: Option<Waiver>) -> Result<Before<'_>> {
        self.task(&Service::Node(id), &["check-node"]).await?;

        let mut callers = Vec::new();
        for (service, found) in &self.facts.services {
            let runs = found
                .as_ref()
                .is_ok_and(|found| found.state == State::Running);
            if matches!(service, Service::Sidecar(_)) && runs && self.is_admitted(service, id).await
            {
                callers.push(service);
            }
        }

        let may_stop = |cluster: &Cluster| match waiver {
            Some(Waiver::PauseAccepted) => Ok(()),
            Some(Waiver::IsDown) if !cluster.is_ready(id) => Ok(()),
            Some(Waiver::IsDown) | None => cluster.may_stop(&[id]).context(NOT_SPARE),
        };
        let cluster = self.await_cluster(may_stop).await?;
        Ok(Before { cluster, callers })
    }

    /// Whether node `id` serves `sidecar`. If an interrupted run may have given the node its new settings
    /// already, it is enough that any node does.
    async fn is_admitted(&self, sidecar: &Service, id: u64) -> bool {
        let is_unconfirmed = self
            .found(&Service::Node(id))
            .is_ok_and(|found| found.is_unconfirmed);
        for node in self
            .goal
            .nodes
            .iter()
            .filter(|node| node.id == id || is_unconfirmed)
        {
            if self.task(sidecar, &["call", &node.url, "0"]).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn revert(&self, id: u64, with_keyholder: bool, before: &Before<'_>) -> Result<()> {
        let node = &Service::Node(id);
        self.end_trial(node, "revert", with_keyholder).await?;
        let result = self.restart_and_wait(id, with_keyholder, before).await;
        self.end_trial(node, "confirm", with_keyholder).await?;
        result
    }

    /// Runs `task`, which is `revert` or `confirm`, on the files of the keyholder and of the node. The node's
    /// folder comes last, because it tells the next run that a change is unconfirmed.
    async fn end_trial(&self, node: &Service, task: &str, with_keyholder: bool) -> Result<()> {
        if with_keyholder {
            self.task(node, &["keyholder", task]).await?;
        }
        self.task(node, &[task]).await
    }

    async fn restart_and_wait(
        &self,
        id: u64,
        with_keyholder: bool,
        before: &Before<'_>,
    ) -> Result<()> {
        let mut task = vec!["restart"];
        task.extend(with_keyholder.then_some("consigner-keyholder"));
        self.task(&Service::Node(id), &task).await?;

        let is_back = |now: &Cluster| {
            if !now.is_back(id, &before.cluster) {
                bail!("{}", now.trouble(id));
            }
            Ok(())
        };
        self.await_cluster(is_back).await?;
        sleep(STEADY_TIME).await;
        self.await_cluster(is_back).await?;

        let url = &self.goal.node(id).context("no such node")?.url;
        for sidecar in &before.callers {
            let answer = self.task(sidecar, &["call", url, "2"]).await;
            answer.with_context(|| format!("it no longer serves {sidecar}"))?;
        }
        Ok(())
    }
}
