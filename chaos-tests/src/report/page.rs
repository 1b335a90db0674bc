//! The report as one HTML page that needs no script and no other file.

use super::html::{escape, head, label, legend, rectangle, shape};
use super::timeline::{Second, StepLine};
use super::{Report, SHOWN_MAX};
use crate::invariants::{CHECKS, genuine, imported, l1, s1, s2, s3, s4, s6, s8};
use std::fmt::{self, Display, Formatter};
use std::ops::Range;

const PROMISES: [(&str, &str); CHECKS.len()] = [
    (
        s1::NAME,
        "No two signatures of a validator are a slashable pair",
    ),
    (
        s2::NAME,
        "Every signature is covered by every later export of every node",
    ),
    (s3::NAME, "No watermark ever goes down"),
    (
        s4::NAME,
        "The same request gets the same signature; a conflicting request is refused by every node",
    ),
    (
        s8::NAME,
        "Nodes that have applied the same entries have the same state",
    ),
    (l1::NAME, "A connected quorum signs"),
    (genuine::NAME, "Every signature verifies"),
    (s6::NAME, "A deleted key signs no more"),
    (
        imported::NAME,
        "Nothing at or below an imported history is signed",
    ),
];

const LEGEND: [(&str, &str); 6] = [
    ("signed", "signatures per second"),
    ("latency", "median latency"),
    ("slowest", "slowest signature"),
    ("fault", "faults, until repaired"),
    ("no-quorum", "no healthy quorum"),
    ("election", "election, with the winner"),
];

/// A longer run is drawn in several strips.
const STRIP_SECONDS: usize = 150;

// The layout of a strip, in pixels.
const ACROSS: Range<f64> = 55.0..1085.0;
const SHADED: Range<f64> = 0.0..232.0;
const SIGNATURES: Range<f64> = 62.0..132.0;
const LATENCY: Range<f64> = 152.0..232.0;

/// The marks of the logarithmic axis.
const DECADES: [&str; 5] = ["1 ms", "10 ms", "100 ms", "1 s", "10 s"];

impl Report {
    /// The report as a page.
    #[must_use]
    pub fn page(&self) -> String {
        fmt::from_fn(|f| page(f, self)).to_string()
    }
}

fn page(f: &mut Formatter<'_>, report: &Report) -> fmt::Result {
    let Report {
        requests,
        signatures,
        contested,
        latency_ms,
        timeline,
        ..
    } = report;

    head(f, "Consigner chaos run", report.is_good(), &report.command)?;
    writeln!(
        f,
        "<p>{requests} requests brought {signatures} signatures (median {} ms, 99th percentile {} ms). Rivals were asked \
         for {contested} slots and targets. {}</p>",
        latency_ms.p50,
        latency_ms.p99,
        escape(&timeline.summary().unwrap_or_default()),
    )?;

    promises(f, report)?;
    writeln!(f, "<h2>Signatures and latency</h2>")?;
    legend(f, LEGEND)?;
    writeln!(f, "<div class=plot>")?;

    let total = timeline.seconds.len().max(1);
    let length = total.div_ceil(total.div_ceil(STRIP_SECONDS));
    (0..total).step_by(length).try_for_each(|first| {
        Strip {
            report,
            seconds: first..first + length,
        }
        .fmt(f)
    })?;
    writeln!(f, "</div>")?;

    journal(f, &timeline.steps)
}

fn promises(f: &mut Formatter<'_>, report: &Report) -> fmt::Result {
    writeln!(
        f,
        "<h2>Promises</h2>\n<table>\n<tr><th>Name<th>Promise<th>Verdict"
    )?;
    for (name, promise) in PROMISES {
        let verdict = report.verdict(name);
        let unbroken = if verdict == "held" { "good" } else { "muted" };
        let class = if report.violated.contains_key(name) {
            "bad"
        } else {
            unbroken
        };
        writeln!(f, "<tr><td>{name}<td>{promise}<td class={class}>{verdict}")?;
    }
    writeln!(f, "</table>")?;

    for (name, _) in PROMISES {
        let mut shown = report
            .violations
            .iter()
            .filter(|violation| violation.invariant == name)
            .take(SHOWN_MAX);
        shown.try_for_each(|violation| {
            writeln!(f, "<pre>{}</pre>", escape(&violation.to_string()))
        })?;
    }

    report
        .unexpected
        .iter()
        .try_for_each(|line| writeln!(f, "<pre>Unexpected: {}</pre>", escape(line)))?;
    report
        .skipped
        .iter()
        .try_for_each(|line| writeln!(f, "<p class=muted>SKIPPED: {}</p>", escape(line)))
}

fn journal(f: &mut Formatter<'_>, steps: &[StepLine]) -> fmt::Result {
    if steps.is_empty() {
        return Ok(());
    }

    writeln!(f, "<details>\n<summary>All {} steps</summary>", steps.len())?;
    writeln!(
        f,
        "<table>\n<tr><th>At<th>Step<th>Longest silence<th>Allowed"
    )?;

    for step in steps {
        let class = if is_too_silent(step) {
            " class=bad"
        } else {
            ""
        };
        let allowed = step
            .silence_max
            .map_or_else(|| "no quorum".to_owned(), |limit| format!("{limit:.1} s"));
        writeln!(
            f,
            "<tr{class}><td>{:.1} s<td>{}<td>{:.1} s<td>{allowed}",
            step.at,
            escape(&step.what),
            step.silence
        )?;
    }

    writeln!(f, "</table>\n</details>")
}

fn is_too_silent(step: &StepLine) -> bool {
    step.silence_max.is_some_and(|limit| step.silence > limit)
}

/// A part of the plot.
struct Strip<'r> {
    report: &'r Report,
    seconds: Range<usize>,
}

impl Display for Strip<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.seconds;
        writeln!(
            f,
            "<svg viewBox=\"0 0 1100 252\" role=img aria-label=\"Signatures and latency, {start} to {end} s\">"
        )?;

        self.faults(f)?;
        self.series(f)?;

        let mut free_from = 0.0;
        for election in self
            .report
            .timeline
            .elections
            .iter()
            .filter(|one| self.seconds.contains(&(one.at as usize)))
        {
            let x = self.x(election.at);
            let top = SIGNATURES.start - 7.0;
            let line = rectangle(x - 0.5..x + 0.5, top..SHADED.end);
            shape(
                f,
                "election",
                &line,
                &format!("{:.1} s: node {} leads", election.at, election.node),
            )?;
            if x > free_from {
                label(
                    f,
                    "election",
                    (x, top - 2.0),
                    "middle",
                    &election.node.to_string(),
                )?;
                free_from = x + 8.0;
            }
        }

        for second in self.seconds.clone().filter(|second| second % 10 == 0) {
            label(
                f,
                "muted",
                (self.x(second as f64), SHADED.end + 15.0),
                "middle",
                &format!("{second} s"),
            )?;
        }

        writeln!(f, "</svg>")
    }
}

impl Strip<'_> {
    fn x(&self, seconds: f64) -> f64 {
        let share = (seconds - self.seconds.start as f64) / self.seconds.len() as f64;
        ACROSS.start + share.clamp(0.0, 1.0) * (ACROSS.end - ACROSS.start)
    }

    fn faults(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for fault in &self.report.faults {
            let healed = fault
                .healed_ms
                .map_or(f64::MAX, |ms| fault.at + ms as f64 / 1000.0);
            let from = self.x(fault.at);
            let to = self.x(healed);
            if from < to {
                shape(
                    f,
                    "fault",
                    &rectangle(from..to, SHADED),
                    &format!("{:.1} s: {}", fault.at, fault.name),
                )?;
                // A nested SVG clips the names to their band.
                writeln!(f, "<svg x={from:.1} width={:.1} height=42>", to - from)?;
                for (row, name) in fault.name.split('+').enumerate() {
                    label(f, "name", (2.0, 13.0 + 12.0 * row as f64), "start", name)?;
                }
                writeln!(f, "</svg>")?;
            }
        }

        for step in self
            .report
            .timeline
            .steps
            .iter()
            .filter(|step| step.silence_max.is_none() || is_too_silent(step))
        {
            let (class, across) = (
                if is_too_silent(step) {
                    "bad"
                } else {
                    "no-quorum"
                },
                self.x(step.at)..self.x(step.until),
            );
            if !across.is_empty() {
                let band = rectangle(across.start..across.end + 0.5, SIGNATURES.start..SHADED.end);
                shape(f, class, &band, &format!("{:.1} s: {}", step.at, step.what))?;
            }
        }
        Ok(())
    }

    fn series(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let seconds = &self.report.timeline.seconds;
        let axis_max = seconds
            .iter()
            .map(|second| second.signatures)
            .max()
            .unwrap_or(0)
            .max(1)
            .next_multiple_of(10);

        let height =
            |panel: Range<f64>, share: f64| panel.end - share.min(1.0) * (panel.end - panel.start);
        let count = |signatures: usize| height(SIGNATURES, signatures as f64 / axis_max as f64);
        let time = |ms: u128| {
            height(
                LATENCY,
                (ms.max(1) as f64).log10() / (DECADES.len() - 1) as f64,
            )
        };

        let counts = [0, axis_max / 2, axis_max].map(|mark| (count(mark), format!("{mark}/s")));
        let times = (0..)
            .zip(DECADES)
            .map(|(decade, name)| (time(10_u128.pow(decade)), name.to_owned()));
        for (y, name) in counts.into_iter().chain(times) {
            shape(f, "rule", &rectangle(ACROSS, y..y + 0.7), &name)?;
            label(f, "muted", (ACROSS.start - 6.0, y + 4.0), "end", &name)?;
        }

        let bars = |down: &dyn Fn(&Second) -> Range<f64>| -> String {
            let shown = seconds
                .iter()
                .enumerate()
                .filter(|(at, entry)| self.seconds.contains(at) && entry.signatures > 0);
            shown
                .map(|(at, entry)| {
                    rectangle(self.x(at as f64)..self.x(at as f64 + 0.85), down(entry))
                })
                .collect()
        };
        let paths = [
            bars(&|entry| count(entry.signatures)..SIGNATURES.end),
            bars(&|entry| time(entry.latency_ms.p50) - 2.5..time(entry.latency_ms.p50)),
            bars(&|entry| time(entry.latency_ms.max)..time(entry.latency_ms.p50)),
        ];
        LEGEND
            .iter()
            .zip(paths)
            .try_for_each(|((class, meaning), path)| shape(f, class, &path, meaning))
    }
}

#[cfg(test)]
mod tests {
    use crate::invariants::fixture::{at, block, exchange, fault, nothing};
    use crate::invariants::{Violation, s1};
    use crate::oracle::{Election, Evidence, Fault, Phase, Step};
    use crate::report::{Report, RunFacts};

    #[test]
    fn a_failed_run_says_so_and_what_nodes_answered_stays_text() {
        let text = || "<script>".to_owned();
        let evidence = Evidence {
            exchanges: vec![exchange(1, Phase::Storm, block(1), 1, 200, 200)],
            faults: vec![Fault {
                name: text(),
                ..fault(95, 105)
            }],
            steps: [1, 2]
                .map(|seconds| Step {
                    at: at(seconds),
                    what: text(),
                    quorum: None,
                })
                .into(),
            elections: vec![Election { at: 150.0, node: 2 }],
            ..nothing()
        };

        let problems = vec![text()];
        let skipped = vec![text()];
        let facts = RunFacts {
            command: text(),
            shed: 0,
            skipped,
            seconds: 200.0,
            problems,
            kept: None,
        };

        let page = Report::new(
            facts,
            &evidence,
            vec![Violation::new(s1::NAME, text(), vec![text()])],
        )
        .page();

        assert!(!page.contains("<script"));
        for (part, times) in [
            (">failed<", 1),
            ("1 VIOLATIONS", 1),
            ("<path class=fault", 2),
            ("node 2 leads", 1),
        ] {
            assert_eq!(page.matches(part).count(), times, "{part}");
        }
    }
}
