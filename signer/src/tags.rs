//! Changes the keys' tags, which decide who may use them.

use crate::error::SignerError;
use crate::signer::Signer;
use crate::waits::{COMMIT_DEADLINE, wait_until_enforced};
use consigner_rules::PublicKey;
use consigner_rules::command::{RULES_WITH_TAGS, Rejection, proposal};
use consigner_rules::policy::is_valid_name;

/// About 50 KB in one command, so that sign intents can pass between two.
const KEYS_PER_COMMAND: usize = 1_000;

impl Signer {
    /// Fails unless keys may get this tag. The policy must define it, because nobody could sign with the keys
    /// of a misspelt one.
    pub async fn check_tag(&self, tag: &str) -> Result<(), SignerError> {
        if !self.cluster.supports_rules(RULES_WITH_TAGS).await {
            return Err(SignerError::Conflict(format!(
                "tags need rules version {RULES_WITH_TAGS}: upgrade every member, and remove raft.rules-max"
            )));
        }
        self.check_tag_is_defined(tag)
    }

    pub fn check_tag_is_defined(&self, tag: &str) -> Result<(), SignerError> {
        if !is_valid_name(tag) {
            return Err(Rejection::InvalidTag.into());
        }
        let policy = self.cluster.read(|state| state.policy().cloned());
        if policy.is_some_and(|policy| policy.tags.contains_key(tag)) {
            return Ok(());
        }
        Err(SignerError::Conflict(format!(
            "the policy has no tag {tag}: see `consigner policy show`, or add the pool with `consigner init \
             pool` and `consigner apply`"
        )))
    }

    /// Sets or removes the tag of these keys. Returns once no node goes by their former tags.
    pub async fn tag_keys(&self, tag: Option<&str>, keys: &[PublicKey]) -> Result<(), SignerError> {
        for keys in keys.chunks(KEYS_PER_COMMAND) {
            let proposal = proposal::tag_keys(tag.map(str::to_owned), keys.to_vec());
            self.cluster.commit(proposal, COMMIT_DEADLINE).await?;
        }

        let enforced = wait_until_enforced(&self.cluster, "tags").await;
        enforced.map_err(|reason| {
            SignerError::Unavailable(format!(
                "the tags are changed, but not every node has confirmed that; repeat the call: {reason}"
            ))
        })
    }
}
