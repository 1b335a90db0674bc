//! A run over time: signatures by the second, elections, and the silence that followed each step.

use super::{Latency, latency};
use crate::invariants::l1;
use crate::oracle::{Election, Evidence, Exchange, Phase, Step};
use serde::Serialize;

/// A run over time.
#[derive(Debug, Clone, Serialize)]
pub struct Timeline {
    /// From the start of the run.
    pub seconds: Vec<Second>,
    /// Leader changes.
    pub elections: Vec<Election>,
    /// The journal, if the run keeps one.
    pub steps: Vec<StepLine>,
    /// How often the host stalled; no silence is counted across a stall.
    pub stalls: usize,
}

/// The signatures that arrived in one second.
#[derive(Debug, Clone, Serialize)]
pub struct Second {
    /// How many.
    pub signatures: usize,
    /// How long they took.
    pub latency_ms: Latency,
}

/// One step of the journal. Times are in seconds.
#[derive(Debug, Clone, Serialize)]
pub struct StepLine {
    /// When it was taken.
    pub at: f64,
    /// When the next one was.
    pub until: f64,
    /// What was done.
    pub what: String,
    /// The longest time without a signature.
    pub silence: f64,
    /// Its limit; none without a quorum.
    pub silence_max: Option<f64>,
}

impl Timeline {
    pub(super) fn new(evidence: &Evidence) -> Self {
        let mut signed: Vec<Vec<&Exchange>> = Vec::new();
        for exchange in evidence
            .exchanges
            .iter()
            .filter(|exchange| exchange.phase == Phase::Storm)
        {
            let second = exchange
                .answered_at()
                .filter(|_| exchange.is_ok())
                .unwrap_or(exchange.sent_at)
                .as_secs() as usize;
            signed.resize(signed.len().max(second + 1), Vec::new());
            signed[second].extend(Some(exchange).filter(|exchange| exchange.is_ok()));
        }

        let line = |step: &Step, next: &Step| {
            let silence = l1::longest_silence(evidence, step.at..next.at, None);
            StepLine {
                at: step.at.as_secs_f64(),
                until: next.at.as_secs_f64(),
                what: step.what.clone(),
                silence: (silence.end - silence.start).as_secs_f64(),
                silence_max: step
                    .quorum
                    .as_ref()
                    .map(|quorum| quorum.silence_max.as_secs_f64()),
            }
        };

        Self {
            seconds: signed
                .into_iter()
                .map(|exchanges| Second {
                    signatures: exchanges.len(),
                    latency_ms: latency(exchanges),
                })
                .collect(),
            elections: evidence.elections.clone(),
            steps: evidence
                .steps
                .windows(2)
                .map(|pair| line(&pair[0], &pair[1]))
                .collect(),
            stalls: evidence.stalls.len(),
        }
    }

    /// How much of the run L1 has judged, in a sentence.
    pub(super) fn summary(&self) -> Option<String> {
        let judged = || self.steps.iter().filter(|step| step.silence_max.is_some());
        let worst = judged().max_by(|one, other| one.silence.total_cmp(&other.silence))?;
        let connected: f64 = judged().map(|step| step.until - step.at).sum();

        Some(format!(
            "A quorum was connected for {connected:.0} of {} s. Its longest silence was {:.1} s, of {:.1} s allowed, after \
             \"{}\" at {:.0} s. Stalls of the host: {}.",
            self.seconds.len(),
            worst.silence,
            worst.silence_max?,
            worst.what,
            worst.at,
            self.stalls
        ))
    }
}
