use super::*;
use crate::invariants::fixture::{block, exchange};
use crate::oracle::Phase;

const EPOCH: Epoch = 4;
const FIRST_SLOT: u64 = first_slot(EPOCH);

/// One epoch with this fault, in which the chain includes every duty of eight validators.
fn observations(fault: Fault) -> Observations {
    let slots = FIRST_SLOT..first_slot(EPOCH + 1);
    let chain = ChainRecord {
        blocks: slots
            .clone()
            .map(|slot| (slot, SYNC_COMMITTEE_SEATS))
            .collect(),
        attestations: slots.map(|slot| (slot, 0, 0)).collect(),
        exit_epochs: vec![u64::MAX; 8],
        finalized: 2,
    };
    Observations {
        calendar: Calendar::starting_in(Duration::ZERO),
        periods: vec![Period {
            fault,
            epochs: EPOCH..EPOCH + 1,
        }],
        failure: None,
        chain,
        exchanges: Vec::new(),
        archived: Vec::new(),
        refusals: Vec::new(),
        stalls: Vec::new(),
    }
}

fn block_request(observations: &Observations, status: u16) -> Exchange {
    let seconds = observations.calendar.start_of(FIRST_SLOT).as_secs();
    exchange(0, Phase::Storm, block(FIRST_SLOT), 1, seconds, status)
}

#[test]
fn duties_are_counted_against_the_validators_that_are_active() {
    let mut observations = observations(Fault::None);
    observations.chain.exit_epochs.extend([EPOCH, EPOCH + 1]);
    observations.chain.blocks.remove(&(FIRST_SLOT + 1));
    observations.exchanges = [200, 200, 412]
        .map(|status| block_request(&observations, status))
        .into();

    let (_, tally) = observations.tallies()[&EPOCH];

    assert_eq!(
        tally.attestations,
        Duties {
            due: 9,
            included: 8
        }
    );
    assert_eq!(
        tally.blocks,
        Duties {
            due: 8,
            included: 7
        }
    );
    assert_eq!(
        tally.sync_messages,
        Duties {
            due: 256,
            included: 224
        }
    );
    assert_eq!(
        (tally.signed_blocks, tally.requests, tally.unsigned),
        (1, 3, 1)
    );
}

#[test]
fn a_request_may_go_unsigned_only_where_the_fault_explains_it() {
    for (fault, status, is_unserved) in [
        (Fault::KillLeader, 200, false),
        (Fault::KillLeader, 503, true),
        (Fault::Partition, 412, true),
        (Fault::TwoClients, 412, true),
        (Fault::TwoClients, 503, true),
        (Fault::PowerCut, 412, false),
        (Fault::PowerCut, 503, false),
        (Fault::PowerCut, 400, true),
    ] {
        let observations = observations(fault);
        assert_eq!(
            observations.is_unserved(&block_request(&observations, status)),
            is_unserved,
            "{fault}: {status}"
        );
    }
}

#[test]
fn a_refusal_is_right_only_if_a_rival_was_signed() {
    let mut observations = observations(Fault::TwoClients);
    let refused = block_request(&observations, 412);
    let signed = |slot, root| exchange(0, Phase::Storm, block(slot), root, 0, 200);

    observations.exchanges = vec![signed(FIRST_SLOT, 1), signed(FIRST_SLOT - 1, 2)];
    assert!(
        observations.is_unserved(&refused),
        "the same block, and one of another slot"
    );

    observations.exchanges.push(signed(FIRST_SLOT, 2));
    assert!(!observations.is_unserved(&refused));
}

#[test]
fn a_stall_of_the_host_excuses_only_the_requests_that_it_met() {
    let mut observations = observations(Fault::None);
    let request = block_request(&observations, 503);
    let second = Duration::from_secs(1);

    observations
        .stalls
        .push(request.sent_at + second..request.sent_at + 2 * second);
    assert!(observations.is_unserved(&request));

    observations
        .stalls
        .push(request.sent_at - second..request.sent_at + second);
    assert!(!observations.is_unserved(&request));
}

#[test]
fn a_kind_of_duty_that_the_chain_lacks_fails_the_run() {
    let mut observations = observations(Fault::Upgrade);
    assert_eq!(observations.missed_duties(), []);

    observations
        .chain
        .blocks
        .values_mut()
        .for_each(|sync_seats| *sync_seats = 0);
    observations
        .chain
        .attestations
        .retain(|(slot, _, _)| *slot >= FIRST_SLOT + 2);
    let complaints: Vec<String> = observations
        .missed_duties()
        .into_iter()
        .map(|violation| violation.what)
        .collect();

    assert_eq!(
        complaints,
        [
            "the chain includes only 6 of 8 attestations",
            "the chain includes only 0 of 256 sync committee messages"
        ]
    );
}
