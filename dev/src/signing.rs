//! Builds and sends sign requests as a validator client would, for the tour and the benchmark.
//!
//! Nodes are not trusted: [`Chain::verify`] computes the signing root itself.

use bytes::Bytes;
use consigner_client::{Answer, CallError, ClusterClient, LONG_TIMEOUT};
use consigner_rules::network::Fork;
use consigner_rules::{Epoch, Network, PublicKey, Root, SignRequest, Signature, Slot};
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde::Deserialize;
use std::fmt::{self, Write as _};
use std::time::Duration;

/// Slightly above a validator client's timeout (Teku: 5 s), so that late responses are still seen.
pub const SIGN_DEADLINE: Duration = Duration::from_secs(6);

/// A chain to sign for.
#[derive(Debug, Clone)]
pub struct Chain {
    network: Network,
    genesis_validators_root: Root,
}

/// A sign request: the validator's public key and the message to sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duty {
    pub public_key: PublicKey,
    /// The JSON body.
    pub body: Bytes,
}

impl Duty {
    pub(crate) fn path(&self) -> String {
        format!("/api/v1/eth2/sign/{}", self.public_key)
    }
}

/// The response to a sign request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Signed {
    /// A signature, not checked yet.
    Signature(Signature),
    /// 412: permanently refused.
    Refused(String),
    /// 307 to this URL.
    Redirect(String),
    /// Any other status.
    Other(StatusCode, String),
}

impl Signed {
    pub(crate) fn read(answer: &Answer) -> Result<Self, CallError> {
        let status = answer.response.status;
        Ok(match status {
            StatusCode::OK => Self::Signature(answer.json::<SignatureBody>()?.signature),
            StatusCode::PRECONDITION_FAILED => Self::Refused(answer.message()),
            StatusCode::TEMPORARY_REDIRECT => {
                let location = answer.response.headers.get(http::header::LOCATION);
                Self::Redirect(
                    location
                        .and_then(|value| value.to_str().ok())
                        .unwrap_or_default()
                        .to_owned(),
                )
            }
            _ => Self::Other(status, answer.message()),
        })
    }
}

impl fmt::Display for Signed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signature(_) => formatter.write_str("a signature"),
            Self::Refused(reason) => write!(formatter, "412 {reason}"),
            Self::Redirect(location) => write!(formatter, "307 to {location}"),
            Self::Other(status, message) => write!(formatter, "{status} {message}"),
        }
    }
}

/// Source and target of an attestation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// Slot that is voted for.
    pub slot: Slot,
    /// Source epoch.
    pub source: Epoch,
    /// Target epoch.
    pub target: Epoch,
    /// The seed of the block root: votes with the same `head` vote for the same block.
    pub head: u64,
}

/// The JSON form of a signature response.
#[derive(Deserialize)]
struct SignatureBody {
    signature: Signature,
}

impl Chain {
    #[must_use]
    pub const fn new(network: Network, genesis_validators_root: Root) -> Self {
        Self {
            network,
            genesis_validators_root,
        }
    }

    #[must_use]
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// An epoch at which all scheduled forks are active, so that requests use the newest shapes.
    #[must_use]
    pub fn newest_fork_epoch(&self) -> Epoch {
        let scheduled = Fork::ALL
            .iter()
            .filter(|fork| self.network.is_scheduled(**fork));
        scheduled
            .map(|fork| self.network.fork_epoch(*fork))
            .max()
            .unwrap_or(0)
    }

    /// First slot of an epoch.
    #[must_use]
    pub const fn first_slot(&self, epoch: Epoch) -> Slot {
        epoch * self.network.slots_per_epoch()
    }

    /// `ATTESTATION`.
    #[must_use]
    pub fn attestation(&self, vote: &Vote) -> Bytes {
        let payload = format!(r#""attestation":{}"#, attestation_data(vote));
        self.request_body("ATTESTATION", vote.slot, &payload)
    }

    /// Whether blocks of this slot are signed by their header; older forks send the whole block.
    #[must_use]
    pub fn signs_headers(&self, slot: Slot) -> bool {
        self.network.fork_at_slot(slot) >= Fork::Bellatrix
    }

    /// `BLOCK_V2` with a header; see [`Self::signs_headers`].
    #[must_use]
    pub fn block(&self, slot: Slot, head: u64) -> Bytes {
        let version = self.network.fork_at_slot(slot).name();
        let payload = format!(
            r#""beacon_block":{{"version":"{version}","block_header":{{"slot":"{slot}","proposer_index":"1","parent_root":"{}","state_root":"{}","body_root":"{}"}}}}"#,
            synthetic_root(b'p', head),
            synthetic_root(b's', head),
            synthetic_root(b'b', head)
        );
        self.request_body("BLOCK_V2", slot, &payload)
    }

    /// `RANDAO_REVEAL`.
    #[must_use]
    pub fn randao(&self, slot: Slot) -> Bytes {
        let payload = format!(
            r#""randao_reveal":{{"epoch":"{}"}}"#,
            self.network.epoch_at_slot(slot)
        );
        self.request_body("RANDAO_REVEAL", slot, &payload)
    }

    /// `AGGREGATION_SLOT`: the selection proof of an aggregator.
    #[must_use]
    pub fn selection_proof(&self, slot: Slot) -> Bytes {
        self.request_body(
            "AGGREGATION_SLOT",
            slot,
            &format!(r#""aggregation_slot":{{"slot":"{slot}"}}"#),
        )
    }

    /// `AGGREGATE_AND_PROOF_V2` in the shape of the slot's fork.
    #[must_use]
    pub fn aggregate_and_proof(
        &self,
        vote: &Vote,
        aggregator: u64,
        selection_proof: &Signature,
    ) -> Bytes {
        let fork = self.network.fork_at_slot(vote.slot);
        let mut aggregate = format!(
            r#"{{"aggregation_bits":"0x03","data":{},"signature":"{selection_proof}""#,
            attestation_data(vote)
        );
        if fork >= Fork::Electra {
            let committee_bytes = self
                .network
                .preset()
                .max_committees_per_slot
                .div_ceil(8)
                .max(1);
            let bits: String = (0..committee_bytes)
                .map(|byte| if byte == 0 { "01" } else { "00" })
                .collect();
            let _infallible = write!(aggregate, r#","committee_bits":"0x{bits}""#);
        }

        let payload = format!(
            r#""aggregate_and_proof":{{"version":"{}","data":{{"aggregator_index":"{aggregator}","aggregate":{aggregate}}},"selection_proof":"{selection_proof}"}}}}"#,
            fork.name()
        );
        self.request_body("AGGREGATE_AND_PROOF_V2", vote.slot, &payload)
    }

    /// `SYNC_COMMITTEE_MESSAGE`.
    #[must_use]
    pub fn sync_message(&self, slot: Slot, head: u64) -> Bytes {
        let payload = format!(
            r#""sync_committee_message":{{"beacon_block_root":"{}","slot":"{slot}"}}"#,
            synthetic_root(b'b', head)
        );
        self.request_body("SYNC_COMMITTEE_MESSAGE", slot, &payload)
    }

    /// `VOLUNTARY_EXIT`.
    #[must_use]
    pub fn exit(&self, epoch: Epoch) -> Bytes {
        let payload = format!(r#""voluntary_exit":{{"epoch":"{epoch}","validator_index":"1"}}"#);
        self.request_body("VOLUNTARY_EXIT", self.first_slot(epoch), &payload)
    }

    fn request_body(&self, kind: &str, slot: Slot, payload: &str) -> Bytes {
        let fork = self.network.fork_at_slot(slot);
        let position = Fork::ALL
            .iter()
            .position(|known| *known == fork)
            .unwrap_or(0);
        let previous_fork = Fork::ALL
            .get(position.saturating_sub(1))
            .copied()
            .unwrap_or(fork);

        let version = |fork| self.network.fork_version(fork).unwrap_or_default();
        let previous = version(previous_fork);
        let current = version(fork);
        let epoch = self.network.fork_epoch(fork);
        let genesis = self.genesis_validators_root;

        format!(
            r#"{{"type":"{kind}","fork_info":{{"fork":{{"previous_version":"{previous}","current_version":"{current}","epoch":"{epoch}"}},"genesis_validators_root":"{genesis}"}},{payload}}}"#
        )
        .into()
    }

    /// Verifies the signature against a locally computed signing root. An error means that this
    /// crate built a bad body.
    pub fn verify(
        &self,
        duty: &Duty,
        signature: &Signature,
    ) -> Result<bool, consigner_rules::ParseError> {
        let request = SignRequest::parse(duty.public_key, &duty.body, &self.network)?;
        Ok(consigner_keys::verify(
            &duty.public_key,
            &request.signing_root,
            signature,
        ))
    }
}

fn attestation_data(vote: &Vote) -> String {
    let Vote {
        slot,
        source,
        target,
        head,
    } = vote;
    format!(
        r#"{{"slot":"{slot}","index":"0","beacon_block_root":"{}","source":{{"epoch":"{source}","root":"{}"}},"target":{{"epoch":"{target}","root":"{}"}}}}"#,
        synthetic_root(b'b', *head),
        synthetic_root(b'j', *source),
        synthetic_root(b't', *target)
    )
}

/// A distinct root for each kind and number.
fn synthetic_root(kind: u8, number: u64) -> Root {
    let mut bytes = [kind; 32];
    bytes[24..].copy_from_slice(&number.to_be_bytes());
    Root(bytes)
}

/// Sends a sign request to the first endpoint that responds.
pub async fn sign(client: &ClusterClient, duty: &Duty) -> Result<Signed, CallError> {
    sign_as(client, duty, None).await
}

/// Like [`sign`], with a user agent, which decides whether a follower redirects or forwards.
pub async fn sign_as(
    client: &ClusterClient,
    duty: &Duty,
    agent: Option<&'static str>,
) -> Result<Signed, CallError> {
    let mut headers = json_headers().to_vec();
    headers.extend(agent.map(|agent| (USER_AGENT, HeaderValue::from_static(agent))));
    let path = duty.path();
    let answer = client
        .call(
            Method::POST,
            &path,
            &headers,
            duty.body.clone(),
            SIGN_DEADLINE,
        )
        .await?;
    Signed::read(&answer)
}

/// The headers of a sign request.
pub(crate) const fn json_headers() -> [(HeaderName, HeaderValue); 2] {
    [
        (ACCEPT, HeaderValue::from_static("application/json")),
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
    ]
}

/// Lists all keys that the cluster holds.
pub async fn public_keys(client: &ClusterClient) -> Result<Vec<PublicKey>, CallError> {
    client
        .get_json("/api/v1/eth2/publicKeys", LONG_TIMEOUT)
        .await?
        .json()
}

#[cfg(test)]
mod tests;
