//! Finds validators that have not attested recently. It uses the replicated slashing records,
//! without the votes that holders did not sign, so every node gives the same answer.

use crate::app::App;
use crate::cached::Cached;
use crate::tag_counts;
use consigner_base::time::{format_ms, now_ms};
use consigner_rules::slashing::{AttestationMark, FloorCause};
use consigner_rules::{Epoch, Network, PublicKey, State};
use consigner_signer::KeyView;
use consigner_wire::{IdleReason, IdleReport, IdleValidator, TagCount, Validators};
use metrics::{describe_gauge, gauge};
use std::time::Instant;

/// Whole epochs without an attestation after which a validator is idle, unless the caller says
/// otherwise.
pub(crate) const IDLE_EPOCHS: u64 = 3;

/// Floors and clients with a fast clock leave records up to this many epochs ahead.
const EPOCHS_EARLY_MAX: u64 = 2;

const IDLE_COUNT: &str = "consigner_validators_idle";
const IDLE_NAMED: &str = "consigner_validator_idle";

/// The most series of [`IDLE_NAMED`] that are exported.
const NAMED_MAX: usize = 100;

/// The idle validators that an overview names.
const SUMMARY_MAX: usize = 20;

/// The epochs in which an attestation is expected.
#[derive(Debug, Clone, Copy)]
struct IdleWindow {
    present: Epoch,
    epochs: u64,
    /// Whether the clock says that the chain is younger than that many epochs, or has not begun.
    is_chain_new: bool,
}

impl IdleWindow {
    fn new(state: &State, clock: Option<&Network>, epochs: u64) -> Self {
        let signed_here = || {
            attestation_marks(state, None)
                .filter_map(|(_, mark)| mark.filter(|mark| mark.newest.is_some()))
        };
        let by_clock = clock.and_then(|clock| clock.epoch_at_time(now_ms()));
        let present = by_clock.or_else(|| signed_here().map(|mark| mark.max_target).max());
        // If nothing was signed here either, no imported record counts as being in the future.
        let present = present.or_else(|| {
            attestation_marks(state, None)
                .filter_map(|(_, mark)| Some(mark?.max_target))
                .max()
        });

        Self {
            present: present.unwrap_or(0),
            epochs,
            is_chain_new: by_clock.is_some_and(|epoch| epoch <= epochs),
        }
    }

    /// Whether the cluster has lately signed an attestation of a validator with this record.
    fn is_attesting(self, mark: Option<AttestationMark>) -> bool {
        self.idle_reason(mark).is_none() && mark.is_some_and(|mark| mark.newest.is_some())
    }

    fn count_tags(self, state: &State, keys: &KeyView) -> Vec<TagCount> {
        let marks = attestation_marks(state, Some(keys));
        tag_counts::count(
            state,
            marks.map(|(key, mark)| (key, self.is_attesting(mark))),
        )
    }

    /// Why a validator with this attestation record is idle; `None` if it is not.
    fn idle_reason(self, mark: Option<AttestationMark>) -> Option<IdleReason> {
        let Some(mark) = mark else {
            return (!self.is_chain_new).then_some(IdleReason::Never);
        };
        if mark.max_target > self.present.saturating_add(EPOCHS_EARLY_MAX) {
            return Some(IdleReason::Ahead);
        }

        let reason = if mark.newest.is_some() {
            IdleReason::Stopped
        } else {
            IdleReason::Imported
        };
        (self.present.saturating_sub(mark.max_target) > self.epochs).then_some(reason)
    }
}

/// The attestation record of every key that the cluster holds. Deleted keys are not expected to
/// sign. With `keys`, only the votes that got a signature count.
fn attestation_marks(
    state: &State,
    keys: Option<&KeyView>,
) -> impl Iterator<Item = (PublicKey, Option<AttestationMark>)> {
    let held = state
        .validators()
        .filter(|(_, validator)| validator.key.is_some());

    // Apply the floors of imports and restores, so that idle time is counted from then. Ignore a
    // floor that was set after an outage, which would hide validators that had already stopped.
    let restored = state
        .timeline()
        .floor()
        .filter(|floor| floor.cause == FloorCause::Resume);

    held.map(move |(pubkey, validator)| {
        let mut history = validator.history;
        if let Some(keys) = keys {
            history.attestation = history
                .attestation
                .map(|mark| keys.last_signed(pubkey, mark));
        }
        for floor in validator.floor.into_iter().chain(restored) {
            history.merge(&floor.marks.as_import(*pubkey));
        }
        (*pubkey, history.attestation)
    })
}

/// The date on which an epoch starts; `None` if the epoch is too far away to have one.
fn start_date(clock: &Network, epoch: Epoch) -> Option<String> {
    clock
        .epoch_start_ms(epoch)
        .filter(|ms| *ms < u64::MAX)
        .map(format_ms)
}

fn idle_entry(
    clock: Option<&Network>,
    pubkey: PublicKey,
    mark: Option<AttestationMark>,
    reason: IdleReason,
) -> IdleValidator {
    let last_epoch = mark.map(|mark| mark.max_target);
    let last_time = clock
        .zip(last_epoch)
        .and_then(|(clock, epoch)| start_date(clock, epoch));
    IdleValidator {
        pubkey,
        reason,
        last_epoch,
        last_time,
    }
}

/// Counts all validators, and names the first idle ones that `filter_visible` keeps.
pub(crate) fn summary(
    app: &App,
    filter_visible: impl FnOnce(Vec<PublicKey>) -> Vec<PublicKey>,
) -> Validators {
    let clock = app.signer.clock();
    let (window, marks) = app.cluster.read(|state| {
        (
            IdleWindow::new(state, clock, IDLE_EPOCHS),
            attestation_marks(state, Some(app.signer.keys())).collect::<Vec<_>>(),
        )
    });

    let mut counts = Validators {
        total: marks.len() as u64,
        idle_epochs: IDLE_EPOCHS,
        tags: app
            .cluster
            .read(|state| window.count_tags(state, app.signer.keys())),
        ..Validators::default()
    };

    let mut stopped = Vec::new();
    let mut others = Vec::new();
    for (pubkey, mark) in &marks {
        let (count, list) = match window.idle_reason(*mark) {
            None if window.is_attesting(*mark) => (&mut counts.attesting, None),
            None => (&mut counts.unused, None),
            Some(IdleReason::Stopped) => (&mut counts.stopped, Some(&mut stopped)),
            Some(IdleReason::Ahead) => (&mut counts.ahead, Some(&mut stopped)),
            Some(IdleReason::Never | IdleReason::Imported) => {
                (&mut counts.unused, Some(&mut others))
            }
        };
        *count += 1;
        if let Some(list) = list {
            list.push(*pubkey);
        }
    }

    let listed = filter_visible([stopped, others].concat())
        .into_iter()
        .take(SUMMARY_MAX)
        .filter_map(|pubkey| {
            let position = marks
                .binary_search_by_key(&pubkey, |(pubkey, _)| *pubkey)
                .ok()?;
            let (_, mark) = marks[position];
            Some(idle_entry(clock, pubkey, mark, window.idle_reason(mark)?))
        });

    Validators {
        idle: listed.collect(),
        ..counts
    }
}

/// Reports on the keys that the filter `visible` keeps.
pub(crate) fn report(
    app: &App,
    epochs: u64,
    visible: impl FnOnce(Vec<PublicKey>) -> Vec<PublicKey>,
) -> IdleReport {
    let clock = app.signer.clock();
    let (window, marks) = app.cluster.read(|state| {
        (
            IdleWindow::new(state, clock, epochs),
            attestation_marks(state, Some(app.signer.keys())).collect::<Vec<_>>(),
        )
    });
    let visible = visible(marks.iter().map(|(pubkey, _)| *pubkey).collect());

    let mut data = Vec::new();
    let mut waiting = Vec::new();
    let mut keys = 0;
    for pubkey in &visible {
        let Ok(position) = marks.binary_search_by_key(pubkey, |(pubkey, _)| *pubkey) else {
            continue;
        };
        keys += 1;
        let mark = marks[position].1;
        let entry_with = |reason| idle_entry(clock, *pubkey, mark, reason);
        match window.idle_reason(mark) {
            Some(reason) => data.push(entry_with(reason)),
            None if mark.is_none() => waiting.push(entry_with(IdleReason::Never)),
            None if mark.is_some_and(|mark| mark.newest.is_none()) => {
                waiting.push(entry_with(IdleReason::Imported))
            }
            None => {}
        }
    }

    IdleReport {
        epoch: window.present,
        has_clock: clock.is_some(),
        idle_epochs: epochs,
        keys,
        data,
        waiting,
    }
}

/// The gauges of idle validators.
#[derive(Debug, Default)]
pub struct IdleGauges(Cached<String>);

impl IdleGauges {
    /// Sets the count, and returns the named series in Prometheus' text format. They bypass the
    /// recorder, which never forgets a series. Call before each scrape.
    pub fn record(&self, app: &App) -> String {
        self.0.get(Instant::now(), || Self::measure(app))
    }

    fn measure(app: &App) -> String {
        let clock = app.signer.clock();
        let keys = app.signer.keys();
        let (window, (count, listed_keys)) = app.cluster.read(|state| {
            let window = IdleWindow::new(state, clock, IDLE_EPOCHS);
            (
                window,
                count_idle(window, attestation_marks(state, Some(keys))),
            )
        });
        let by_tag = tag_counts::series(&app.cluster.read(|state| window.count_tags(state, keys)));

        describe_gauge!(
            IDLE_COUNT,
            "Validators without an attestation for the last 3 epochs"
        );
        gauge!(IDLE_COUNT).set(count);

        let header = format!(
            "# HELP {IDLE_NAMED} 1 for each of up to {NAMED_MAX} idle validators\n# TYPE {IDLE_NAMED} gauge\n"
        );
        let series: String = listed_keys
            .iter()
            .map(|pubkey| format!("{IDLE_NAMED}{{pubkey=\"{pubkey}\"}} 1\n"))
            .collect();
        if listed_keys.is_empty() {
            by_tag
        } else {
            by_tag + &header + &series
        }
    }
}

/// The number of idle validators, and the ones to list by key. Stopped validators come first, so
/// that keys that await activation cannot crowd them out.
fn count_idle(
    window: IdleWindow,
    marks: impl Iterator<Item = (PublicKey, Option<AttestationMark>)>,
) -> (u32, Vec<PublicKey>) {
    let mut count = 0;
    let mut stopped = Vec::new();
    let mut others = Vec::new();

    for (pubkey, mark) in marks {
        let named = match window.idle_reason(mark) {
            None => continue,
            Some(IdleReason::Stopped | IdleReason::Ahead) => &mut stopped,
            Some(IdleReason::Never | IdleReason::Imported) => &mut others,
        };
        count += 1;
        if named.len() < NAMED_MAX {
            named.push(pubkey);
        }
    }

    (
        count,
        stopped.into_iter().chain(others).take(NAMED_MAX).collect(),
    )
}

#[cfg(test)]
mod tests {

    use super::*;
    use consigner_rules::Root;
    use consigner_rules::slashing::NewestAttestation;

    const WINDOW: IdleWindow = IdleWindow {
        present: 100,
        epochs: IDLE_EPOCHS,
        is_chain_new: false,
    };

    #[test]
    fn a_key_that_came_before_genesis_is_idle_only_after_the_chains_first_epochs() {
        let now = now_ms() / 1000;
        let reason_at = |genesis| {
            let network = Network::by_name("mainnet")
                .unwrap()
                .with_genesis_time(genesis);
            IdleWindow::new(&State::default(), Some(&network), IDLE_EPOCHS).idle_reason(None)
        };

        assert_eq!(reason_at(now + 86_400), None);
        assert_eq!(reason_at(now - 3 * 384), None);
        assert_eq!(reason_at(now - 4 * 384), Some(IdleReason::Never));
    }

    fn imported(target: Epoch) -> Option<AttestationMark> {
        Some(AttestationMark {
            max_source: 0,
            max_target: target,
            newest: None,
        })
    }

    fn signed(target: Epoch) -> Option<AttestationMark> {
        let newest = Some(NewestAttestation {
            source: 0,
            root: Root([1; 32]),
        });
        Some(AttestationMark {
            max_source: 0,
            max_target: target,
            newest,
        })
    }

    #[test]
    fn a_validator_is_idle_after_three_whole_epochs_or_with_a_record_in_the_future() {
        for (mark, expected) in [
            (None, Some(IdleReason::Never)),
            (signed(96), Some(IdleReason::Stopped)),
            (signed(97), None),
            (signed(100), None),
            (imported(96), Some(IdleReason::Imported)),
            (imported(102), None),
            (imported(103), Some(IdleReason::Ahead)),
            (signed(u64::MAX), Some(IdleReason::Ahead)),
        ] {
            assert_eq!(WINDOW.idle_reason(mark), expected, "{mark:?}");
        }
    }

    #[test]
    fn all_are_counted_and_those_that_stopped_are_named_first() {
        let never = (0..200).map(|key| (PublicKey([key; 48]), None));
        let others = [
            (PublicKey([200; 48]), signed(100)),
            (PublicKey([201; 48]), signed(5)),
        ];

        let (count, named) = count_idle(WINDOW, never.chain(others));
        assert_eq!(
            (count, named.len(), named[0]),
            (201, NAMED_MAX, PublicKey([201; 48]))
        );
    }

    #[test]
    fn an_epoch_has_a_date_unless_it_is_absurd() {
        let mainnet = Network::by_name("mainnet").unwrap();
        assert_eq!(
            start_date(&mainnet, 1).as_deref(),
            Some("2020-12-01T12:06:47Z")
        );
        assert_eq!(start_date(&mainnet, u64::MAX), None);
    }
}
