//! Faults of links, processes and members. Each leaves its damage behind for the next one of the
//! episode.

use super::machine::{CONNECTIONS_MAX, Machine};
use super::site::Site;
use super::{Error, Kind, clients};
use crate::fleet::{FleetError, credentials, signer};
use crate::namespaces::network::Link;
use crate::namespaces::switches::Switch;
use consigner_net::HttpsClient;
use consigner_net::tls::{ALPN_API, client_config};
use rustix::process::Signal;
use std::time::Duration;

/// A node makes a snapshot every 200 entries, keeps 1,000 behind it, and purges the rest in batches
/// of 256.
const ENTRIES_KEPT: usize = 1_500;

const HOUR: i64 = 3600;
const YEAR: i64 = 8766 * HOUR;

impl Site {
    /// Plays one fault.
    pub async fn play(&mut self, kind: Kind) -> Result<(), Error> {
        let order = self.draw_order(kind).await;
        let Some(&first) = order.first() else {
            return Err(Error::NoRoom("no healthy node is left"));
        };

        // Mostly a minority, now and then a majority.
        let count = if self.rng.one_in(5) {
            order.len() / 2 + 1
        } else {
            1 + self.rng.index(order.len() / 2)
        };
        let victims = &order[..count];

        match kind {
            Kind::Split
            | Kind::Ring
            | Kind::Star
            | Kind::Chain
            | Kind::Bridge
            | Kind::LoneLeader => self.cut(kind, order),
            Kind::OneWay => self.one_way(first, "lose all packets", |link| link.is_cut = true),
            Kind::ClosedPort => self.one_way(first, "block connections", |link| {
                link.is_port_closed = true
            }),
            Kind::Flap => {
                let phase = Duration::from_millis(100 + self.rng.below(1400));
                self.disturb(
                    |from, to| from == first || to == first,
                    |link| link.flap = Some(phase),
                );
                self.step(format!("the links of {first} flap every {phase:?}"));
                self.hold().await;
            }
            Kind::Loss => {
                let percent = 1 + self.rng.below(5);
                self.disturb(|_, _| true, |link| link.loss_percent = percent);
                self.step(format!("lose {percent} % of all packets"));
            }
            Kind::Delay => {
                let delay = Duration::from_millis(20 + self.rng.below(121));
                let is_all = !self.rng.one_in(3);
                self.disturb(
                    |from, to| is_all || victims.contains(&from) != victims.contains(&to),
                    |link| link.delay = delay,
                );
                let scope = if is_all {
                    "between all".to_owned()
                } else {
                    format!("to {victims:?}")
                };
                self.step(format!("round trips of {:?} {scope}", delay * 2));
            }
            Kind::IdleFlood => self.idle_flood(first).await?,
            Kind::Kill => self.end(victims, Signal::KILL).await?,
            Kind::KillKeyholder => self.kill_keyholders(victims)?,
            Kind::Stop => self.end(victims, Signal::TERM).await?,
            Kind::Freeze => self.freeze(victims),
            Kind::Lag => {
                self.end(&[first], Signal::TERM).await?;
                self.fill_log().await;
                self.bring_back(&[first]).await?;
            }
            Kind::Clock => {
                // In 30 years all certificates have expired.
                let jumps = [(HOUR, "+1 h"), (-HOUR, "-1 h"), (30 * YEAR, "+30 years")];
                let (offset, name) = jumps[self.rng.index(4).min(2)];
                self.jumped.insert(first);
                self.impair(&[first], &format!("clock {name}"), |machine| {
                    machine.switch(Switch::ClockOffset, offset)
                })?;
            }
            Kind::FullDisk => {
                let left = [0, 8, 24][self.rng.index(3)];
                self.impair(victims, &format!("{left} MiB of disk left"), |machine| {
                    machine.fill_disk(left << 20)
                })?;
            }
            Kind::Fsync => self.impair(victims, "fsync fails", |machine| {
                machine.switch(Switch::FsyncFails, 1)
            })?,
            Kind::Outage => self.outage(&order).await?,
            Kind::AcceptRestart => self.vouch(&order).await?,
            Kind::Add => self.try_change(None, true).await.map(drop)?,
            Kind::Remove => self.try_change(Some(first), false).await.map(drop)?,
            Kind::Replace => self.replace(&order).await?,
            Kind::Shrink => self.shrink(&order).await?,
            Kind::Move => self.move_all(&order).await?,
            Kind::SecondCluster => self.second_cluster().await?,
            Kind::Wipe | Kind::PutBack | Kind::Revert => self.go_back(kind, &order).await?,
            Kind::Rewind => self.rewind().await?,
            Kind::Stall => self.stall().await?,
            Kind::InitAgain => self.init_again().await?,
            Kind::Restore => self.restore(first).await?,
        }

        self.hold().await;
        Ok(())
    }

    /// The healthy members in the order in which a fault picks them: mostly the leader first.
    async fn draw_order(&mut self, kind: Kind) -> Vec<u64> {
        // The draws that follow must not depend on how many are healthy.
        let mut order: Vec<u64> = (1..self.stray()).collect();
        self.rng.shuffle(&mut order);
        order
            .retain(|number| self.members().contains(number) && self.machine(*number).is_healthy());

        let leader = self.leader().await;
        let is_leader_first = !self.rng.one_in(3) || kind == Kind::LoneLeader;
        order.sort_by_key(|number| (Some(*number) == leader) != is_leader_first);
        order
    }

    fn disturb(&mut self, is_hit: impl Fn(u64, u64) -> bool, change: impl Fn(&mut Link)) {
        for from in 1..self.stray() {
            for to in (1..self.stray()).filter(|to| *to != from && is_hit(from, *to)) {
                change(self.links.entry((from, to)).or_default());
            }
        }
    }

    /// Cuts all links between members but those of a topology.
    fn cut(&mut self, kind: Kind, mut order: Vec<u64>) {
        order.extend(self.members_that(|machine| !machine.is_healthy()));
        let last = order.len() - 1;
        let middle = order.len() / 2;
        let border = 1 + self.rng.index(middle);
        let is_shattered = self.rng.one_in(5);

        #[expect(clippy::wildcard_enum_match_arm, reason = "only topologies come here")]
        let is_kept = |low: usize, high: usize| match kind {
            Kind::Ring => high - low == 1 || high - low == last,
            Kind::Chain => high - low == 1,
            Kind::Star => low == middle || high == middle,
            Kind::Bridge => high <= middle || low >= middle,
            Kind::LoneLeader => high == 1 || low > 0 && high <= middle + 1,
            _ => !is_shattered && (high < border || low >= border),
        };

        let mut cuts = Vec::new();
        for (low, one) in order.iter().enumerate() {
            for (_, other) in order
                .iter()
                .enumerate()
                .filter(|(high, _)| low < *high && !is_kept(low, *high))
            {
                self.disturb(
                    |from, to| [(from, to), (to, from)].contains(&(*one, *other)),
                    |link| link.is_cut = true,
                );
                cuts.push(format!("{one}-{other}"));
            }
        }

        self.step(format!("{kind}: cut {}", cuts.join(" ")));
    }

    fn one_way(&mut self, node: u64, what: &str, change: impl Fn(&mut Link)) {
        let is_inbound = self.rng.one_in(2);
        self.disturb(
            |from, to| node == if is_inbound { to } else { from },
            change,
        );
        self.step(format!(
            "{what} {} {node}",
            if is_inbound { "to" } else { "from" }
        ));
    }

    async fn idle_flood(&mut self, number: u64) -> Result<(), Error> {
        let url = format!("{}/upcheck", self.victim(number).url());
        let tls = |files| client_config(&files, ALPN_API).map_err(FleetError::from);
        let flooder = tls(credentials(&self.operator, "admin"))?;
        let newcomer = tls(signer(&self.operator))?;
        let connect = async |tls| {
            let client = HttpsClient::new(tls, 1);
            let answer = client
                .request(
                    http::Method::GET,
                    &url,
                    &[],
                    bytes::Bytes::new(),
                    Duration::from_secs(5),
                )
                .await;
            answer
                .is_ok_and(|answer| answer.status == 200)
                .then_some(client)
        };

        self.step(format!("{CONNECTIONS_MAX} idle connections to {number}"));
        let mut connections = Vec::new();
        while connections.len() < CONNECTIONS_MAX
            && let Some(connection) = connect(flooder.clone()).await
        {
            connections.push(connection);
        }

        if connect(newcomer).await.is_none() {
            self.problems.push(format!(
                "{} idle connections of one client prevent another client from connecting to \
                 node {number}",
                connections.len()
            ));
        }
        Ok(())
    }

    pub fn freeze(&mut self, numbers: &[u64]) {
        // When a frozen process resumes, it sees its clocks jump.
        self.jumped.extend(numbers);
        if !numbers.is_empty() {
            numbers
                .iter()
                .for_each(|number| self.victim(*number).freeze(true));
            self.step(format!("freeze {numbers:?}"));
        }
    }

    fn impair(
        &mut self,
        numbers: &[u64],
        what: &str,
        apply: impl Fn(&Machine) -> std::io::Result<()>,
    ) -> Result<(), Error> {
        numbers
            .iter()
            .for_each(|number| self.victim(*number).is_impaired = true);
        self.step(format!("{what} on {numbers:?}"));

        Ok(numbers
            .iter()
            .try_for_each(|number| apply(self.machine(*number)))?)
    }

    /// Commits enough entries that the current ones are purged, as far as the links allow in a few
    /// seconds.
    pub async fn fill_log(&mut self) {
        self.settle().await;
        if let Some(leader) = self.leader().await {
            let entries = clients::exits(
                &self.recorder,
                leader,
                ENTRIES_KEPT,
                Duration::from_secs(12),
            )
            .await;
            self.step(format!("{entries} more entries are committed"));
        }
    }

    /// Starts or thaws these nodes.
    pub async fn bring_back(&mut self, numbers: &[u64]) -> Result<(), Error> {
        if !numbers.is_empty() {
            let down: Vec<u64> = numbers
                .iter()
                .copied()
                .filter(|number| !self.machine(*number).runs())
                .collect();
            numbers
                .iter()
                .for_each(|number| self.victim(*number).freeze(false));
            self.start(&down).await?;
            self.step(format!("bring back {numbers:?}"));
        }
        Ok(())
    }

    /// How many more disks may be lost before only a restore helps.
    pub fn disks_to_spare(&self) -> usize {
        let [voters] = &self.voters[..] else { return 0 };
        ((voters.len() - 1) / 2)
            .saturating_sub(self.members_that(|machine| machine.is_ruined).len())
    }

    /// Usually stops as many of the last of these nodes as the cluster tolerates. Returns the
    /// others and the stopped ones.
    pub async fn send_away<'n>(
        &mut self,
        numbers: &'n [u64],
    ) -> Result<(&'n [u64], &'n [u64]), Error> {
        let staying = if self.rng.one_in(4) {
            numbers.len()
        } else {
            numbers.len().min(self.members().len() / 2 + 1)
        };

        self.end(&numbers[staying..], Signal::TERM).await?;
        self.settle().await;
        Ok(numbers.split_at(staying))
    }

    async fn outage(&mut self, order: &[u64]) -> Result<(), Error> {
        self.end(order, Signal::KILL).await?;
        let missing = if self.rng.one_in(3) {
            (order.len() - 1) / 2
        } else {
            0
        };
        self.bring_back(&order[missing..]).await
    }

    async fn vouch(&mut self, order: &[u64]) -> Result<(), Error> {
        if self.disks_to_spare() == 0 || !self.members_that(|machine| machine.is_ruined).is_empty()
        {
            return Err(Error::NoRoom("the operator cannot vouch for these disks"));
        }

        self.end(&self.members_that(Machine::runs), Signal::KILL)
            .await?;
        self.bring_back(&order[..1]).await?;
        self.hold().await;

        self.step(format!("cluster accept-restart on {}", order[0]));
        self.accept_restart(order[0]).await?;
        self.bring_back(&order[1..]).await
    }

    /// Tries a membership change, which the current faults may make fail. Returns whether it was
    /// made.
    async fn try_change(&mut self, old: Option<u64>, with_new: bool) -> Result<bool, Error> {
        let new = self.spare().filter(|_| with_new);
        if self.voters.len() > 1
            || with_new && new.is_none()
            || !with_new && self.members().len() == 1
        {
            return Err(Error::NoRoom(
                "another membership change is in progress, or no machine is left for this one",
            ));
        }

        let may_fail = !self.links.is_empty() || !self.members().is_subset(&self.serving());
        match self.change(old, new).await {
            Ok(()) => self.settle().await,
            Err(Error::Command(reason)) if may_fail => {
                self.step(reason);
                return Ok(false);
            }
            Err(error) => return Err(error),
        }

        Ok(true)
    }

    async fn replace(&mut self, order: &[u64]) -> Result<(), Error> {
        let (staying, away) = self.send_away(order).await?;
        if self.try_change(Some(staying[0]), true).await? && !self.rng.one_in(3) {
            let lost: Vec<u64> = staying[1..]
                .iter()
                .copied()
                .take(self.disks_to_spare())
                .collect();
            self.lose(&lost).await?;
        }

        self.bring_back(away).await
    }

    /// These machines never come back.
    pub async fn lose(&mut self, numbers: &[u64]) -> Result<(), Error> {
        numbers
            .iter()
            .for_each(|number| self.victim(*number).is_ruined = true);
        self.end(numbers, Signal::KILL).await
    }

    async fn shrink(&mut self, order: &[u64]) -> Result<(), Error> {
        let mut leaving: Vec<u64> = self.members_that(|machine| !machine.is_healthy());
        leaving.extend(order);
        leaving.sort_by_key(|number| self.serving().contains(number));

        for number in leaving {
            if !self
                .try_change(Some(number), self.members().len() == 1)
                .await?
            {
                break;
            }
        }
        Ok(())
    }

    async fn move_all(&mut self, order: &[u64]) -> Result<(), Error> {
        // The others must hear of the new address, and see the node there.
        let is_open = |ends| {
            self.links
                .get(&ends)
                .is_none_or(|link| link.is_up() && !link.is_port_closed)
        };
        let serving = &self.serving() & &self.members();
        let has_contact = |node: &u64| {
            serving
                .iter()
                .any(|to| to != node && is_open((*node, *to)) && is_open((*to, *node)))
        };

        let moving: Vec<u64> = order
            .iter()
            .copied()
            .filter(|node| serving.contains(node) && has_contact(node))
            .collect();
        if moving.is_empty() {
            return Err(Error::NoRoom(
                "no node is able to announce a new address to the others",
            ));
        }

        for number in moving {
            self.end(&[number], Signal::TERM).await?;
            self.victim(number).peer_port += 1;
            self.start(&[number]).await?;
            self.step(format!(
                "{number} moves to {}",
                self.machine(number).peer_addr()
            ));

            self.settle().await;
            if !self.serving().contains(&number) {
                break;
            }
        }
        Ok(())
    }
}
