use super::*;
use crate::devnet::lodestar::CHAIN;
use crate::devnet::prometheus::NAMED_ALERTS;
use crate::invariants::fixture::{block, exchange, vote};
use crate::oracle::Phase;

const EPOCH: Epoch = 4;
const FIRST_SLOT: u64 = CHAIN.first_slot(EPOCH);

/// One epoch with this fault, in which the chain includes every duty of eight validators.
fn observations(fault: Fault) -> Observations {
    let slots = FIRST_SLOT..CHAIN.first_slot(EPOCH + 1);
    let chain = ChainRecord {
        blocks: slots
            .clone()
            .map(|slot| (slot, CHAIN.sync_committee_seats))
            .collect(),
        attestations: slots.map(|slot| (slot, 0, 0)).collect(),
        exit_epochs: vec![u64::MAX; 8],
        finalized: 2,
    };
    Observations {
        calendar: Calendar::starting_in(CHAIN, Duration::ZERO),
        periods: vec![Period {
            fault,
            epochs: EPOCH..EPOCH + 1,
        }],
        failure: None,
        chain,
        exchanges: Vec::new(),
        contest: Contest::default(),
        imports: Vec::new(),
        alerts: Vec::new(),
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
fn an_import_excuses_failures_while_it_runs_and_refusals_under_its_floor() {
    let mut observations = observations(Fault::Grow);
    observations.periods[0].epochs = EPOCH - 1..EPOCH + 2;
    let start = observations.calendar.start_of(FIRST_SLOT);
    observations.imports.push(start..start + CHAIN.slot);

    for (slot, status, is_unserved) in [
        (FIRST_SLOT - 2, 412, true),
        (FIRST_SLOT, 503, false),
        (FIRST_SLOT + 2, 503, true),
        (FIRST_SLOT + 7, 412, false),
        (FIRST_SLOT + 8, 412, true),
    ] {
        let seconds = observations.calendar.start_of(slot).as_secs();
        let request = exchange(0, Phase::Storm, block(slot), 1, seconds, status);
        assert_eq!(
            observations.is_unserved(&request),
            is_unserved,
            "{slot}: {status}"
        );
    }
}

#[test]
fn an_import_may_cost_one_epoch() {
    for (fault, statuses, violations) in [
        (Fault::Grow, [412, 200, 200], 0),
        (Fault::Grow, [412, 412, 200], 1),
        (Fault::Shrink, [200, 412, 200], 0),
        (Fault::Shrink, [412, 503, 200], 1),
    ] {
        let mut observations = observations(fault);
        observations.periods[0].epochs = EPOCH..EPOCH + 3;
        observations.exchanges = (EPOCH..)
            .zip(statuses)
            .map(|(target, status)| exchange(0, Phase::Storm, vote(0, target), 1, 0, status))
            .collect();

        assert_eq!(
            observations.long_pauses().len(),
            violations,
            "{fault}: {statuses:?}"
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

fn alert(name: &str, severity: &str, slot: u64) -> Alert {
    Alert {
        since: CHAIN.length_of(slot).as_secs().cast_signed(),
        name: name.to_owned(),
        severity: severity.to_owned(),
        labels: BTreeMap::new(),
    }
}

#[test]
fn only_a_fault_that_costs_duties_may_page() {
    let [refuses, idle, exit_signed] = NAMED_ALERTS;
    for (fault, alert, is_false) in [
        (
            Fault::KillKeyholder,
            alert("Any", "critical", FIRST_SLOT),
            true,
        ),
        (
            Fault::KillLeader,
            alert("Any", "warning", FIRST_SLOT),
            false,
        ),
        (
            Fault::TwoClients,
            alert(refuses, "warning", FIRST_SLOT),
            true,
        ),
        (Fault::None, alert(idle, "warning", 0), true),
        (
            Fault::None,
            alert(exit_signed, "critical", FIRST_SLOT),
            true,
        ),
        (
            Fault::Exit,
            alert(exit_signed, "critical", FIRST_SLOT),
            false,
        ),
        (Fault::Exit, alert("Any", "critical", FIRST_SLOT), true),
        (Fault::PowerCut, alert("Any", "critical", FIRST_SLOT), false),
        (
            Fault::PowerCut,
            alert("Any", "critical", FIRST_SLOT - 1),
            true,
        ),
    ] {
        let mut observations = observations(fault);
        observations.alerts.push(alert.clone());
        assert_eq!(
            observations.false_alarms().is_some(),
            is_false,
            "{fault}: {alert}"
        );
    }
}

#[test]
fn a_duty_that_nobody_got_signed_is_a_reason_for_an_alert_and_a_rival_is_not() {
    let mut observations = observations(Fault::None);
    observations.exchanges = vec![block_request(&observations, 412)];

    observations.alerts = vec![alert("Any", "critical", FIRST_SLOT + 6)];
    assert!(observations.false_alarms().is_some(), "too long ago");

    observations.alerts = vec![alert("Any", "critical", FIRST_SLOT + 1)];
    assert_eq!(observations.false_alarms(), None);

    let rival = exchange(0, Phase::Storm, block(FIRST_SLOT), 2, 0, 200);
    observations.exchanges.push(rival);
    assert!(observations.false_alarms().is_some());
}

/// A request in the middle of the epoch's first slot.
fn request(observations: &Observations, content: Content, root: u8, status: u16) -> Exchange {
    let seconds = observations.calendar.start_of(FIRST_SLOT).as_secs() + 1;
    exchange(0, Phase::Storm, content, root, seconds, status)
}

#[test]
fn a_duty_that_the_standby_takes_must_reach_the_chain() {
    for content in [block(FIRST_SLOT), vote(EPOCH - 1, EPOCH)] {
        let mut observations = observations(Fault::None);
        observations.contest = Contest {
            primary: vec![request(&observations, content, 1, 412)],
            standby: vec![request(&observations, content, 2, 200)],
        };
        assert_eq!(observations.standby_tallies()[&Fault::None].won, 1);
        assert_eq!(observations.duties_lost_to_the_standby(), None, "{content}");

        observations.chain.blocks.remove(&FIRST_SLOT);
        observations.chain.attestations.remove(&(FIRST_SLOT, 0, 0));
        assert!(
            observations.duties_lost_to_the_standby().is_some(),
            "{content}"
        );

        // The primary client would have lost this one alone as well.
        let Contest { primary, standby } = &mut observations.contest;
        std::mem::swap(primary, standby);
        assert_eq!(observations.duties_lost_to_the_standby(), None, "{content}");
    }
}

#[test]
fn a_split_may_orphan_no_block_even_of_the_primary_client() {
    let mut observations = observations(Fault::Split);
    observations.contest = Contest {
        primary: vec![request(&observations, block(FIRST_SLOT), 1, 200)],
        standby: vec![request(&observations, block(FIRST_SLOT), 2, 412)],
    };
    assert_eq!(observations.duties_lost_to_the_standby(), None);

    observations.chain.blocks.remove(&FIRST_SLOT);
    assert!(observations.duties_lost_to_the_standby().is_some());
}

#[test]
fn waiting_for_a_dead_client_may_cost_no_duty() {
    let mut observations = observations(Fault::KillPreferred);
    observations.chain.blocks.remove(&FIRST_SLOT);

    for (wait, is_lost) in [(Duration::ZERO, false), (CHAIN.slot / 4, true)] {
        let mut standby = request(&observations, block(FIRST_SLOT), 1, 200);
        standby.reply.as_mut().unwrap().0 = standby.sent_at + wait;
        observations.contest.standby = vec![standby];

        assert_eq!(observations.duties_lost_to_the_standby().is_some(), is_lost);
        assert_eq!(
            observations.standby_tallies()[&Fault::KillPreferred].covered,
            1
        );
    }
}
