//! What an attestation costs that shares its round of Raft, its flush and its root with no other.
//!
//! Some of that work follows the answer. So all CPU time of a series of votes is counted, and that
//! of an equally long idle time is subtracted.

use super::load::Tally;
use super::report::{Duty, LoneVote, median};
use super::slot::Cluster;
use consigner_base::error::Result;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Between two votes on one cluster. In a longer pause, the noise of the idle CPU time would drown
/// the vote's.
const PAUSE: Duration = Duration::from_millis(100);

/// Lets the work that earlier requests left behind come to an end.
const SETTLE: Duration = Duration::from_secs(3);

/// The series grows with the rest of the run.
const VOTES_PER_SLOT: u64 = 5;
const VOTES_MAX: u64 = 200;

/// Measures all clusters in the same period; they take turns vote by vote.
pub(super) async fn measure(
    clusters: &mut [Cluster],
    slots: u64,
    plain_us: &[f64],
) -> Result<Vec<LoneVote>> {
    let votes = u32::try_from(slots.saturating_mul(VOTES_PER_SLOT).clamp(1, VOTES_MAX))?;
    let turn = PAUSE / u32::try_from(clusters.len())?;
    for cluster in &mut *clusters {
        cluster.aim_at_leader().await?;
    }
    sleep(SETTLE).await;

    let at_start = Reading::take(clusters)?;
    sleep(PAUSE * votes).await;
    let after_idling = Reading::take(clusters)?;

    let mut tallies = vec![Tally::default(); clusters.len()];
    for _ in 0..votes {
        for (cluster, tally) in clusters.iter_mut().zip(&mut tallies) {
            tally.add(&cluster.vote_alone().await);
            sleep(turn).await;
        }
    }
    let at_end = Reading::take(clusters)?;

    let idle_scale =
        (at_end.time - after_idling.time).div_duration_f64(after_idling.time - at_start.time);
    let us_per_vote = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(votes);
    let result = |(index, tally): (usize, &Tally)| {
        let idle_cpu_us = us_per_vote(after_idling.cpu[index] - at_start.cpu[index]) * idle_scale;
        let cpu_us = us_per_vote(at_end.cpu[index] - after_idling.cpu[index]) - idle_cpu_us;
        LoneVote {
            duty: Duty::new(tally),
            cpu_us,
            idle_cpu_us,
            ratio: cpu_us / median(plain_us),
        }
    };
    Ok(tallies.iter().enumerate().map(result).collect())
}

/// The CPU time of each cluster at one moment.
struct Reading {
    time: Instant,
    cpu: Vec<Duration>,
}

impl Reading {
    fn take(clusters: &mut [Cluster]) -> Result<Self> {
        Ok(Self {
            time: Instant::now(),
            cpu: clusters
                .iter_mut()
                .map(Cluster::cpu_time)
                .collect::<Result<_>>()?,
        })
    }
}
