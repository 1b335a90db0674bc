//! Timestamped samples of `GET /admin/v1/history/export` and `GET /admin/v1/cluster/status`, parsed
//! independently of the product's interchange reader.

use consigner_rules::{Epoch, PublicKey, Root, Slot};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// One validator's watermarks in an export.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// Greatest slot and its root, if one is given.
    pub block: Option<(Slot, Option<Root>)>,
    /// Greatest source epoch.
    pub source: Option<Epoch>,
    /// Greatest target epoch and its root, if one is given.
    pub target: Option<(Epoch, Option<Root>)>,
}

/// One export of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportSample {
    pub node: u64,
    /// When it was asked.
    pub asked_at: Duration,
    /// When the answer was complete.
    pub answered_at: Duration,
    /// By validator.
    pub marks: BTreeMap<PublicKey, Marks>,
}

/// The state of one node, as reported by itself or another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusSample {
    pub node: u64,
    /// When the answer was complete.
    pub at: Duration,
    /// Last applied index.
    pub applied_index: Option<u64>,
    /// State digest at that index.
    pub digest: String,
    /// Last index in its newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Whether it reports being leader.
    pub is_leader: bool,
    /// Whether it reports being ready.
    pub is_ready: bool,
}

#[derive(Deserialize)]
struct File {
    data: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    pubkey: PublicKey,
    signed_blocks: Vec<Block>,
    signed_attestations: Vec<Attestation>,
}

#[derive(Deserialize)]
struct Block {
    slot: String,
    signing_root: Option<Root>,
}

#[derive(Deserialize)]
struct Attestation {
    source_epoch: String,
    target_epoch: String,
    signing_root: Option<Root>,
}

/// Parses the watermarks of every validator in an interchange file.
pub fn marks(text: &[u8]) -> Result<BTreeMap<PublicKey, Marks>, String> {
    let file: File = serde_json::from_slice(text).map_err(|error| error.to_string())?;

    let mut by_validator: BTreeMap<PublicKey, Marks> = BTreeMap::new();
    for entry in file.data {
        let marks = by_validator.entry(entry.pubkey).or_default();
        for block in entry.signed_blocks {
            raise(&mut marks.block, number(&block.slot)?, block.signing_root);
        }
        for vote in entry.signed_attestations {
            marks.source = marks.source.max(Some(number(&vote.source_epoch)?));
            raise(
                &mut marks.target,
                number(&vote.target_epoch)?,
                vote.signing_root,
            );
        }
    }

    Ok(by_validator)
}

fn raise(mark: &mut Option<(u64, Option<Root>)>, number: u64, root: Option<Root>) {
    if mark.is_none_or(|(greatest, _)| number > greatest) {
        // An export has zeros where it knows no root.
        *mark = Some((number, root.filter(|root| *root != Root([0; 32]))));
    }
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|error| format!("{text:?}: {error}"))
}

#[derive(Deserialize)]
struct ClusterStatus {
    nodes: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: u64,
    status: Option<Status>,
}

#[derive(Deserialize)]
struct Status {
    role: String,
    term: u64,
    applied_index: Option<u64>,
    #[serde(default)]
    snapshot_index: Option<u64>,
    digest: String,
    ready: bool,
}

/// Parses an answer of `/admin/v1/cluster/status`; members that did not answer are left out.
pub fn statuses(text: &[u8], at: Duration) -> Result<Vec<StatusSample>, String> {
    let status: ClusterStatus = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let sample = |member: Member| {
        let Status {
            role,
            term,
            applied_index,
            snapshot_index,
            digest,
            ready,
        } = member.status?;
        let is_leader = role == "leader";
        let is_ready = ready;
        Some(StatusSample {
            node: member.id,
            at,
            applied_index,
            snapshot_index,
            digest,
            term,
            is_leader,
            is_ready,
        })
    };

    Ok(status.nodes.into_iter().filter_map(sample).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_reduced_to_its_greatest_marks() {
        let key = PublicKey([7; 48]);
        let root = Root([9; 32]);
        let text = format!(
            r#"{{"metadata":{{"interchange_format_version":"5","genesis_validators_root":"{root}"}},"data":[
            {{"pubkey":"{key}","signed_blocks":[{{"slot":"3"}},{{"slot":"5","signing_root":"{root}"}}],
            "signed_attestations":[{{"source_epoch":"2","target_epoch":"3"}},{{"source_epoch":"1","target_epoch":"4","signing_root":"{root}"}}]}}]}}"#
        );
        let expected = Marks {
            block: Some((5, Some(root))),
            source: Some(2),
            target: Some((4, Some(root))),
        };

        assert_eq!(
            marks(text.as_bytes()).unwrap(),
            BTreeMap::from([(key, expected)])
        );
        assert!(marks(b"{}").is_err());

        let unknown_roots = text.replace(&root.to_string(), &Root([0; 32]).to_string());
        let found = marks(unknown_roots.as_bytes()).unwrap()[&key];
        assert_eq!(
            (found.block, found.target),
            (Some((5, None)), Some((4, None)))
        );
    }

    #[test]
    fn a_status_names_the_members_that_answered() {
        let text = br#"{"node":1,"nodes":[{"id":1,"status":{"applied_index":4,"digest":"0xab","role":"leader",
            "term":2,"ready":true,"version":"0.1.0"}},{"id":2,"error":"no answer"}]}"#;

        let found = statuses(text, Duration::ZERO).unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(
            (found[0].node, found[0].applied_index, found[0].is_leader),
            (1, Some(4), true)
        );
        assert!(statuses(b"[]", Duration::ZERO).is_err());
    }
}
