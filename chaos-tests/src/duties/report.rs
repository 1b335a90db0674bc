//! What each event has cost each client.

use super::Keys;
use super::client::{Outcome, Route};
use super::event::{Event, Victim};
use super::summary::Summary;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// The result of a run. It prints as the table of the manual.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub(super) rows: Vec<Row>,
    /// What a soak has seen besides, for each kind of key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) soaks: Vec<Summary>,
}

/// All rounds of one event.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub keys: Keys,
    pub event: Event,
    pub victim: Option<Victim>,
    pub cells: Vec<Cell>,
    /// Each leader whose office a fault has cost, and its successor. A soak does not record that.
    pub successions: Vec<(u64, u64)>,
}

/// What one client has seen of them.
#[derive(Debug, Serialize)]
pub(super) struct Cell {
    pub route: Route,
    pub duties: usize,
    pub lost: usize,
    /// The first loss that the manual does not allow for.
    broken_promise: Option<String>,
    /// Of the duties that were signed.
    longest_wait_seconds: f64,
    /// The longest wait for the same requests at the node beside the client, if it was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    nearest_node_seconds: Option<f64>,
    pub storms: Vec<Storm>,
}

/// One round of a storm.
#[derive(Debug, Serialize)]
pub(super) struct Storm {
    seconds: f64,
    /// The mean time of a proposal through the storm's sidecar, and through an idle one.
    proposal_seconds: Option<(f64, f64)>,
}

impl Storm {
    pub fn new(took: Duration, own: &[Outcome], beside: &[Outcome]) -> Self {
        let mean = |outcomes: &[Outcome]| {
            let waits = outcomes.iter().flatten();
            let count = waits.clone().count().try_into().ok()?;
            Some(waits.sum::<Duration>().checked_div(count)?.as_secs_f64())
        };
        Self {
            seconds: took.as_secs_f64(),
            proposal_seconds: mean(own).zip(mean(beside)),
        }
    }
}

impl Cell {
    pub const fn new(route: Route) -> Self {
        Self {
            route,
            duties: 0,
            lost: 0,
            broken_promise: None,
            longest_wait_seconds: 0.0,
            nearest_node_seconds: None,
            storms: Vec::new(),
        }
    }

    /// Counts the losses and the waits.
    pub fn count(&mut self, outcomes: &[Outcome], may_lose_one_node: bool) {
        self.count_losses(outcomes, may_lose_one_node);
        let waits = outcomes.iter().flatten().map(Duration::as_secs_f64);
        self.longest_wait_seconds = waits.fold(self.longest_wait_seconds, f64::max);
    }

    pub fn compare_with(&mut self, at_nearest_node: Duration) {
        let longest = self.nearest_node_seconds.get_or_insert_default();
        *longest = longest.max(at_nearest_node.as_secs_f64());
    }

    /// A client cannot see where its requests go, but a balancer that spreads them sends one node
    /// less than half.
    pub fn count_losses(&mut self, outcomes: &[Outcome], may_lose_one_node: bool) {
        let reasons: Vec<_> = outcomes
            .iter()
            .filter_map(|outcome| outcome.as_ref().err())
            .collect();
        let (lost, duties) = (reasons.len(), outcomes.len());
        self.duties += duties;
        self.lost += lost;

        let allowed = if may_lose_one_node { duties / 2 } else { 0 };
        if lost > allowed {
            self.broken_promise
                .get_or_insert(format!("lost {lost} of {duties}: {}", reasons[0]));
        }
    }
}

impl Report {
    /// Whether no client has lost more than the manual says, and no soak has found a violation.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.cells().all(|(_, cell)| cell.broken_promise.is_none())
            && self.soaks.iter().all(|soak| soak.violations.is_empty())
    }

    fn cells(&self) -> impl Iterator<Item = (&Row, &Cell)> {
        self.rows
            .iter()
            .flat_map(|row| row.cells.iter().map(move |cell| (row, cell)))
    }
}

impl Row {
    fn label(&self) -> String {
        let victim = match self.victim {
            Some(Victim::Leader) => "leader: ",
            Some(Victim::Follower) => "follower: ",
            None => "",
        };
        format!("{victim}{}", self.event.label())
    }

    fn column(&self, cell: &Cell) -> String {
        let route = match cell.route {
            Route::Sidecar => "sidecar",
            Route::Both => "both",
            Route::Haproxy => "HAProxy",
        };
        format!("{route}, {}", self.keys.label())
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.2}", self.longest_wait_seconds)?;
        if let Some(seconds) = self.nearest_node_seconds {
            write!(out, " ({seconds:.2} at the nearest node)")?;
        }
        if self.lost > 0 {
            write!(out, ", **{} lost**", self.lost)?;
        }
        Ok(())
    }
}

impl fmt::Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.label())?;
        for (leader, successor) in &self.successions {
            write!(out, ", {successor} succeeds {leader}")?;
        }
        for cell in &self.cells {
            write!(out, " | {}: {cell}", self.column(cell))?;
            if let Some(loss) = &cell.broken_promise {
                write!(out, " ({loss})")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "The longest wait in seconds, and the lost duties:\n")?;
        let lines = self.rows.iter().filter(|row| row.keys == self.rows[0].keys);
        for (number, label) in lines.map(Row::label).enumerate() {
            let cells: Vec<_> = self
                .cells()
                .filter(|(row, _)| row.label() == label)
                .collect();
            if number == 0 {
                let columns: Vec<_> = cells.iter().map(|(row, cell)| row.column(cell)).collect();
                writeln!(out, "| event | {} |", columns.join(" | "))?;
                writeln!(out, "|---|{}", "---:|".repeat(columns.len()))?;
            }
            let texts: Vec<_> = cells.iter().map(|(_, cell)| cell.to_string()).collect();
            writeln!(out, "| {label} | {} |", texts.join(" | "))?;
        }

        for (row, cell) in self.cells() {
            let place = format!("{} ({})", row.label(), row.column(cell));
            for storm in &cell.storms {
                write!(out, "\n{place}: {:.1} s", storm.seconds)?;
                if let Some((own, beside)) = storm.proposal_seconds {
                    write!(
                        out,
                        "; a proposal {own:.3} s, through an idle sidecar {beside:.3} s"
                    )?;
                }
            }
            if let Some(loss) = &cell.broken_promise {
                write!(out, "\nFAILED: {place} {loss}")?;
            }
        }
        self.soaks
            .iter()
            .try_for_each(|soak| write!(out, "\n{soak}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_nodes_part_of_a_burst_is_ever_excused() {
        for (lost, may_lose_one_node, is_good) in [
            (0, false, true),
            (1, false, false),
            (3, true, true),
            (5, true, false),
        ] {
            let mut outcomes = vec![Ok(Duration::from_millis(250)); 9];
            outcomes[..lost].fill(Err("503".to_owned()));
            let mut cell = Cell::new(Route::Haproxy);
            cell.count(&outcomes, may_lose_one_node);

            let row = Row {
                keys: Keys::Whole,
                event: Event::Frozen,
                victim: Some(Victim::Leader),
                cells: vec![cell],
                successions: Vec::new(),
            };
            let report = Report {
                rows: vec![row],
                ..Report::default()
            };
            let text = report.to_string();
            assert_eq!(report.is_good(), is_good, "{text}");
            assert!(text.contains("| leader: frozen | 0.25"), "{text}");
            assert_eq!(
                text.contains(&format!("**{lost} lost**")),
                lost > 0,
                "{text}"
            );
        }
    }
}
