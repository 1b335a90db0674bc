//! The duties that the validators of a soak have in a slot.

use crate::duties::client::Duty;
use crate::oracle::Content;
use crate::oracle::message::MessageError;
use crate::storm::{Chain, vote_for};
use consigner_rules::{PublicKey, SigningType, Slot};

/// Of mainnet's million validators, 512 are in the sync committee.
const SYNC_COMMITTEE_ONE_IN: usize = 2_000;

/// A committee of about 500 has 16 aggregators.
const AGGREGATORS_ONE_IN: usize = 32;

/// More rivals would fill the archive and the audit log with refusals, unlike a real hour.
const RIVALS_ONE_IN: usize = 64;

/// What is asked at once.
pub(super) struct Third {
    pub duties: Vec<Duty>,
    /// Messages that are slashable together with a duty of an earlier third.
    pub rivals: Vec<Duty>,
}

/// The duties at mainnet's rates, except that every slot has a proposal.
pub(super) fn thirds(
    chain: &Chain,
    validators: &[PublicKey],
    slot: Slot,
) -> Result<[Third; 3], MessageError> {
    let slots_per_epoch = chain.slots_per_epoch();
    let epoch = slot / slots_per_epoch;
    let place = slot % slots_per_epoch;
    let committee = validators.iter().skip(place as usize);
    let committee: Vec<_> = committee
        .step_by(slots_per_epoch as usize)
        .copied()
        .collect();
    let proposer = committee[epoch as usize % committee.len()];

    let each = |keys: &[PublicKey], one_in, content, head| {
        let chosen = keys.iter().step_by(one_in);
        chosen
            .map(|key| Ok(vec![chain.message(*key, content, head)?]))
            .collect::<Result<Vec<Duty>, MessageError>>()
    };
    let other = |kind| Content::Unslashable { kind };
    let block = Content::Block { slot };
    let vote = vote_for(epoch);
    let surrounding = Content::Attestation {
        source: epoch - 2,
        target: epoch + 1,
    };

    let proposal = vec![
        chain.message(proposer, other(SigningType::RandaoReveal), 0)?,
        chain.message(proposer, block, slot)?,
    ];
    let proofs = each(&committee, 1, other(SigningType::AggregationSlot), place)?;
    let votes = each(&committee, 1, vote, slot)?;
    let sync = other(SigningType::SyncCommitteeMessage);
    let sync = each(validators, SYNC_COMMITTEE_ONE_IN, sync, place)?;
    let aggregate = other(SigningType::AggregateAndProofV2);

    Ok([
        Third {
            duties: [vec![proposal], proofs].concat(),
            rivals: Vec::new(),
        },
        Third {
            duties: [votes, sync].concat(),
            rivals: each(&[proposer], 1, block, !slot)?,
        },
        Third {
            duties: each(&committee, AGGREGATORS_ONE_IN, aggregate, place)?,
            rivals: [
                each(&committee, RIVALS_ONE_IN, vote, !slot)?,
                each(&[proposer], 1, surrounding, !slot)?,
            ]
            .concat(),
        },
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::Message;

    #[test]
    fn in_an_epoch_each_validator_attests_once_and_each_rival_follows_its_duty() {
        let chain = Chain::mainnet().unwrap();
        let validators: Vec<_> = (0..70).map(|number| PublicKey([number; 48])).collect();
        let epoch = chain.epoch();

        let mut asked: Vec<Message> = Vec::new();
        for slot in epoch * 32..(epoch + 1) * 32 {
            for Third { duties, rivals } in thirds(&chain, &validators, slot).unwrap() {
                for rival in rivals.concat() {
                    let conflicts = |duty: &Message| {
                        let is_surrounded = duty.content == vote_for(epoch)
                            && matches!(rival.content, Content::Attestation { source, target }
                                if source < epoch - 1 && target > epoch);
                        duty.validator == rival.validator
                            && duty.root != rival.root
                            && (is_surrounded || duty.content.is_rival_of(rival.content))
                    };
                    assert!(asked.iter().any(conflicts), "{rival}");
                }
                asked.extend(duties.concat());
            }
        }

        let votes = asked.iter().filter(|duty| duty.content == vote_for(epoch));
        let mut attesters: Vec<_> = votes.map(|vote| vote.validator).collect();
        attesters.sort();
        assert_eq!(attesters, validators);
    }
}
