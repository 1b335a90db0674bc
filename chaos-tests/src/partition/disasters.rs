//! Disasters: machines that are rolled back, and clusters that are lost or exist twice.

use super::machine::Machine;
use super::quorum::MARGIN;
use super::site::Site;
use super::{Error, Kind};
use crate::fleet::{self, FleetError};
use crate::namespaces::network;
use crate::namespaces::process::run;
use crate::namespaces::switches::Switch;
use rustix::process::Signal;
use std::time::Duration;

/// Admits the clients and the operator of a run.
const POLICY: &str = r#"version: 1
roles:
  validator: {keys: all, operations: [duties]}
  operator: {keys: all, operations: [duties, VOLUNTARY_EXIT, "admin.*"]}
clients:
  - {name: client, certificate: {common-name: main-client}, roles: [validator]}
  - {name: admin, certificate: {common-name: main-admin}, roles: [operator]}
"#;

const FROM_BACKUP: &str = "--backup ../backup --passphrase-file ../backup.pass";

impl Site {
    /// Rolls back or wipes the first node, so that it loses records that it helped to commit. Often
    /// it then meets only nodes that were down in the meantime.
    pub async fn go_back(&mut self, kind: Kind, order: &[u64]) -> Result<(), Error> {
        if self.disks_to_spare() == 0 {
            return Err(Error::NoRoom(
                "the cluster cannot tolerate the loss of another disk",
            ));
        }

        let is_whole = self.links.is_empty() && order.len() == self.members().len();
        let (staying, _) = self.send_away(order).await?;
        let away = self
            .members_that(|machine| !machine.runs() && !machine.is_ruined && !machine.is_impaired);
        let victim = staying[0];
        let witnesses = &staying[1..];
        let with_memory = kind == Kind::Revert;

        if kind != Kind::Wipe {
            self.victim(victim).is_frozen = true;
            self.step(format!("snapshot of {victim}"));
            self.victim(victim).save(with_memory).await?;
            // CRIU leaves the connections of a process mute.
            self.recorder.reconnect(&self.machine(victim).url());
            self.step(format!("{victim} goes on"));
        }

        self.hold().await;
        if self.rng.one_in(2) || with_memory {
            self.fill_log().await;
        }

        // If the nodes that have the records are lost for good, the others raise a floor and the
        // victim stays a member.
        let may_lose =
            kind == Kind::PutBack && is_whole && witnesses.len() <= self.disks_to_spare();
        let is_permanent = self.rng.one_in(4) && may_lose;
        match self.rng.below(3) {
            _ if is_permanent => self.lose(witnesses).await?,
            0 => self.end(witnesses, Signal::KILL).await?,
            1 => self.freeze(witnesses),
            _ => {}
        }

        self.end(&[victim], Signal::KILL).await?;
        if kind == Kind::Wipe {
            self.victim(victim).erase().await?;
        } else {
            self.victim(victim).put_back(with_memory).await?;
        }
        self.victim(victim).is_ruined = !is_permanent;
        if is_permanent {
            // No disk is left with the newest entries, so their indexes are used again.
            self.rebuilds.push(self.now()..self.now());
        }

        if !with_memory {
            self.start(&[victim]).await?;
        }
        self.step(format!(
            "{kind}: {victim} is back, without its most recent state"
        ));

        if self.rng.one_in(2) {
            self.hold().await;
        }
        self.bring_back(&away).await?;

        let absent: Vec<u64> = witnesses
            .iter()
            .copied()
            .filter(|number| !self.machine(*number).is_healthy())
            .collect();
        if !is_permanent && !absent.is_empty() {
            // Long enough for the others to give up on them, and elect one of their own.
            self.hold().await;
            self.hold().await;
            self.bring_back(&absent).await?;
        }

        Ok(())
    }

    /// The stray machine becomes a cluster with the same keys. Clients reach it only through the
    /// sidecar.
    pub async fn second_cluster(&mut self) -> Result<(), Error> {
        let stray = self.stray();
        if self.rng.one_in(2) && self.back_up().await {
            self.install(stray, &fleet::new_cluster_id().map_err(FleetError::from)?)
                .await?;
            self.restore_on(stray, FROM_BACKUP).await?;
            self.start(&[stray]).await?;
            self.step(format!(
                "cluster restore and resume on {stray}, beside the cluster"
            ));
            self.hold().await;
            if self.resume(stray).await.is_ok() {
                self.problems
                    .push("a restored cluster was resumed while the old one answered".to_owned());
            }
        } else {
            self.install(stray, &self.cluster_id.clone()).await?;
            self.start(&[stray]).await?;
            self.init(&[stray]).await?;
            self.step(format!("cluster init on {stray}, beside the cluster"));
            // Its keys start with a floor, so until that has passed it could not sign a rival.
            tokio::time::sleep(MARGIN).await;
            self.hold().await;
        }

        Ok(())
    }

    pub async fn init_again(&mut self) -> Result<(), Error> {
        self.lose_cluster().await?;
        self.form().await?;
        self.rebuilt();
        Ok(())
    }

    pub async fn restore(&mut self, survivor: u64) -> Result<(), Error> {
        let new = self.spare().ok_or(Error::NoRoom("no machine is free"))?;

        let mut sources = format!("--survivor ../node{survivor}/disk/data");
        if self.rng.one_in(2) && self.back_up().await {
            sources = format!("{sources} {FROM_BACKUP}");
        }
        if !self.rng.one_in(4) {
            self.bind_policy_to_members().await?;
            sources += " --policy ../policy.yaml";
        }

        self.end(&[survivor], Signal::KILL).await?;
        self.hold().await;
        self.lose_cluster().await?;
        self.cluster_id = fleet::new_cluster_id().map_err(FleetError::from)?;
        self.interrupt_restore(new, &sources).await?;
        self.install(new, &self.cluster_id.clone()).await?;

        // An operator notices a slow clock only if the restore is refused.
        self.machine(new).switch(Switch::ClockOffset, -3600)?;
        self.step(format!(
            "cluster restore on {new} with its clock 1 h slow, then with the right time"
        ));
        if self.restore_on(new, &sources).await.is_err() {
            self.victim(new).heal()?;
            self.restore_on(new, &sources).await?;
        }

        self.start(&[new]).await?;
        self.targets.set(&[new]);
        self.hold().await;
        if self.get(new, "/ready").await == Some(200) {
            self.problems.push(
                "a restored cluster says that it is ready before `cluster resume`".to_owned(),
            );
        }

        match self.resume(new).await {
            // The listed holders were lost with the cluster.
            Err(Error::Command(reason)) if reason.contains("a holder keeps its floors") => {}
            outcome => drop(outcome?),
        }
        self.voters = vec![[new].into()];
        self.floor_until = self.now() + MARGIN;
        self.step("cluster resume");
        if self.uses_threshold {
            // No backup has shares, so nothing signs until the others have joined.
            self.repair().await?;
        }
        self.until_signing(&self.members()).await?;
        self.rebuilt();
        Ok(())
    }

    /// Kills a restore midway. The partial result must not be mistaken for an empty directory.
    async fn interrupt_restore(&mut self, number: u64, sources: &str) -> Result<(), Error> {
        self.install(number, &self.cluster_id.clone()).await?;
        let fsync = 1 + self.rng.below(12);
        self.machine(number)
            .switch(Switch::KillAtFsync, fsync.cast_signed())?;
        self.step(format!(
            "cluster restore on {number} is killed at fsync {fsync}; then cluster init"
        ));

        let _killed = self.restore_on(number, sources).await;
        self.victim(number).heal()?;
        let mut leftovers = std::fs::read_dir(self.machine(number).data())
            .into_iter()
            .flatten()
            .flatten();
        let has_begun = leftovers.any(|entry| entry.path().is_dir());

        self.start(&[number]).await?;
        if has_begun && self.machine(number).runs() && self.init(&[number]).await.is_ok() {
            self.problems.push(format!(
                "a restore that was killed at fsync {fsync} became a new cluster"
            ));
        }
        Ok(())
    }

    /// Applies a policy that is of no use on other machines.
    async fn bind_policy_to_members(&mut self) -> Result<(), Error> {
        let hosts: Vec<String> = self.members().into_iter().map(network::address).collect();
        let file = self.dir.join("policy.yaml");
        std::fs::write(&file, format!("{POLICY}hosts: {hosts:?}\n"))?;

        if self
            .command(
                &self.endpoints(),
                "policy apply",
                &[&file.to_string_lossy()],
            )
            .await
            .is_ok()
        {
            self.step("the policy admits only the members' host names");
        }

        Ok(std::fs::write(&file, POLICY)?)
    }

    /// Takes a backup; returns whether the cluster was healthy enough for it.
    async fn back_up(&self) -> bool {
        let [file, passphrase] =
            ["backup", "backup.pass"].map(|name| self.dir.join(name).display().to_string());
        let _first = std::fs::remove_file(&file);

        self.command(
            &self.endpoints(),
            "cluster backup",
            &["--to", &file, "--passphrase-file", &passphrase],
        )
        .await
        .is_ok()
    }

    async fn restore_on(&self, number: u64, sources: &str) -> Result<String, Error> {
        let mut restore = self.machine(number).consigner();
        restore
            .args(["cluster", "restore", "--yes", "--config"])
            .arg(&self.machine(number).config);
        run(restore.args(sources.split(' ')))
            .await
            .map_err(|error| Error::Command(error.to_string()))
    }

    async fn resume(&self, number: u64) -> Result<String, Error> {
        self.command(&[number], "cluster resume --at-epoch now", &[])
            .await
    }

    async fn lose_cluster(&mut self) -> Result<(), Error> {
        self.stop_sidecar().await?;
        let running: Vec<u64> = self
            .machines
            .iter()
            .filter(|machine| machine.runs())
            .map(|machine| machine.number)
            .collect();

        self.end(&running, Signal::KILL).await?;
        self.machines.iter_mut().try_for_each(Machine::heal)?;
        self.voters.clear();
        self.links.clear();
        self.uninformed.clear();
        self.step("the cluster is lost");

        // Answers that were on their way belong to the old cluster.
        self.hold().await;
        self.rebuilds.push(self.now()..Duration::MAX);
        Ok(())
    }

    fn rebuilt(&mut self) {
        let now = self.now();
        if let Some(rebuild) = self.rebuilds.last_mut() {
            rebuild.end = now;
        }
    }
}
