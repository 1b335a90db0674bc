//! Identifies the node at an address before it becomes a member.
//!
//! The join token's text is never sent. The node proves possession with a hash over the token's
//! hash, the leader's challenge and its own identity, so one node's proof is useless to another.

use super::{MembershipError, MembershipRefusal};
use crate::consensus::Consensus;
use crate::local::LocalNode;
use crate::peer::error::CallError;
use crate::peer::{Peers, wire};
use crate::same_network::SameNetwork;
use consigner_base::error::one_line;
use consigner_rules::network::NetworkSpec;
use consigner_status::Member;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a node to identify itself.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this proof apart from any other use of a token's hash.
const PROOF_DOMAIN: &[u8] = b"consigner join 1";

/// Asks a node who it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identify {
    /// Random, so that a proof is valid for this request only.
    pub challenge: [u8; 32],
}

/// A node's answer to [`Identify`], encoded with field names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identified {
    /// Its id.
    pub node: u64,
    /// How it advertises itself, with the incarnation of its disk.
    pub member: Member,
    /// The newest rules that it can apply.
    pub rules_max: u32,
    /// Whether its data directory has no vote, log or state.
    pub fresh: bool,
    /// Version of its binary.
    pub version: String,
    /// Proof that it has a join token, if it has one.
    pub join_proof: Option<[u8; 32]>,
    /// The network that it is configured for; `None` if it was started without one.
    #[serde(default)]
    pub network: Option<NetworkSpec>,
}

/// The proof that a node with this token hash returns.
pub(super) fn join_proof(
    token_hash: &[u8; 32],
    challenge: &[u8; 32],
    node: u64,
    member: &Member,
) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(PROOF_DOMAIN);
    hash.update(token_hash);
    hash.update(challenge);
    hash.update(node.to_le_bytes());
    // Fixed-length hexadecimal, so that it cannot run together with the name.
    hash.update(member.incarnation.as_bytes());
    hash.update(member.name.as_bytes());
    hash.finalize().into()
}

/// Asks a node who it is, and answers that question for this node.
#[derive(Clone)]
pub struct Identifier {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub peers: Arc<Peers>,
    pub network: Arc<SameNetwork>,
}

impl Identifier {
    /// Answers an [`Identify`] request.
    pub fn identify_myself(&self, request: Identify) -> Identified {
        let member = self.local.member.clone();
        let node = self.consensus.node_id;
        let join_proof = (self.local.join_token)()
            .map(|token_hash| join_proof(&token_hash, &request.challenge, node, &member));

        Identified {
            node,
            member,
            rules_max: consigner_rules::supported_rules(),
            fresh: self.consensus.is_fresh(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            join_proof,
            network: self.network.own.clone(),
        }
    }

    /// Checks that node `node` of this cluster answers at `address`.
    pub(super) async fn identify_peer(
        &self,
        node: u64,
        address: &str,
    ) -> Result<(Identified, Identify), MembershipError> {
        let mut request = Identify { challenge: [0; 32] };
        getrandom::fill(&mut request.challenge).map_err(|_| {
            MembershipError::Unavailable("the system's random number generator failed".to_owned())
        })?;

        if node == self.consensus.node_id {
            return Ok((self.identify_myself(request), request));
        }

        let target = Member {
            peer_addr: address.to_owned(),
            ..Member::default()
        };
        let links = &self.peers.links;
        let response = links
            .call_numbered(
                links.next_number(),
                (node, &target),
                wire::IDENTIFY,
                &request,
                IDENTIFY_TIMEOUT,
            )
            .await;

        let wrong_identity = |why: String| MembershipRefusal::OtherIdentity {
            node,
            address: address.to_owned(),
            why,
        };
        let (identified, server): (Identified, _) = response.map_err(|error| match error {
            // The node answers, and says why it is not the expected one.
            CallError::Refused {
                status: StatusCode::FORBIDDEN,
                reason,
                ..
            } => wrong_identity(reason).into(),
            CallError::Stranger { .. } => wrong_identity(one_line(&error)).into(),
            CallError::Refused { .. }
            | CallError::Expelled { .. }
            | CallError::Decode { .. }
            | CallError::Channel { .. } => MembershipError::Silent {
                node,
                address: address.to_owned(),
                why: one_line(&error),
            },
        })?;

        if identified.node != node {
            return Err(wrong_identity(format!("this is node {}", identified.node)).into());
        }

        let certificate = server.map(|server| server.name()).unwrap_or_default();
        // Peers check the certificate of every call against the member's name. With a mismatch, the
        // node would count as a voter but all peers would refuse its calls.
        if certificate != identified.member.name {
            let name = &identified.member.name;
            return Err(wrong_identity(format!(
                "its certificate (peer.tls.cert) names {certificate}, but its node.name is \
                 {name}: make the two names equal and start that node again"
            ))
            .into());
        }

        // Reuse an existing refusal variant, because a node of 0.5.0 that forwards the change could
        // not decode a new one.
        if let Err(difference) = self.network.check_newcomer(identified.network.as_ref()) {
            return Err(wrong_identity(format!(
                "it is configured for a different network than node {}: {difference}. Give all \
                 nodes the same network, genesis-validators-root and genesis-time",
                self.consensus.node_id
            ))
            .into());
        }

        Ok((identified, request))
    }
}
