//! Fetches the audit anchors from the nodes of a cluster.

use consigner_client::{CallError, ClusterClient, QUICK_TIMEOUT};
use consigner_rules::command::AuditAnchor;
use consigner_wire::{AnchorEntry, Data, path};
use std::collections::BTreeMap;

/// The merged answers of all endpoints.
#[derive(Debug, Clone, Default)]
pub struct Anchors {
    /// The newest anchor for each node and key.
    pub anchors: Vec<AuditAnchor>,
    /// Nodes that did not answer, with the reason.
    pub unreachable: Vec<String>,
}

/// Fetches and merges the anchors of all endpoints, keeping the newest one per node and key.
///
/// Every endpoint is queried, because an attacker who controls a node's disk may control that
/// node's responses too. Fails if no endpoint answers, or if two report different hashes for one
/// line.
pub async fn fetch_anchors(client: &ClusterClient) -> Result<Anchors, CallError> {
    let mut merged = Anchors::default();
    let mut newest: BTreeMap<(u64, [u8; 32]), AuditAnchor> = BTreeMap::new();
    let mut failure = CallError::NoEndpoint;
    let mut any_answered = false;

    for endpoint in client.endpoints() {
        let anchors = match fetch_from_node(&client.only(endpoint)).await {
            Ok(anchors) => anchors,
            Err(error) => {
                merged.unreachable.push(format!(
                    "{endpoint}: {}",
                    consigner_base::error::one_line(&error)
                ));
                failure = failure.or(error);
                continue;
            }
        };

        any_answered = true;
        for anchor in anchors {
            let existing = newest
                .entry((anchor.node, anchor.public_key))
                .or_insert(anchor.clone());
            if existing.sequence == anchor.sequence && existing.hash != anchor.hash {
                let reason = format!(
                    "it reports a conflicting hash for line {} of node {}",
                    anchor.sequence, anchor.node
                );
                return Err(CallError::Answer {
                    url: endpoint.clone(),
                    reason,
                });
            }

            if anchor.sequence > existing.sequence {
                *existing = anchor;
            }
        }
    }

    merged.anchors = newest.into_values().collect();
    if any_answered {
        Ok(merged)
    } else {
        Err(failure)
    }
}

async fn fetch_from_node(client: &ClusterClient) -> Result<Vec<AuditAnchor>, CallError> {
    let response = client.get_json(path::AUDIT_ANCHORS, QUICK_TIMEOUT).await?;
    let list: Data<AnchorEntry> = response.json()?;

    list.data
        .iter()
        .map(parse_anchor)
        .collect::<Option<Vec<AuditAnchor>>>()
        .ok_or_else(|| CallError::Answer {
            url: response.url.clone(),
            reason: "malformed audit anchor".to_owned(),
        })
}

fn parse_anchor(entry: &AnchorEntry) -> Option<AuditAnchor> {
    Some(AuditAnchor {
        node: entry.node,
        public_key: decode_hex32(&entry.public_key)?,
        sequence: entry.sequence,
        hash: decode_hex32(&entry.hash)?,
    })
}

fn decode_hex32(hex: &str) -> Option<[u8; 32]> {
    hex::decode(hex).ok()?.try_into().ok()
}
