//! Continuously samples exports and states from each node.
//!
//! A node that does not answer is asked again; an unreadable answer is recorded as a problem.

use super::evidence::Election;
use super::observation::{ExportSample, StatusSample, marks, statuses};
use super::recorder::{Address, RequestRecorder};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The sampling interval per node: short enough to see most elections, long enough to add little
/// load.
const PAUSE: Duration = Duration::from_millis(600);

/// The interval for polling a node's leadership.
const LEADER_PAUSE: Duration = Duration::from_millis(300);

/// How many samples of a kind are kept: more than seven nodes give in an hour.
const SAMPLES_MAX: usize = 400_000;

/// How many unreadable answers are kept.
const PROBLEMS_MAX: usize = 20;

/// The samples.
#[derive(Debug, Default, Clone)]
pub struct Seen {
    pub exports: Vec<ExportSample>,
    pub statuses: Vec<StatusSample>,
    /// Leader changes, if they were watched.
    pub elections: Vec<Election>,
    /// Answers that could not be read.
    pub problems: Vec<String>,
}

/// A running sampler.
#[derive(Debug)]
pub struct Watch {
    recorder: Arc<RequestRecorder>,
    nodes: Vec<Address>,
    seen: Arc<Mutex<Seen>>,
    stop: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
}

impl Watch {
    /// Starts sampling.
    #[must_use]
    pub fn start(recorder: Arc<RequestRecorder>) -> Self {
        Self::over(recorder, PAUSE, |_| true)
    }

    /// Starts sampling some of the nodes, at this interval.
    #[must_use]
    pub fn over(
        recorder: Arc<RequestRecorder>,
        pause: Duration,
        is_watched: impl Fn(u64) -> bool,
    ) -> Self {
        let (stop, _) = watch::channel(false);
        let nodes = recorder
            .nodes()
            .iter()
            .filter(|address| is_watched(address.node))
            .cloned()
            .collect();
        let watch = Self {
            recorder,
            nodes,
            seen: Arc::default(),
            stop,
            tasks: Mutex::new(JoinSet::new()),
        };

        for address in &watch.nodes {
            let sampler = look_on(
                watch.recorder.clone(),
                address.clone(),
                pause,
                watch.seen.clone(),
                watch.stop.subscribe(),
            );
            watch.tasks.lock().spawn(sampler);
        }

        watch
    }

    /// Also records leader changes.
    #[must_use]
    pub fn with_elections(self) -> Self {
        for address in &self.nodes {
            let sampler = elections(
                self.recorder.clone(),
                address.clone(),
                self.seen.clone(),
                self.stop.subscribe(),
            );
            self.tasks.lock().spawn(sampler);
        }
        self
    }

    /// Samples every node once, now.
    pub async fn look_once(&self) {
        for address in &self.nodes {
            export(&self.recorder, address, &self.seen).await;
            status(&self.recorder, address, &self.seen).await;
        }
    }

    /// Queries each node's cluster status, and returns the state that each reports for itself.
    pub async fn states(&self) -> Vec<StatusSample> {
        let mut own_states = Vec::new();
        for address in &self.nodes {
            let samples = status(&self.recorder, address, &self.seen).await;
            own_states.extend(
                samples
                    .into_iter()
                    .filter(|sample| sample.node == address.node),
            );
        }
        own_states
    }

    /// Samples once more and returns the newest export.
    pub async fn newest_export(&self) -> Option<ExportSample> {
        self.look_once().await;
        self.seen()
            .exports
            .into_iter()
            .max_by_key(|export| export.asked_at)
    }

    /// The samples so far.
    #[must_use]
    pub fn seen(&self) -> Seen {
        self.seen.lock().clone()
    }

    /// Stops after the queries in flight.
    pub async fn stop(self) -> Seen {
        let _ended_already = self.stop.send(true);
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
        self.seen()
    }
}

async fn look_on(
    recorder: Arc<RequestRecorder>,
    address: Address,
    pause: Duration,
    seen: Arc<Mutex<Seen>>,
    mut stopped: watch::Receiver<bool>,
) {
    while !*stopped.borrow() {
        export(&recorder, &address, &seen).await;
        status(&recorder, &address, &seen).await;
        let _elapsed = timeout(pause, stopped.changed()).await;
    }
}

async fn elections(
    recorder: Arc<RequestRecorder>,
    address: Address,
    seen: Arc<Mutex<Seen>>,
    mut stopped: watch::Receiver<bool>,
) {
    let mut was_leader = false;
    while !*stopped.borrow() {
        let is_leader = recorder
            .look(&address.url, "/leader")
            .await
            .is_ok_and(|answer| answer.status == 200);
        if is_leader && !was_leader {
            let election = Election {
                at: recorder.history().clock().now().as_secs_f64(),
                node: address.node,
            };
            seen.lock().elections.push(election);
        }

        was_leader = is_leader;
        let _elapsed = timeout(LEADER_PAUSE, stopped.changed()).await;
    }
}

async fn export(recorder: &RequestRecorder, address: &Address, seen: &Mutex<Seen>) {
    let asked_at = recorder.history().clock().now();
    let Ok(response) = recorder
        .look(&address.url, "/admin/v1/history/export")
        .await
    else {
        return;
    };
    let answered_at = recorder.history().clock().now();
    if response.status != 200 {
        return;
    }

    let mut seen = seen.lock();
    match marks(&response.body) {
        Ok(marks) if seen.exports.len() < SAMPLES_MAX => {
            seen.exports.push(ExportSample {
                node: address.node,
                asked_at,
                answered_at,
                marks,
            });
        }
        Ok(_) => {}
        Err(error) => seen.problem(format!("export of node {}: {error}", address.node)),
    }
}

async fn status(
    recorder: &RequestRecorder,
    address: &Address,
    seen: &Mutex<Seen>,
) -> Vec<StatusSample> {
    let Ok(response) = recorder
        .look(&address.url, "/admin/v1/cluster/status")
        .await
    else {
        return Vec::new();
    };
    if response.status != 200 {
        return Vec::new();
    }

    let samples = statuses(&response.body, recorder.history().clock().now());
    let mut seen = seen.lock();
    match samples {
        Ok(samples) => {
            if seen.statuses.len() < SAMPLES_MAX {
                seen.statuses.extend(samples.iter().cloned());
            }
            samples
        }
        Err(error) => {
            seen.problem(format!("status of node {}: {error}", address.node));
            Vec::new()
        }
    }
}

impl Seen {
    fn problem(&mut self, text: String) {
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(text);
        }
    }
}
