//! This node's recent activity, kept in memory for the status page: answers by minute, refusals and
//! elections.

use crate::disk::guard::DiskLevel;
use consigner_status::RecentProposals;
use consigner_status::activity::{Activity, Counts, Elected, MINUTE_MS, MINUTES, Refusal};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most entries kept in each list of refusals or elections.
const EVENTS_MAX: usize = 8;

/// Limit on client names and reasons, which may quote anything that a caller sent.
const TEXT_CHARS_MAX: usize = 300;

/// A lock-free counter for each minute of the last hour. Each cell holds its minute in the upper 32
/// bits and the count in the lower 32, so a count from an earlier hour is recognised and reset.
struct Ring([AtomicU64; MINUTES as usize]);

impl Ring {
    const COUNT: u64 = u32::MAX as u64;

    const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; MINUTES as usize])
    }

    fn add(&self, minute: u64) {
        let increment = |cell: u64| {
            Some(if cell >> 32 == minute {
                cell + 1
            } else {
                minute << 32 | 1
            })
        };

        let _always = self
            .cell(minute)
            .try_update(Ordering::Relaxed, Ordering::Relaxed, increment);
    }

    fn get(&self, minute: u64) -> u64 {
        let cell = self.cell(minute).load(Ordering::Relaxed);
        if cell >> 32 == minute {
            cell & Self::COUNT
        } else {
            0
        }
    }

    const fn cell(&self, minute: u64) -> &AtomicU64 {
        &self.0[(minute % MINUTES) as usize]
    }
}

type ExportTrouble = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Records this node's [`Activity`] in a fixed amount of memory. A signature costs one atomic
/// update.
pub struct ActivityLog {
    since_ms: u64,
    signed: Ring,
    refused: Ring,
    rivals: Ring,
    failed: Ring,
    /// Slashable refusals have their own list, so that the failures of an outage do not push them
    /// out.
    slashable: Mutex<VecDeque<Refusal>>,
    other_refusals: Mutex<VecDeque<Refusal>>,
    elections: Mutex<VecDeque<Elected>>,
    proposals: Mutex<RecentProposals>,
    export_trouble: OnceLock<ExportTrouble>,
}

impl ActivityLog {
    pub(crate) fn new(since_ms: u64) -> Self {
        Self {
            since_ms,
            signed: Ring::new(),
            refused: Ring::new(),
            rivals: Ring::new(),
            failed: Ring::new(),
            slashable: Mutex::default(),
            other_refusals: Mutex::default(),
            elections: Mutex::default(),
            proposals: Mutex::default(),
            export_trouble: OnceLock::new(),
        }
    }

    /// Counts a signature.
    pub fn signed(&self, now_ms: u64) {
        self.signed.add(now_ms / MINUTE_MS);
    }

    /// Counts the request that was refused at this time as the rival of a signed one.
    pub fn rival(&self, refused_at_ms: u64) {
        self.rivals.add(refused_at_ms / MINUTE_MS);
    }

    /// Records a request that got no signature. Requests with the same client and cause are merged
    /// into one series; slashable ones only if they are also for the same validator.
    pub fn not_signed(&self, mut refusal: Refusal) {
        let ring = if refusal.failed {
            &self.failed
        } else {
            &self.refused
        };
        ring.add(refusal.time_ms / MINUTE_MS);

        refusal.client = refusal.client.map(shortened);
        refusal.reason = refusal.reason.map(shortened);

        let list = if refusal.slashable {
            &self.slashable
        } else {
            &self.other_refusals
        };
        let mut list = list.lock();
        let series_index = list.iter().position(|last| {
            (&last.cause, &last.client) == (&refusal.cause, &refusal.client)
                && (!refusal.slashable || last.pubkey == refusal.pubkey)
                && refusal.time_ms.saturating_sub(last.time_ms) < MINUTES * MINUTE_MS
        });

        refusal.times = series_index
            .and_then(|found| list.remove(found))
            .map_or(1, |last| last.times + 1);
        list.push_front(refusal);
        list.truncate(EVENTS_MAX);
    }

    pub fn proposals(&self) -> MutexGuard<'_, RecentProposals> {
        self.proposals.lock()
    }

    pub(crate) fn record_election(&self, elected: Elected) {
        let mut list = self.elections.lock();
        if list.front().is_none_or(|last| last.term < elected.term) {
            list.push_front(elected);
            list.truncate(EVENTS_MAX);
        }
    }

    /// Sets the source of [`Activity::export_trouble`]; only the first call counts. `trouble` must
    /// not block.
    pub fn watch_export(&self, trouble: impl Fn() -> Option<String> + Send + Sync + 'static) {
        self.export_trouble.get_or_init(|| Box::new(trouble));
    }

    pub(crate) fn read(&self, now_ms: u64, disk: DiskLevel) -> Activity {
        let current_minute = now_ms / MINUTE_MS;
        let counts = |minute| Counts {
            signed: self.signed.get(minute),
            refused: self.refused.get(minute),
            rivals: self.rivals.get(minute),
            failed: self.failed.get(minute),
        };
        let hour = (current_minute.saturating_sub(MINUTES - 1)..=current_minute)
            .map(|minute| (minute, counts(minute)));

        Activity {
            now_ms,
            since_ms: self.since_ms,
            proposals: self.proposals().clone(),
            minutes: hour
                .filter(|(_, counts)| *counts != Counts::default())
                .collect(),
            refusals: [&self.slashable, &self.other_refusals]
                .into_iter()
                .flat_map(|list| list.lock().clone())
                .collect(),
            elections: self.elections.lock().iter().copied().collect(),
            is_disk_filling: disk != DiskLevel::Fine,
            export_trouble: self.export_trouble.get().and_then(|trouble| trouble()),
        }
    }
}

fn shortened(text: String) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 30_000_000;

    #[test]
    fn a_minute_is_forgotten_after_an_hour() {
        let log = ActivityLog::new(0);
        let signed = |minute: u64| -> Vec<(u64, u64)> {
            let minutes = log.read(minute * MINUTE_MS, DiskLevel::Fine).minutes;
            minutes
                .into_iter()
                .map(|(minute, counts)| (minute - START, counts.signed))
                .collect()
        };

        for minute in [0, 0, 1] {
            log.signed((START + minute) * MINUTE_MS + 59_999);
        }
        assert_eq!(signed(START + 59), [(0, 2), (1, 1)]);
        assert_eq!(signed(START + 60), [(1, 1)]);

        log.signed((START + 60) * MINUTE_MS);
        assert_eq!(signed(START + 60), [(1, 1), (60, 1)]);
        assert_eq!(signed(START + 121), []);
    }

    #[test]
    fn a_flood_is_counted_whole_takes_bounded_room_and_hides_no_slashable_request() {
        let log = ActivityLog::new(0);
        let refusal = Refusal {
            time_ms: START * MINUTE_MS,
            ..Refusal::default()
        };

        for _ in 0..3 {
            log.not_signed(Refusal {
                slashable: true,
                ..refusal.clone()
            });
        }
        for client in 0..100 {
            let reason = Some("é".repeat(5_000));
            log.not_signed(Refusal {
                failed: true,
                client: Some(client.to_string()),
                reason,
                ..refusal.clone()
            });
        }

        let activity = log.read(refusal.time_ms, DiskLevel::Fine);
        assert_eq!(
            activity.minutes[&START],
            Counts {
                signed: 0,
                refused: 3,
                rivals: 0,
                failed: 100
            }
        );
        assert_eq!(
            (
                activity.refusals.len(),
                activity.refusals[0].slashable,
                activity.refusals[0].times
            ),
            (1 + EVENTS_MAX, true, 3)
        );
        assert_eq!(
            activity.refusals[1]
                .reason
                .as_ref()
                .unwrap()
                .chars()
                .count(),
            TEXT_CHARS_MAX + 1
        );
    }
}
