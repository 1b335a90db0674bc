//! Safety, judged from outside: by true time and with every disk in view.

use super::X;
use super::calls::{Call, Question};
use super::log::{Disk, commands};
use super::node::Node;
use crate::consensus::raft_types::Entry;
use crate::election::messages::Now;
use crate::keyring::wait::LEASES_WAITED;
use consigner_rules::slashing::AgreedDuty;
use consigner_rules::{Command, Root, Verdict};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Oracle {
    /// Each entry, and when it was first applied anywhere.
    agreed: Vec<(Now, Entry)>,
    pub signed: Vec<(AgreedDuty, Root)>,
    /// What nodes held before they were wiped or put back.
    pub lost: Vec<(u64, Disk)>,
    /// Whether a rollback may have cost committed entries. There is no single log then, but still
    /// no rival may be signed.
    pub may_fork: bool,
}

impl Oracle {
    pub fn went_back(&self, id: u64) -> bool {
        self.lost_by(id).next().is_some()
    }

    pub fn lost_by(&self, id: u64) -> impl Iterator<Item = &Disk> {
        self.lost
            .iter()
            .filter(move |(node, _)| *node == id)
            .map(|(_, disk)| disk)
    }

    /// Whether a rollback keeps `peer` from working with `node`, although `node` may never be told
    /// to stop.
    pub fn shuns(&self, peer: &Node, node: &Node) -> bool {
        let Disk {
            boot, boots, log, ..
        } = &node.disk;
        let known = peer.disk.boots[node.id as usize];
        let is_old_start =
            known.is_some_and(|known| known != *boot && known.counter >= boot.counter);
        let is_behind = peer
            .acked
            .required_position(node.id, None, node.disk.term())
            .is_rolled_back(node.disk.last(), node.disk.term());
        // A process that was reverted with its memory says no hello, so nobody tells it of newer
        // starts again.
        let has_forgotten_peer =
            node.is_reverted && boots[peer.id as usize] != Some(peer.disk.boot);
        let is_rewritten =
            |(ours, theirs): (&Entry, &Entry)| ours.log_id == theirs.log_id && ours != theirs;

        self.went_back(node.id)
            && (is_old_start
                || is_behind
                || has_forgotten_peer
                || log.iter().zip(&peer.disk.log).any(is_rewritten))
    }

    pub fn check_applied(&mut self, now: Now, id: u64, entry: Entry) {
        let Some((_, agreed)) = self.agreed.get(entry.log_id.index as usize) else {
            return self.agreed.push((now, entry));
        };
        assert!(
            self.may_fork || *agreed == entry,
            "the agreed entry {} is lost: node {id} applies {}",
            agreed.log_id,
            entry.log_id
        );
    }

    /// A deletion counts on this when it cannot reach a node (S6).
    pub fn check_lease(&self, now: Now, node: &Node) {
        let Some((since, missed)) = self.agreed.get(node.disk.applied) else {
            return;
        };

        let is_stale = now > *since + X * LEASES_WAITED && node.lease.is_alive();
        assert!(
            self.may_fork || !is_stale,
            "node {} serves under a stale lease: it lacks {} of {since:?}",
            node.id,
            missed.log_id
        );
    }

    pub fn check_followed(&self, node: &Node, call: &Call) {
        if let Question::Append(append, _) = &call.question
            && self.went_back(call.from)
        {
            let has_forgotten = append.leader_last < node.disk.committed();
            assert!(
                !has_forgotten,
                "node {} follows node {}, which has lost agreed entries",
                node.id, call.from
            );
        }
    }

    pub fn check_signed(&mut self, nodes: &BTreeMap<u64, Node>, id: u64, verdict: &Verdict) {
        let Verdict {
            duty, signing_root, ..
        } = *verdict;

        let has_rival = self
            .signed
            .iter()
            .any(|(signed, root)| *signed == duty && *root != signing_root);
        assert!(!has_rival, "node {id} signs a rival of {duty:?}");
        self.signed.push((duty, signing_root));

        let is_record = |command: &Command| match command {
            Command::Sign(intent) => (intent.duty, intent.signing_root) == (duty, signing_root),
            _ => false,
        };
        let holds = |disk: &Disk| {
            !disk.is_wiped() && disk.log.iter().rev().flat_map(commands).any(is_record)
        };

        // A disk may go back while its acknowledgement travels.
        let is_held = nodes[&id]
            .is_quorum(|voter| holds(&nodes[&voter].disk) || self.lost_by(voter).any(holds));
        assert!(is_held, "node {id} signs {duty:?}, which no quorum holds");
    }
}
