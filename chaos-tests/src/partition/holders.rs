//! Threshold keys: which members have shares, and the imports that give them new ones.

use super::Error;
use super::operator::RETRY;
use super::quorum::{Holders, MARGIN, Nodes};
use super::site::{STUCK, Site};
use crate::fleet::process::signal;
use rustix::process::Signal;
use serde_json::json;
use std::io;

impl Site {
    /// `None` with whole keys.
    pub fn holders(&self) -> Option<Holders> {
        self.uses_threshold.then(|| Holders {
            with_shares: self
                .members_that(|machine| machine.has_shares && !machine.is_ruined)
                .into_iter()
                .collect::<Nodes>(),
            // The operator imports only into a cluster of the full size.
            needed: (2 * self.size as usize).div_ceil(3),
            killed: self.killed_keyholders.clone(),
        })
    }

    /// Whether too few shares are left for good, once this member has gone. Only then does the
    /// operator override a command's refusal.
    pub fn lacks_shares_without(&self, leaving: Option<u64>) -> bool {
        self.holders().is_some_and(|holders| {
            (&holders.with_shares - &leaving.into_iter().collect::<Nodes>()).len() < holders.needed
        })
    }

    /// Gives a repaired cluster new shares, if one of its members has none.
    pub async fn import_if_members_changed(&mut self) -> Result<(), Error> {
        if self
            .holders()
            .is_none_or(|holders| holders.with_shares == self.members())
        {
            return Ok(());
        }

        let line = if self.lacks_shares_without(None) {
            "keys import --old-holders-stopped"
        } else {
            "keys import"
        };
        for machine in &mut self.machines {
            machine.has_shares = false;
        }
        self.step(line);

        let members: Vec<_> = self.members().into_iter().collect();
        self.list_holders(&members)?;
        self.import(&members, line).await?;
        self.floor_until = self.now() + MARGIN;
        self.step(format!("the holders are {members:?}"));
        Ok(())
    }

    pub fn list_holders(&self, numbers: &[u64]) -> io::Result<()> {
        let entry = |number: &u64| json!({"name": format!("node{number}-api"), "url": self.machine(*number).url()});
        let list = json!({"holders": numbers.iter().map(entry).collect::<Vec<_>>()});
        let file = self.operator.cluster_dir().join("admin/holders.json");
        std::fs::write(file, list.to_string())
    }

    /// Repeats the command until it succeeds, because a holder may still be starting.
    pub async fn import(&mut self, holders: &[u64], line: &str) -> Result<(), Error> {
        let keys = self.dir.join("keys").display().to_string();
        let deadline = self.now() + STUCK;
        while let Err(error) = self
            .command(holders, line, &["--web3signer-config", &keys, "--yes"])
            .await
        {
            if self.now() > deadline {
                return Err(error);
            }
            self.step(error.to_string());
            tokio::time::sleep(RETRY).await;
        }

        for machine in &mut self.machines {
            machine.has_shares = holders.contains(&machine.number);
        }
        Ok(())
    }

    pub fn kill_keyholders(&mut self, numbers: &[u64]) -> Result<(), Error> {
        let pids: Option<Vec<u32>> = numbers
            .iter()
            .map(|number| self.machine(*number).keyholder())
            .collect();
        for pid in pids.ok_or(Error::NoRoom("a node has no keyholder yet"))? {
            signal(pid, &self.dir, Signal::KILL).map_err(io::Error::other)?;
        }

        self.killed_keyholders.extend(numbers);
        self.step(format!("kill the keyholders of {numbers:?}"));
        self.killed_keyholders.clear();
        Ok(())
    }
}
