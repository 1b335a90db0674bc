//! Key transfer between enclaves. An enclave that cannot decrypt the keys by itself gets the master
//! keys and data keys from another member's enclave.
//!
//! The nodes only relay the attestation document in one direction and the parcels in the other. The
//! enclave that holds the keys decides whether to release them.

use consigner_api::audit::{Actor, AuditRateLimit, Auditor, Event, Operation, Outcome};
use consigner_base::backoff::Backoff;
use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::until_next_multiple;
use consigner_keyholder::attestation::DOCUMENT_BYTES_MAX;
use consigner_keyholder::identity;
use consigner_keys::Keyholder;
use consigner_keys::keyholder::{Answer, HandOver, KeyholderError, Request};
use consigner_keys::sealing::LOCAL_SEALER;
use consigner_raft::{Maintenance, OnKeyholderCall};
use consigner_rules::codec;
use consigner_signer::NodeKeys;
use consigner_status::Member;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// Answers other members' requests for keys.
pub(in crate::serve) fn request_handler(
    keyholder: Arc<Keyholder>,
    audit: Auditor,
) -> OnKeyholderCall {
    Arc::new(move |caller, document| {
        let keyholder = Arc::clone(&keyholder);
        let audit = audit.clone();
        Box::pin(async move {
            let secrets = export_keys(&keyholder, document).await?;
            let summary = describe_key_counts(&secrets);
            let reason = format!("{summary} handed over to the enclave of node {caller}");
            audit_transfer(&audit, &reason);
            Ok(codec::encode(&secrets))
        })
    })
}

async fn export_keys(keyholder: &Keyholder, document: Vec<u8>) -> Result<HandOver> {
    if !keyholder.is_enclave()? {
        bail!("its keyholder is not an enclave");
    }
    if document.len() > DOCUMENT_BYTES_MAX {
        bail!(
            "the attestation document is too large ({} bytes)",
            document.len()
        );
    }

    let Answer::HandOver(secrets) = keyholder.ask(Request::HandOver(document.into())).await? else {
        return Err(KeyholderError::Unexpected.into());
    };
    if secrets == HandOver::default() {
        bail!("its enclave has no keys either");
    }

    Ok(secrets)
}

/// Requests keys from the other members whenever this node's enclave lacks some. Never returns.
pub(super) async fn request_missing_keys(
    cluster: &Maintenance,
    keys: &NodeKeys,
    keyholder: &Keyholder,
    audit: &Auditor,
) {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    let mut last_errors = BTreeMap::new();
    let mut last_enclave = None;

    loop {
        // Identifies the current enclave if it lacks keys; `None` if there is nothing to request.
        let keyless_enclave = keyholder
            .recipient()
            .ok()
            .filter(|_| lacks_keys(keys, keyholder));
        // Back off only while the same enclave keeps lacking keys.
        let previous_enclave = std::mem::replace(&mut last_enclave, keyless_enclave);
        if previous_enclave != keyless_enclave || keyless_enclave.is_none() {
            backoff.reset();
        }

        for (node, member) in cluster.other_members() {
            if !lacks_keys(keys, keyholder) {
                break;
            }
            let result = fetch_keys_from(cluster, (node, &member), keys, keyholder)
                .await
                .map_err(|error| error.to_string());
            match result {
                Ok(summary) => audit_transfer(
                    audit,
                    &format!("{summary} taken over from the enclave of node {node}"),
                ),
                Err(reason) if last_errors.get(&node) == Some(&reason) => {}
                Err(reason) => {
                    tracing::warn!(
                        node,
                        why = reason,
                        "could not fetch the keys for this node's enclave from another member"
                    );
                    last_errors.insert(node, reason);
                }
            }
        }

        // Cut the pause short if the enclave is replaced: the new one should not inherit the
        // backoff.
        let pause_until = tokio::time::Instant::now() + backoff.next_pause();
        let is_enclave_replaced = || {
            let current_enclave = keyholder.recipient().ok();
            keyless_enclave.is_some() && current_enclave != keyless_enclave
        };
        while tokio::time::Instant::now() < pause_until && !is_enclave_replaced() {
            tokio::time::sleep(until_next_multiple(POLL_INTERVAL)).await;
        }
    }
}

/// Whether the keyholder is an enclave that needs keys from another member: either its sealer has
/// failed to decrypt a data key, or it has no master key with which to wrap a new one.
fn lacks_keys(keys: &NodeKeys, keyholder: &Keyholder) -> bool {
    if !keyholder.is_enclave().unwrap_or(false) {
        return false;
    }

    let lacks_master_key = keyholder
        .status()
        .is_some_and(|status| status.own_master_key.is_none());
    let status = keys.status();

    let has_undecryptable_data_key = status
        .data_keys
        .iter()
        .any(|data_key| !data_key.open && (data_key.error.is_some() || !status.is_opening));

    has_undecryptable_data_key || (lacks_master_key && keys.sealer_in_use() == LOCAL_SEALER)
}

async fn fetch_keys_from(
    cluster: &Maintenance,
    source_member: (u64, &Member),
    keys: &NodeKeys,
    keyholder: &Keyholder,
) -> Result<String> {
    let document = keyholder
        .attest(identity::nonce()?)
        .await?
        .document
        .context("this keyholder is not an enclave")?;
    let response = cluster
        .ask_keyholder(source_member, document.into_vec())
        .await?;
    let secrets = codec::decode(&response)?;

    let summary = describe_key_counts(&secrets);
    keys.import_hand_over(secrets).await?;
    Ok(summary)
}

fn describe_key_counts(secrets: &HandOver) -> String {
    format!(
        "{} master keys and {} data keys",
        secrets.master_keys.len(),
        secrets.data_keys.len()
    )
}

fn audit_transfer(audit: &Auditor, reason: &str) {
    let actor = Actor::node();
    audit.record_rate_limited(
        AuditRateLimit::Keyholder,
        &Event::new(&actor, Operation::Keyholder, Outcome::Done, reason),
    );
}
