//! Turns candidates into secrets: skips known keys, decrypts each key once, and reports progress.
//!
//! Results come one by one, so that the caller can import the first while the last is still being
//! decrypted.

use super::Candidate;
use super::resolve::{Fetch, Loaded, Outcome, Resolver};
use crate::keystore::DecryptPool;
use consigner_rules::PublicKey;
use futures::stream::{self, BoxStream, StreamExt};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Groups in flight per thread: one is being decrypted, and the next is ready.
const GROUPS_PER_THREAD: usize = 2;
/// The minimum in flight: remote secrets wait for the network, not for a thread.
const GROUPS_MIN: usize = 8;

/// The progress of a run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Progress {
    /// Candidates that are done.
    pub done: usize,
    /// Candidates in all; grows when a wallet or a remote secret turns out to hold several keys.
    pub total: usize,
    /// Secrets loaded so far. Loading them takes nearly all of the elapsed time.
    pub secrets: usize,
    /// Since the start of the run.
    pub elapsed: Duration,
}

impl Progress {
    /// Secrets per second so far.
    #[must_use]
    pub fn secrets_per_s(&self) -> f64 {
        self.secrets as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// The estimated time left, assuming each remaining candidate takes as long as a secret has so
    /// far; `None` before the first secret.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        let candidates_left = self.total.saturating_sub(self.done);
        let seconds_each =
            (self.secrets > 0).then(|| self.elapsed.as_secs_f64() / self.secrets as f64)?;
        Duration::try_from_secs_f64(seconds_each * candidates_left as f64).ok()
    }
}

/// Loads a list of candidates. [`Self::next`] returns the results one at a time.
pub struct Loading {
    /// For each group, its number of candidates and its results.
    results: BoxStream<'static, (usize, Vec<Loaded>)>,
    ready: VecDeque<Loaded>,
    /// The keys returned so far, with their origins. This catches duplicates in wallets and remote
    /// secrets, whose public keys are unknown when candidates are grouped.
    seen: HashMap<PublicKey, String>,
    progress: Progress,
    started: Instant,
}

impl Loading {
    /// Starts loading. Results come in the order of the candidates, except that candidates with the
    /// same public key are grouped and tried in turn until one decrypts. `is_known` is called just
    /// before a candidate is loaded.
    #[must_use]
    pub fn new(
        candidates: Vec<Candidate>,
        pool: DecryptPool,
        fetch: Option<Fetch>,
        is_known: impl Fn(&PublicKey) -> bool + Send + Sync + 'static,
    ) -> Self {
        let total = candidates.len();
        let concurrency = (pool.threads() * GROUPS_PER_THREAD).max(GROUPS_MIN);
        let resolver = Arc::new(Resolver {
            pool,
            fetch,
            is_known: Box::new(is_known),
        });
        let load_group = move |group: Vec<Candidate>| {
            let resolver = Arc::clone(&resolver);
            async move { (group.len(), resolver.load_group(group).await) }
        };

        Self {
            results: stream::iter(group_by_public_key(candidates))
                .map(load_group)
                .buffered(concurrency)
                .boxed(),
            ready: VecDeque::new(),
            seen: HashMap::new(),
            progress: Progress {
                done: 0,
                total,
                secrets: 0,
                elapsed: Duration::ZERO,
            },
            started: Instant::now(),
        }
    }

    /// The next result, or `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Loaded> {
        while self.ready.is_empty() {
            let (candidates, results) = self.results.next().await?;
            self.progress.total += results.len().saturating_sub(candidates);
            self.ready = results.into();
        }

        let mut loaded = self.ready.pop_front()?;
        self.record_result(&mut loaded);
        Some(loaded)
    }

    /// The progress of the run.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress {
            elapsed: self.started.elapsed(),
            ..self.progress
        }
    }

    fn record_result(&mut self, loaded: &mut Loaded) {
        self.progress.done += 1;
        let (Outcome::Secret(_), Some(public_key)) = (&loaded.outcome, loaded.public_key) else {
            return;
        };

        self.progress.secrets += 1;
        if let Some(first_origin) = self.seen.get(&public_key) {
            loaded.outcome = Outcome::Duplicate {
                of: first_origin.clone(),
            };
        } else {
            self.seen.insert(public_key, loaded.origin.clone());
        }
    }
}

/// Groups the candidates that name the same public key, in order of first appearance.
fn group_by_public_key(candidates: Vec<Candidate>) -> Vec<Vec<Candidate>> {
    let mut groups: Vec<Vec<Candidate>> = Vec::with_capacity(candidates.len());
    let mut indices: HashMap<PublicKey, usize> = HashMap::new();

    for candidate in candidates {
        let index = candidate
            .public_key
            .map(|public_key| *indices.entry(public_key).or_insert(groups.len()));
        match index.and_then(|index| groups.get_mut(index)) {
            Some(group) => group.push(candidate),
            None => groups.push(vec![candidate]),
        }
    }

    groups
}
