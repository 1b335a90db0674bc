//! `consigner keyholder unlock`: gives each keyholder the key file of the local sealer, which no
//! node gets to see.

use crate::access::AccessArgs;
use crate::enclave::EnclaveArgs;
use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_base::error::one_line;
use consigner_client::job::{failed, usage};
use consigner_client::keyholder::{self, KeyholderEvidence, Visit};
use consigner_client::{CallError, ClusterClient, RETRY_PAUSE};
use consigner_keys::MasterKey;
use consigner_keys::keyholder::Parcel;
use consigner_operator_keys::trust::{Accepted, Encryption, Trust, TrustError};
use consigner_wire::{KeyholderStatus, Unlock};
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long to wait for a keyholder that is still starting.
const START_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const EXAMPLES: &str = "Examples:
  consigner keyholder unlock --profile mainnet --key-file sealing.key --pcr0 \"$PCR0\"
  consigner keyholder unlock --profile mainnet --key-file sealing.key --unattested

It contacts every endpoint and every member. Run it again after a keyholder has restarted;
repeating it is harmless.
Exit codes: 0 every keyholder has the master key and has decrypted all keys, 1 none has, 2 usage,
3 some have (each node is reported).";

#[derive(Debug, Args)]
pub(super) struct UnlockArgs {
    /// Key file of the local sealer
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Accept a keyholder that is an ordinary process, not an enclave. This trusts the node to
    /// report its keyholder's key correctly
    #[arg(long, conflicts_with_all = ["pcr0", "pcr8", "root_ca"])]
    unattested: bool,
    #[command(flatten)]
    enclave: EnclaveArgs,
    #[command(flatten)]
    access: AccessArgs,
}

/// What happened at one node.
#[derive(Debug, Default, Serialize)]
struct NodeReport {
    node: Option<u64>,
    url: Option<String>,
    status: Status,
    encryption: Option<Encryption>,
    /// Whether the key file is the one that the keyholder was started or built with.
    own_master_key: Option<bool>,
    /// Whether the keyholder has unsealed all of the cluster's keys.
    keys_open: Option<bool>,
    keys: Option<u64>,
    message: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Unlocked,
    /// The node has no keyholder.
    Skipped,
    #[default]
    Error,
}

pub(super) async fn main(args: UnlockArgs) -> CommandResult {
    crate::keys::harden_or_warn();
    let trust = args.enclave.trust(&args.access)?;
    let client = args.access.admin_client()?;
    let client = client.unchecked("each keyholder gives its own evidence");
    let key = MasterKey::from_key_file(&args.key_file)
        .map_err(|source| usage(format!("--key-file: {}", one_line(&source))))?;

    let unlocker = Unlocker {
        key,
        trust,
        accepts_unattested: args.unattested,
    };

    let visits = keyholder::visit_all(&client, async |node, evidence| {
        unlocker.unlock(node, evidence).await
    })
    .await;

    let reports: Vec<NodeReport> = visits
        .into_iter()
        .map(|Visit { node, url, outcome }| NodeReport {
            node,
            url,
            ..outcome.unwrap_or_else(error_report)
        })
        .collect();
    if !args.access.print_if_json(&json!({ "data": reports })) {
        reports.iter().for_each(NodeReport::print);
    }

    let count = |status| {
        reports
            .iter()
            .filter(|report| report.status == status)
            .count()
    };
    let errors = count(Status::Error);
    match count(Status::Unlocked) + errors {
        0 => Err(failed(
            "no node has a keyholder; set keys.keyholder.address",
        )),
        total => Ok(Exit::from_failures(errors, total)),
    }
}

struct Unlocker {
    key: MasterKey,
    trust: Trust,
    accepts_unattested: bool,
}

impl Unlocker {
    /// Unlocks one keyholder. Retries with a fresh attestation while the keyholder is starting, or
    /// if it has restarted since `evidence` was fetched.
    async fn unlock(&self, node: &ClusterClient, mut evidence: KeyholderEvidence) -> NodeReport {
        let started = Instant::now();

        loop {
            match self.try_unlock(node, &evidence).await {
                Ok(node_report) => return node_report,
                Err(reason) if started.elapsed() > START_TIMEOUT => return error_report(reason),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }

            match keyholder::show(node).await {
                Ok(latest) if latest.report.node == evidence.report.node => evidence = latest,
                // The request failed, or a load balancer routed it to another node; try a new
                // connection.
                Ok(_) | Err(_) => node.reconnect(),
            }
        }
    }

    /// Returns `Err` only for transient failures.
    async fn try_unlock(
        &self,
        node: &ClusterClient,
        evidence: &KeyholderEvidence,
    ) -> Result<NodeReport, String> {
        let current_status = evidence.report.status.as_ref();

        let accepted = match self.trust.verify_evidence(evidence) {
            Ok(accepted) => accepted,
            Err(TrustError::NoKeyholder) => Accepted::Node,
            Err(TrustError::Down(cause)) => return Err(cause),
            Err(rejection) => return Ok(error_report(format!("nothing was sent: {rejection}"))),
        };
        let Some(&recipient) = accepted.recipient() else {
            return Ok(NodeReport {
                status: Status::Skipped,
                message: "it has no keyholder".to_owned(),
                ..NodeReport::default()
            });
        };

        if matches!(accepted, Accepted::Process(_))
            && let Some(cause) = self.reason_to_refuse_process(current_status)
        {
            return Ok(error_report(format!("nothing was sent: {cause}")));
        }

        let parcel =
            Parcel::of_master_key(&self.key, &recipient).map_err(|cause| cause.to_string())?;
        let request = Unlock {
            recipient,
            parcel: parcel.into(),
        };
        match keyholder::unlock(node, &request).await {
            Ok(status) => Ok(self.build_report(accepted.encryption(), &status)),
            Err(
                cause @ CallError::Status {
                    status: StatusCode::MISDIRECTED_REQUEST,
                    ..
                },
            ) => Err(one_line(&cause)),
            Err(cause) if cause.is_transient() => Err(one_line(&cause)),
            Err(cause) => Ok(error_report(one_line(&cause))),
        }
    }

    fn reason_to_refuse_process(&self, status: Option<&KeyholderStatus>) -> Option<String> {
        if !self.accepts_unattested {
            let reason = "the keyholder presented no attestation document; if it is meant to be a process, add --unattested";
            return Some(reason.to_owned());
        }

        // A keyholder process adopts the first master key it receives and seals new keys under it,
        // so refuse to send it one that the cluster's keys do not use.
        let KeyholderStatus {
            own_master_key,
            needed_master_keys: needed,
            ..
        } = status?;
        let fingerprint = self.fingerprint();
        let would_adopt_wrong_key =
            own_master_key.is_none() && !needed.is_empty() && !needed.contains(&fingerprint);
        would_adopt_wrong_key.then(|| {
            format!(
                "the key file is master key {fingerprint}, but the cluster's keys need {}. Use \
                 the key file of that master key. To change to a new master key, start the \
                 keyholder with it as its --key-file",
                needed.join(" and ")
            )
        })
    }

    fn build_report(&self, encryption: Encryption, status: &KeyholderStatus) -> NodeReport {
        let fingerprint = self.fingerprint();
        let is_own = status.own_master_key.as_ref() == Some(&fingerprint);
        let is_needed = status.needed_master_keys.contains(&fingerprint);
        let keys_open = status.closed_keys == 0;

        let attestation_text = if encryption == Encryption::Attested {
            "attested enclave"
        } else {
            "not attested"
        };
        let master_key_text = match (is_own, is_needed) {
            (true, _) => "is the keyholder's own",
            (false, true) => "is not the keyholder's own, so it is used only to decrypt keys",
            (false, false) => {
                "is not the one that the keyholder was started or built with, and decrypts no \
                 keys; check --key-file"
            }
        };
        let keys_text = match &status.why_closed {
            Some(reason) => format!("{} keys are decrypted; {reason}", status.keys),
            None if status.keys == 0 => "the cluster has no keys yet".to_owned(),
            None => format!("all {} keys are decrypted", status.keys),
        };

        NodeReport {
            status: if (is_own || is_needed) && keys_open {
                Status::Unlocked
            } else {
                Status::Error
            },
            encryption: Some(encryption),
            own_master_key: Some(is_own),
            keys_open: Some(keys_open),
            keys: Some(status.keys),
            message: format!(
                "{attestation_text}; master key {fingerprint} {master_key_text}; {keys_text}"
            ),
            ..NodeReport::default()
        }
    }

    fn fingerprint(&self) -> String {
        hex::encode(self.key.fingerprint())
    }
}

fn error_report(message: String) -> NodeReport {
    NodeReport {
        message,
        ..NodeReport::default()
    }
}

impl NodeReport {
    fn print(&self) {
        let status = match self.status {
            Status::Unlocked => "unlocked",
            Status::Skipped => "skipped",
            Status::Error => "error",
        };
        let url = output::cell(self.url.as_ref());
        output::line(&format!(
            "{status:<8}  node {}  {url}: {}",
            output::cell(self.node),
            self.message
        ));
    }
}
