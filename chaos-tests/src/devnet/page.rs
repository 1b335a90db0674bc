//! The report as one HTML page, with plots of the missed duties and of the nodes' resources.

use super::faults::Fault;
use super::report::{COLUMNS, Report};
use super::resources::Sample;
use crate::report::html::{escape, head, label, legend, rectangle, shape};
use consigner_rules::Slot;
use std::collections::BTreeSet;
use std::fmt::{self, Formatter};
use std::ops::Range;

// The layout of a plot, in pixels.
const ACROSS: Range<f64> = 55.0..1085.0;
const DOWN: Range<f64> = 20.0..140.0;

/// The colours of a plot's series.
const CLASSES: [&str; 5] = ["signed", "latency", "election", "muted", "slowest"];

/// A name, and a value for each range of slots.
type Series = (String, Vec<(Range<Slot>, f64)>);

impl Report {
    /// The report as a page.
    #[must_use]
    pub fn page(&self) -> String {
        fmt::from_fn(|f| self.write_page(f)).to_string()
    }

    fn write_page(&self, f: &mut Formatter<'_>) -> fmt::Result {
        head(f, "Consigner on a devnet", self.is_good(), &self.command)?;
        writeln!(f, "<p>{}</p>", self.summary())?;
        for violation in &self.violations {
            writeln!(f, "<pre>{}</pre>", escape(&violation.to_string()))?;
        }

        writeln!(f, "<table>\n<tr><th>{}", COLUMNS.join("<th>"))?;
        for cells in self.rows() {
            writeln!(f, "<tr><td>{}", cells.join("<td>"))?;
        }
        writeln!(f, "</table>")?;
        for note in self.notes() {
            writeln!(f, "<p>{}</p>", escape(&note))?;
        }

        self.plot(f, "Duties missed in each epoch, %", &self.missed_duties())?;
        self.plot(
            f,
            "Resident memory, MiB",
            &self.by_node(|sample| sample.memory_kib as f64 / 1024.0),
        )?;
        self.plot(
            f,
            "Open descriptors",
            &self.by_node(|sample| sample.descriptors as f64),
        )?;
        self.plot(
            f,
            "Data directory, MiB",
            &self.by_node(|sample| sample.disk_kib as f64 / 1024.0),
        )
    }

    fn missed_duties(&self) -> [Series; 3] {
        let mut all_series = <[Series; 3]>::default();
        for (epoch, tally) in &self.epochs {
            for ((name, points), (kind, duties)) in all_series.iter_mut().zip(tally.duties()) {
                kind.clone_into(name);
                let percent = 100.0 * duties.missed() as f64 / duties.due.max(1) as f64;
                points.push((
                    self.chain.first_slot(*epoch)..self.chain.first_slot(epoch + 1),
                    percent,
                ));
            }
        }
        all_series
    }

    fn by_node(&self, value: fn(&Sample) -> f64) -> Vec<Series> {
        let nodes: BTreeSet<_> = self.resources.iter().map(|sample| sample.node).collect();
        nodes
            .into_iter()
            .map(|node| {
                let samples = self.resources.iter().filter(|sample| sample.node == node);
                (
                    format!("node {node}"),
                    samples
                        .map(|sample| (sample.slot..sample.slot + 1, value(sample)))
                        .collect(),
                )
            })
            .collect()
    }

    fn plot(&self, f: &mut Formatter<'_>, title: &str, all_series: &[Series]) -> fmt::Result {
        let slots = self
            .periods
            .last()
            .map_or(self.chain.slots_per_epoch, |period| {
                self.chain.first_slot(period.epochs.end)
            });
        let values = all_series
            .iter()
            .flat_map(|(_, points)| points)
            .map(|(_, value)| *value);
        let top = (values.fold(1.0, f64::max).ceil() as u64).next_multiple_of(10);
        let x = |slot: Slot| {
            ACROSS.start + (ACROSS.end - ACROSS.start) * slot.min(slots) as f64 / slots as f64
        };
        let y = |value: f64| DOWN.end - (DOWN.end - DOWN.start) * value / top as f64;

        writeln!(f, "<h2>{title}</h2>")?;
        let names = all_series.iter().map(|(name, _)| name.as_str());
        legend(
            f,
            CLASSES
                .into_iter()
                .zip(names)
                .chain([("fault", "faults"), ("no-quorum", "power cuts")]),
        )?;
        writeln!(
            f,
            "<div class=plot><svg viewBox=\"0 0 1100 160\" role=img aria-label=\"{title}\">"
        )?;

        for period in self
            .periods
            .iter()
            .filter(|period| period.fault != Fault::None)
        {
            let class = if period.fault == Fault::PowerCut {
                "no-quorum"
            } else {
                "fault"
            };
            let across = x(self.chain.first_slot(period.epochs.start))
                ..x(self.chain.first_slot(period.epochs.end)) - 1.0;
            let tooltip = format!("{}, from epoch {}", period.fault, period.epochs.start);
            shape(f, class, &rectangle(across, DOWN), &tooltip)?;
        }

        for mark in [0, top / 2, top] {
            let height = y(mark as f64);
            shape(
                f,
                "rule",
                &rectangle(ACROSS, height..height + 0.7),
                &mark.to_string(),
            )?;
            label(
                f,
                "muted",
                (ACROSS.start - 6.0, height + 4.0),
                "end",
                &mark.to_string(),
            )?;
        }
        let slots_per_minute = 60 / self.chain.slot.as_secs();
        let minutes = slots / slots_per_minute;
        for minute in (0..=minutes).step_by(minutes as usize / 12 + 1) {
            label(
                f,
                "muted",
                (x(minute * slots_per_minute), DOWN.end + 15.0),
                "middle",
                &format!("{minute} min"),
            )?;
        }

        for ((name, points), class) in all_series.iter().zip(CLASSES) {
            let dash = |(slots, value): &(Range<Slot>, f64)| {
                rectangle(x(slots.start)..x(slots.end), y(*value) - 2.0..y(*value))
            };
            shape(f, class, &points.iter().map(dash).collect::<String>(), name)?;
        }

        writeln!(f, "</svg></div>")
    }
}
