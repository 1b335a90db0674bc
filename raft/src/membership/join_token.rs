//! Join tokens let one node become a member, once. The cluster keeps only their SHA-256.

use super::identify::{Identified, Identify, join_proof};
use super::{MembershipChanger, MembershipError, MembershipRefusal};
use crate::clock;
use crate::proposals::propose::ProposeError;
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_rules::command::{JoinToken, Proposal, proposal};
use sha2::{Digest as _, Sha256};
use std::time::Duration;
use zeroize::Zeroizing;

/// The prefix of every join token, so that secret scanners find leaked ones.
pub const JOIN_TOKEN_PREFIX: &str = "cjt_";

/// Length of the secret part.
const SECRET_BYTES: usize = 32;

/// A shorter lifetime would not leave time to start the node.
const LIFETIME_MIN: Duration = Duration::from_secs(10);

/// Limits how long a forgotten token stays valid.
const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Timeout for committing a command, such as creating or revoking a token.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A newly created token. Its text is in no log and in no record of the cluster.
pub struct NewJoinToken {
    /// Its public part.
    pub id: [u8; 8],
    /// The whole text, for the node's `cluster.join-token-file`.
    pub text: Zeroizing<String>,
    /// Expiry, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// The hash that the cluster stores and a node proves to have. Surrounding whitespace is ignored.
#[must_use]
pub fn join_token_hash(text: &str) -> [u8; 32] {
    Sha256::digest(text.trim().as_bytes()).into()
}

impl MembershipChanger {
    /// See [`crate::Committer::join_token_create`].
    pub async fn join_token_create(
        &self,
        node: u64,
        lifetime: Duration,
    ) -> Result<NewJoinToken, MembershipError> {
        if lifetime < LIFETIME_MIN || lifetime > LIFETIME_MAX {
            let min = LIFETIME_MIN.as_secs();
            let max = LIFETIME_MAX.as_secs();
            return Err(MembershipRefusal::TokenLifetime {
                min,
                max,
                asked: lifetime.as_secs(),
            }
            .into());
        }
        self.check_id_is_free(node)?;

        let (id, text) = generate_token()?;
        let created_ms = now_ms();
        let lifetime_ms = clock::millis(lifetime);
        let expires_ms = created_ms.saturating_add(lifetime_ms);
        let token = JoinToken {
            id,
            node,
            hash: join_token_hash(&text),
            created_ms,
            expires_ms,
        };

        self.propose_one(proposal::add_join_token(token)).await?;
        Ok(NewJoinToken {
            id,
            text,
            expires_ms,
        })
    }

    /// See [`crate::Committer::join_token_revoke`].
    pub async fn join_token_revoke(&self, id: [u8; 8]) -> Result<bool, MembershipError> {
        self.propose_one(proposal::revoke_join_token(id)).await
    }

    /// Verifies the node's proof of a join token, and returns the id of that token.
    pub(super) fn verify_join_token(
        &self,
        identified: &Identified,
        request: &Identify,
    ) -> Result<[u8; 8], MembershipRefusal> {
        let node = identified.node;
        let Some(proof) = identified.join_proof else {
            return Err(MembershipRefusal::NoToken { node });
        };

        let found = self.consensus.read(|state| {
            let matches_proof = |token: &&JoinToken| {
                join_proof(&token.hash, &request.challenge, node, &identified.member) == proof
            };
            state.join_tokens().find(matches_proof).cloned()
        });
        match found {
            None => Err(MembershipRefusal::TokenUnknown { node }),
            Some(token) if token.node != node => Err(MembershipRefusal::TokenOfOther {
                node,
                owner: token.node,
            }),
            Some(token) if token.expires_ms <= now_ms() => {
                Err(MembershipRefusal::TokenExpired { node })
            }
            Some(token) => Ok(token.id),
        }
    }

    /// Commits one command about the membership.
    pub(super) async fn propose_one<T>(&self, proposal: Proposal<T>) -> Result<T, MembershipError> {
        match self.proposer.commit(proposal, PROPOSE_TIMEOUT).await {
            Ok(logged) => Ok(logged.answer),
            Err(ProposeError::Rejected(rejection)) => {
                Err(MembershipRefusal::Rejected(rejection.to_string()).into())
            }
            Err(error) => Err(MembershipError::Unavailable(one_line(&error))),
        }
    }
}

fn generate_token() -> Result<([u8; 8], Zeroizing<String>), MembershipError> {
    let mut id = [0; 8];
    let mut secret = Zeroizing::new([0; SECRET_BYTES]);
    let random = getrandom::fill(&mut id).and_then(|()| getrandom::fill(&mut *secret));
    random.map_err(|_| {
        MembershipError::Unavailable("the system's random number generator failed".to_owned())
    })?;

    let digits = Zeroizing::new(hex::encode(*secret));
    Ok((
        id,
        Zeroizing::new(format!(
            "{JOIN_TOKEN_PREFIX}{}_{}",
            hex::encode(id),
            digits.as_str()
        )),
    ))
}
