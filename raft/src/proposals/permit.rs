//! Proof that the cluster allows a signature. Only the checks of this module's parent make one.

use crate::types::Logged;
use consigner_rules::{AgreedDuty, PublicKey, Root, Ruling, SignRequest, Verdict};

/// Permission to make one signature, with the key and root that were checked. It cannot be cloned.
#[derive(Debug)]
#[must_use = "dropping a permit discards the permission to sign"]
pub struct SignPermit {
    public_key: PublicKey,
    signing_root: Root,
    recorded: Option<Logged<AgreedDuty>>,
}

impl SignPermit {
    /// The permit of a committed verdict, if its ruling allows signing.
    pub(super) const fn from_verdict(logged: &Logged<Verdict>) -> Option<Self> {
        let verdict = &logged.answer;
        match verdict.ruling {
            Ruling::Safe | Ruling::Repeat => Some(Self {
                public_key: verdict.public_key,
                signing_root: verdict.signing_root,
                recorded: Some(Logged {
                    index: logged.index,
                    answer: verdict.duty,
                }),
            }),
            Ruling::Refused(_)
            | Ruling::Stale { .. }
            | Ruling::UnknownKey
            | Ruling::AwaitingFloor => None,
        }
    }

    /// The permit of an admitted request that needs no verdict. No keyring takes it for a block, an
    /// attestation or an exit.
    pub(super) const fn unrecorded(request: &SignRequest) -> Self {
        Self {
            public_key: request.public_key,
            signing_root: request.signing_root,
            recorded: None,
        }
    }

    /// The validator that signs.
    #[must_use]
    pub const fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    /// What the signature covers.
    #[must_use]
    pub const fn signing_root(&self) -> &Root {
        &self.signing_root
    }

    /// The duty that the cluster has recorded; `None` for an unslashable message.
    #[must_use]
    pub fn duty(&self) -> Option<AgreedDuty> {
        self.recorded.as_ref().map(|logged| logged.answer)
    }

    /// The log index of that record.
    #[must_use]
    pub fn log_index(&self) -> Option<u64> {
        self.recorded.as_ref().map(|logged| logged.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::Violation;
    use consigner_rules::primitives::RequestId;

    #[test]
    fn only_a_verdict_that_allows_gives_a_permit_and_only_for_its_own_record() {
        let key = PublicKey([1; 48]);
        let root = Root([2; 32]);
        let duty = AgreedDuty::Block { slot: 5 };

        for (ruling, allows) in [
            (Ruling::Safe, true),
            (Ruling::Repeat, true),
            (Ruling::Refused(Violation::DoubleBlock { slot: 5 }), false),
            (Ruling::Stale { policy_version: 1 }, false),
            (Ruling::UnknownKey, false),
            (Ruling::AwaitingFloor, false),
        ] {
            let answer = Verdict {
                request_id: RequestId::new(1, [0; 8]),
                public_key: key,
                duty,
                signing_root: root,
                ruling,
            };
            let permit = SignPermit::from_verdict(&Logged { index: 7, answer });

            assert_eq!(
                permit.map(|permit| (
                    permit.public_key,
                    permit.signing_root,
                    permit.duty(),
                    permit.log_index()
                )),
                allows.then_some((key, root, Some(duty), Some(7))),
            );
        }
    }
}
