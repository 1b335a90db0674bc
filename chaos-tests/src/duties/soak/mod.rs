//! A soak: real slots through the sidecar, with one fault in each minute. Its sleeps are the
//! schedule of the duties and of the faults.
//!
//! Besides a lost duty, it fails for a slashable pair, for an archive that does not match the
//! client's answers or does not verify, and for memory or open files that keep growing.

mod levels;
mod plan;
mod slot;

pub(super) use plan::Plan;

use super::Error;
use super::client::Client;
use super::play::THIRD_OF_A_SLOT;
use super::report::{Cell, Report, Row};
use super::site::Site;
use super::summary::Summary;
use crate::archive::database::Database;
use crate::archive::judge::judge_behind_proxy;
use crate::invariants::Violation;
use crate::oracle::History;
use crate::oracle::history::Clock;
use consigner_rules::Slot;
use levels::Levels;
use slot::Third;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The requests of the most validators for this long still fit into a history.
pub(super) const MINUTES_MAX: i64 = 60;

const MINUTE: Duration = Duration::from_secs(60);
const SLOTS_PER_MINUTE: u32 = 5;

pub(super) async fn run(
    site: &Site<'_>,
    plan: &Plan,
    report: &mut Report,
    progress: impl Fn(String),
) -> Result<(), Error> {
    let (Some(database), [client], [rival]) =
        (&site.database, &site.clients[..], &site.bystanders[..])
    else {
        return Err(Error::Failed(
            "a soak needs an archive and one route with a sidecar".to_owned(),
        ));
    };
    let history = Arc::new(History::new(Clock::start()));
    let [client, rival] = [client, rival].map(|client| Client {
        history: Some(history.clone()),
        ..client.clone()
    });

    let chain = site.fleet.chain();
    let first_epoch = site.fleet.last_marked_epoch(1).await? + 1;
    let wait = chain.time_until(first_epoch);
    progress(format!(
        "seed {}; the import's floor ends in {} s",
        plan.seed,
        wait.as_secs()
    ));

    let mut soak = Soak {
        site,
        client,
        rival,
        first_slot: first_epoch * chain.slots_per_epoch(),
        start: Instant::now() + wait,
        levels: Levels::default(),
    };
    let empty_bytes = database.bytes().await.map_err(Error::Failed)?;
    let faults = inject_faults(site, plan, soak.start);
    let (rows, ()) = tokio::try_join!(soak.play(plan, &progress), faults)?;

    let exchanges = history.exchanges();
    let (signed, refused) = database
        .rows_after(&exchanges)
        .await
        .map_err(Error::Failed)?;
    let bytes = database.bytes().await.map_err(Error::Failed)?;
    let refused_rivals = exchanges
        .iter()
        .filter(|exchange| exchange.status() == Some(412));

    let mut violations = judge_behind_proxy(&exchanges, &signed, &refused);
    violations.extend(verify_archive(site, database).await);
    violations.extend(site.fleet.keyholder_alarms());
    violations.extend(soak.levels.check());

    let cells = || rows.iter().flat_map(|row| &row.cells);
    report.soaks.push(Summary {
        keys: site.keys,
        seed: plan.seed,
        minutes: plan.minutes.len(),
        validators: site.validators.len(),
        duties: cells().map(|cell| cell.duties).sum(),
        lost: cells().map(|cell| cell.lost).sum(),
        refusals: refused_rivals.count(),
        archived_signatures: signed.len(),
        archive_growth_bytes: bytes.saturating_sub(empty_bytes),
        peaks: soak.levels.peaks(),
        violations,
    });
    report.rows.extend(rows);
    Ok(())
}

/// The clients' side of a soak.
struct Soak<'s> {
    site: &'s Site<'s>,
    client: Client,
    /// A second client with the same keys and another head, which always comes too late.
    rival: Client,
    first_slot: Slot,
    start: Instant,
    levels: Levels,
}

impl Soak<'_> {
    /// Returns a row for each kind of fault, with the duties of its minutes.
    async fn play(&mut self, plan: &Plan, progress: impl Fn(String)) -> Result<Vec<Row>, Error> {
        let keys = self.site.keys;
        let route = self.client.route;
        let empty_row = |(event, victim)| Row {
            successions: Vec::new(),
            keys,
            event,
            victim,
            cells: vec![Cell::new(route)],
        };

        let mut rows: Vec<_> = plan.kinds.iter().copied().map(empty_row).collect();
        for (minute, fault) in (0..).zip(&plan.minutes) {
            let mut row = empty_row(plan.kinds[fault.kind]);
            for number in minute * SLOTS_PER_MINUTE..(minute + 1) * SLOTS_PER_MINUTE {
                let cells = [&mut row.cells[0], &mut rows[fault.kind].cells[0]];
                self.slot(number, cells).await?;
            }
            progress(format!("minute {}: {row}", minute + 1));
        }

        rows.retain(|row| row.cells[0].duties > 0);
        Ok(rows)
    }

    async fn slot(&mut self, number: u32, mut cells: [&mut Cell; 2]) -> Result<(), Error> {
        let slot = self.first_slot + u64::from(number);
        let thirds = slot::thirds(self.site.fleet.chain(), &self.site.validators, slot)?;

        for (third, Third { duties, rivals }) in (3 * number..).zip(thirds) {
            sleep_until(self.start + THIRD_OF_A_SLOT * third).await;
            // The history shows whether a rival was signed.
            let (outcomes, _) = tokio::join!(
                self.client.perform_all(&duties),
                self.rival.perform_all(&rivals)
            );
            for cell in &mut cells {
                cell.count(&outcomes, false);
            }
        }
        self.levels.sample(self.site)
    }
}

async fn inject_faults(site: &Site<'_>, plan: &Plan, start: Instant) -> Result<(), Error> {
    for (minute, fault) in (0..).zip(&plan.minutes) {
        let (event, victim) = plan.kinds[fault.kind];
        sleep_until(start + MINUTE * minute + fault.begins).await;

        let id = site.machines.victim(victim, site.leader().await?);
        site.strike(event, id).await?;
        // Not synchronisation: its length is part of the fault.
        sleep(fault.lasts).await;
        site.repair(event, id).await?;
    }
    Ok(())
}

async fn verify_archive(site: &Site<'_>, database: &Database) -> Option<Violation> {
    let flags = database.reading();
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let verified = site.fleet.operate(&["archive", "verify"], &flags).await;
    let what = verified.err()?.to_string();
    Some(Violation::new("archive verify", what, Vec::new()))
}
