//! An operator who follows the manual: forms the cluster, changes its members, and repairs it after
//! each episode.

use super::Error;
use super::machine::Machine;
use super::quorum::{MARGIN, Nodes};
use super::site::{SIDECAR, STUCK, Site};
use crate::cli::Cli;
use crate::fleet::{credentials, signer};
use crate::namespaces::process::spawn;
use consigner_net::ClientTls;
use consigner_testkit::process::async_command;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// After this long the operator presses Ctrl-C.
const COMMAND_MAX: Duration = Duration::from_secs(20);

/// The pause before a failed command is retried.
pub(super) const RETRY: Duration = Duration::from_secs(1);

impl Site {
    /// Runs a command through these nodes.
    pub async fn command(
        &self,
        endpoint_nodes: &[u64],
        line: &str,
        extra_args: &[&str],
    ) -> Result<String, Error> {
        let endpoints: Vec<String> = endpoint_nodes
            .iter()
            .map(|number| self.machine(*number).url())
            .collect();
        let cli = Cli::at(
            &self.binary,
            &endpoints,
            &credentials(&self.operator, "admin"),
        );
        let words: Vec<&str> = line.split(' ').collect();

        let failed = |reason: &str| Error::Command(format!("`{line}` failed: {}", reason.trim()));
        let output = timeout(COMMAND_MAX, cli.run(&words, extra_args))
            .await
            .map_err(|_| failed("no answer"))??;
        if output.code == Some(0) {
            Ok(output.stdout)
        } else {
            Err(failed(&(output.stderr + &output.stdout)))
        }
    }

    /// Healthy members, those in a quorum first.
    pub fn endpoints(&self) -> Vec<u64> {
        let mut healthy = self.members_that(Machine::is_healthy);
        healthy.sort_by_key(|number| !self.connected.contains(number));
        healthy
    }

    /// Erases a machine, and gives it an id that was never used and ends in its number.
    pub async fn install(&mut self, number: u64, cluster_id: &str) -> Result<(), Error> {
        let machine = self.victim(number);
        let node = if machine.node == 0 {
            number
        } else {
            machine.node + 100
        };
        Ok(machine.install(node, cluster_id).await?)
    }

    /// Runs `cluster init` for these running nodes.
    pub async fn init(&self, numbers: &[u64]) -> Result<String, Error> {
        let member = |machine: &Machine| {
            format!(
                " --member {},node{},{},{}",
                machine.node,
                machine.number,
                machine.peer_addr(),
                machine.url()
            )
        };

        let members: String = numbers
            .iter()
            .map(|number| member(self.machine(*number)))
            .collect();
        self.command(&numbers[..1], &format!("cluster init{members}"), &[])
            .await
    }

    /// Makes a cluster of empty machines.
    pub async fn form(&mut self) -> Result<(), Error> {
        let numbers: Vec<u64> = (1..=self.size).collect();
        for number in &numbers {
            self.install(*number, &self.cluster_id.clone()).await?;
        }
        self.start(&numbers).await?;
        if self.uses_threshold {
            self.list_holders(&numbers)?;
        }
        self.init(&numbers).await?;
        if self.uses_threshold {
            self.import(&numbers, "keys import").await?;
        }

        for number in &numbers {
            let has_keys = async |site: &Self| {
                let keys = site
                    .recorder
                    .look(&site.machine(*number).url(), "/api/v1/eth2/publicKeys")
                    .await;
                keys.is_ok_and(|keys| keys.body.starts_with(b"[\""))
            };
            self.until("the keys are not imported", has_keys).await?;
        }

        self.voters = vec![numbers.iter().copied().collect()];
        self.floor_until = self.now() + MARGIN;
        self.step(format!("cluster init of {numbers:?}"));
        self.until_signing(&self.members()).await
    }

    pub fn spare(&self) -> Option<u64> {
        (1..self.stray()).find(|number| !self.members().contains(number))
    }

    /// Adds, removes or replaces a node. After a failure both sets of voters count, until the
    /// repair checks which is in force.
    pub async fn change(&mut self, old: Option<u64>, new: Option<u64>) -> Result<(), Error> {
        let through = self.endpoints();

        if let Some(new) = new {
            self.install(new, &self.cluster_id.clone()).await?;
            let id = self.machine(new).node;
            let file = self.machine(new).join_token();
            self.command(
                &through,
                &format!("cluster join-token --id {id}"),
                &["--to", &file.to_string_lossy()],
            )
            .await?;
            self.start(&[new]).await?;
        }

        let leaving = old.map(|old| self.victim(old).node);
        let joining = new.map(|new| {
            format!(
                "{} --peer-addr {}",
                self.machine(new).node,
                self.machine(new).peer_addr()
            )
        });
        let mut line = match (leaving, joining) {
            (Some(old), Some(new)) => {
                format!("cluster replace --id {old} --with {new} --catch-up 15s")
            }
            (None, Some(new)) => format!("cluster add --id {new} --catch-up 15s"),
            (Some(old), None) => format!("cluster remove --id {old}"),
            (None, None) => return Ok(()),
        };
        if old.is_some() && self.lacks_shares_without(old) {
            line += " --allow-too-few-holders";
        }

        let now = self.now();
        let away = &self.members() - &self.connected;
        self.uninformed.extend(
            away.into_iter()
                .filter(|_| new.is_some())
                .map(|number| (number, now)),
        );

        let after: Nodes = self
            .members()
            .into_iter()
            .filter(|number| Some(*number) != old)
            .chain(new)
            .collect();

        self.voters.push(after.clone());
        self.step(&line);
        if let Err(error) = self.command(&through, &line, &[]).await {
            // A refusal changes nothing.
            let reason = error.to_string();
            self.voters.pop_if(|_| {
                reason.contains("409 Conflict") || reason.contains("too few holders have a share")
            });
            return Err(error);
        }

        if let Some(old) = old {
            self.victim(old).erase().await?;
        }
        self.voters = vec![after.clone()];
        self.step(format!(
            "the voters are {:?}",
            after.into_iter().collect::<Vec<_>>()
        ));
        Ok(())
    }

    pub async fn accept_restart(&self, number: u64) -> Result<String, Error> {
        self.command(
            &[number],
            &format!("cluster accept-restart --id {}", self.machine(number).node),
            &[],
        )
        .await
    }

    /// Clears link, clock and disk faults, and starts the members that are down and still have
    /// their disks.
    pub async fn heal(&mut self) -> Result<(), Error> {
        for number in self.members_that(|machine| machine.is_impaired) {
            // A node that has hit a disk error may be about to exit.
            self.victim(number).heal()?;
            self.victim(number).await_death(RETRY).await;
        }

        self.machines.iter_mut().try_for_each(Machine::heal)?;
        self.start(&self.members_that(|machine| !machine.runs() && !machine.is_ruined))
            .await?;

        self.links.clear();
        self.step("heal");
        self.settle().await;
        Ok(())
    }

    /// Brings a healed cluster back to its size, with every member signing.
    pub async fn repair(&mut self) -> Result<(), Error> {
        let ruined = self.members_that(|machine| machine.is_ruined && machine.runs());
        self.end(&ruined, rustix::process::Signal::KILL).await?;
        self.settle().await;

        let mut deadline = self.now() + STUCK;
        loop {
            match self.repair_one().await {
                Ok(true) => break,
                Ok(false) => {
                    self.settle().await;
                    deadline = self.now() + STUCK;
                }
                // An election or a pending change may be in the way, so retry; but a node has no
                // excuse for not catching up.
                Err(Error::Command(reason))
                    if self.now() < deadline && !reason.contains("did not catch up") =>
                {
                    if self
                        .steps
                        .last()
                        .is_none_or(|step| !step.what.starts_with(&reason))
                    {
                        self.step(reason);
                    }
                    sleep(RETRY).await;
                }
                Err(error) => return Err(error),
            }
        }

        for number in 1..=self.stray() {
            if !self.members().contains(&number) && self.machine(number).runs() {
                self.victim(number).erase().await?;
            }
        }

        self.import_if_members_changed().await?;
        self.targets.set(&self.members_that(Machine::runs));
        self.until_signing(&self.members()).await?;
        self.start_sidecar().await?;
        self.jumped.clear();
        self.floor_until = Duration::ZERO;
        self.step("all is well");
        Ok(())
    }

    /// Performs the next repair step; returns `true` if none is needed.
    async fn repair_one(&mut self) -> Result<bool, Error> {
        let Some(leader) = self.leader().await else {
            // Safe for the operator to vouch: every machine with a rolled-back disk is switched
            // off.
            for number in self.members_that(|machine| {
                machine.runs() && self.uninformed.contains_key(&machine.number)
            }) {
                let _not_waiting = self.accept_restart(number).await;
            }
            return Err(Error::Command("nobody leads".to_owned()));
        };

        let (voters, learners) = self.membership(leader).await?;
        self.voters = vec![voters.clone()];

        let ruined = self.members_that(|machine| machine.is_ruined).pop();
        let (old, new) = match (learners.first(), (voters.len() as u64).cmp(&self.size)) {
            (Some(learner), _) => (Some(*learner), None),
            (None, std::cmp::Ordering::Greater) => (ruined.or(voters.last().copied()), None),
            (None, std::cmp::Ordering::Equal) if ruined.is_none() => return Ok(true),
            (None, _) => (ruined, self.spare()),
        };
        self.change(old, new).await.map(|()| false)
    }

    /// The machines of the voters and of the learners, as the leader reports them.
    async fn membership(&self, leader: u64) -> Result<(Nodes, Nodes), Error> {
        let answer = self
            .recorder
            .look(&self.machine(leader).url(), "/admin/v1/cluster/status")
            .await;
        let status: Value = answer
            .ok()
            .and_then(|answer| serde_json::from_slice(&answer.body).ok())
            .unwrap_or_default();

        let leader_entry = status["nodes"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|node| node["id"] == self.machine(leader).node);
        let leader_entry = leader_entry
            .ok_or_else(|| Error::Command(format!("the leader gives no status: {status}")))?;

        let machines = |role: &str| {
            leader_entry["status"][role]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|id| Some(id.as_u64()? % 100))
                .collect()
        };
        Ok((machines("voters"), machines("learners")))
    }

    /// Runs `consigner connect` for the current members, plus the stray machine as a simulated
    /// operator mistake.
    async fn start_sidecar(&mut self) -> Result<(), Error> {
        let members = self.members();
        if self
            .sidecar
            .as_ref()
            .is_some_and(|(_, known)| *known == members)
        {
            return Ok(());
        }

        self.stop_sidecar().await?;
        let urls: Vec<String> = [self.stray()]
            .iter()
            .chain(&members)
            .map(|number| self.machine(*number).url())
            .collect();

        let mut connect = async_command(&self.binary);
        connect.args(["connect", "--endpoint", &urls.join(",")]);
        let ClientTls { cert, key, ca } = signer(&self.operator);
        for (flag, file) in [("--ca", ca), ("--cert", cert), ("--key", key)] {
            connect.arg(flag).arg(file);
        }

        self.sidecar = Some((spawn(&mut connect, &self.dir.join("sidecar.log"))?, members));
        self.until("the sidecar does not serve", async |site| {
            site.get(SIDECAR, "/upcheck").await == Some(200)
        })
        .await
    }

    pub async fn stop_sidecar(&mut self) -> Result<(), Error> {
        self.victims.insert(SIDECAR);
        if let Some((mut process, _)) = self.sidecar.take() {
            process.kill().await?;
        }
        Ok(())
    }
}
