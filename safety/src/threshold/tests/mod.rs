//! The exact edges of the rules. `safety/tests/threshold` explores how they work together.

#![allow(clippy::unwrap_used, reason = "tests")]

mod census;
mod command;
mod holder;
mod limits;
mod resume;
mod sets;
mod together;
mod view;
mod waits;

use super::command::Report;
use super::holder::{FloorTerms, Holder, Record, Waivers};
use super::*;
use crate::clock::SlotClock;
use crate::primitives::{Epoch, PublicKey, Root};
use crate::slashing::{AgreedDuty, Floor, History, HistoryImport, RecentSteps};

const KEY: PublicKey = PublicKey([1; 48]);
const EPOCH_MS: u64 = 384_000;
const NOW_MS: u64 = 100 * EPOCH_MS;

/// The floor of an import at [`NOW_MS`].
const FLOOR: Floor = end_of(100);

const fn end_of(epoch: Epoch) -> Floor {
    Floor {
        slot: 32 * epoch + 31,
        source: epoch - 1,
        target: epoch,
    }
}

const fn vote(source_epoch: Epoch, target_epoch: Epoch) -> AgreedDuty {
    AgreedDuty::Attestation {
        source_epoch,
        target_epoch,
    }
}

const fn id(number: u8) -> HolderId {
    HolderId([number; 16])
}

fn holder(number: u8) -> Holder {
    Holder {
        id: id(number),
        clock: SlotClock::new(0, 12_000, 32),
        now_ms: NOW_MS,
    }
}

fn nothing() -> HistoryImport {
    History::default().as_import(KEY)
}

const fn deletion(at_ms: u64) -> Stop {
    Stop {
        id: OrderId((at_ms as u128).to_be_bytes()),
        at_ms,
        next: None,
    }
}

fn import(at_ms: u64, holders: impl IntoIterator<Item = u8>) -> Stop {
    let ids: Vec<_> = holders.into_iter().map(id).collect();
    Stop {
        next: Some(ids.try_into().unwrap()),
        ..deletion(at_ms)
    }
}

fn new_report(holder: Holder) -> Report {
    Report {
        holder,
        record: Record::default(),
        watermarks: History::default(),
    }
}

/// Stops the holder, and gives it its share if the order has one.
fn follow(report: &mut Report, order: &Stop, merged: &HistoryImport) {
    let Report {
        holder,
        record,
        watermarks,
    } = report;
    record.stop(holder, order, Waivers::default()).unwrap();
    if order.next.is_some() {
        let recent = &mut RecentSteps::default();
        record
            .accept(
                holder,
                order,
                watermarks,
                recent,
                merged,
                FloorTerms::default(),
            )
            .unwrap();
    }
}

fn after(holder: Holder, order: &Stop) -> Report {
    let mut report = new_report(holder);
    follow(&mut report, order, &nothing());
    report
}

fn dealt(holders: u8) -> Vec<Option<Report>> {
    let order = import(NOW_MS, 0..holders);
    (0..holders)
        .map(|number| Some(after(holder(number), &order)))
        .collect::<Vec<_>>()
}

fn edit(reports: &mut [Option<Report>], position: usize) -> &mut Report {
    reports[position].as_mut().unwrap()
}
