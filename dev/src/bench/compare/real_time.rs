//! What a whole slot costs. Unlike a burst, it includes the heartbeats and timers of servers that
//! wait.

use super::{Side, Target};
use crate::bench::slot::{Cluster, Measurements};
use consigner_base::error::Result;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// A slot of mainnet.
const SLOT: Duration = Duration::from_secs(12);

/// The CPU time of all servers of a side, per slot.
#[derive(Debug, Default)]
pub(super) struct SlotCost {
    pub idle: Duration,
    pub with_duties: Duration,
    /// The answers in the slots with duties.
    pub measured: Measurements,
}

/// Measures `slots` idle slots, then as many with duties. All sides run at the same time.
pub(super) async fn measure(
    clusters: &mut [Cluster],
    sides: &mut [Side],
    slots: u32,
) -> Result<()> {
    // Sides that share a cluster cannot be told apart, so only the first is measured.
    let mut seen = BTreeSet::new();
    let mut sides: Vec<(&mut Side, SlotCost)> = sides
        .iter_mut()
        .filter(|side| {
            side.target
                .cluster()
                .is_none_or(|number| seen.insert(number))
        })
        .map(|side| (side, SlotCost::default()))
        .collect();

    let at_start = cpu_times(clusters, &mut sides)?;
    // The wait is the measurement: the servers get no requests meanwhile.
    sleep(SLOT * slots).await;
    let after_idling = cpu_times(clusters, &mut sides)?;

    for _ in 0..slots {
        let end = Instant::now() + SLOT;
        for (side, cost) in &mut sides {
            side.target.run_slot(clusters, &mut cost.measured).await?;
        }
        sleep_until(end).await;
    }
    let at_end = cpu_times(clusters, &mut sides)?;

    for (index, (side, mut cost)) in sides.into_iter().enumerate() {
        cost.idle = (after_idling[index] - at_start[index]) / slots;
        cost.with_duties = (at_end[index] - after_idling[index]) / slots;
        side.slot_cost = Some(cost);
    }
    Ok(())
}

fn cpu_times(
    clusters: &mut [Cluster],
    sides: &mut [(&mut Side, SlotCost)],
) -> Result<Vec<Duration>> {
    let cpu_time = |(side, _): &mut (&mut Side, SlotCost)| match &mut side.target {
        Target::Cluster(number, _) => clusters[*number].cpu_time(),
        #[cfg(feature = "postgres")]
        Target::Postgres(database) => database.cpu_time(),
    };
    sides.iter_mut().map(cpu_time).collect()
}
