//! The startup progress of this process, for its log, its probes and its watchdog.
//!
//! Like the log and the metrics it is process-wide, so that the code that reads files needs no
//! handle.

use parking_lot::{Mutex, MutexGuard};
use std::fmt;

static CURRENT: Mutex<Progress> = Mutex::new(Progress {
    phase: Phase::Files,
    done: 0,
    total: None,
});

/// The phases of startup, in order. None of them waits for a peer or a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Reads the files that the configuration names.
    Files,
    /// Finds the intact end of the audit log; counts lines.
    Audit,
    /// Reads and syncs the Raft log; counts segments.
    Log,
    /// Checks the snapshots; counts files.
    Snapshots,
    /// Opens sled, and either reads the state or rescues the outbox rows; counts records and rows.
    StateStore,
    /// Loads the newest snapshot, after an unclean stop.
    Rebuild,
    /// Opens the outbox; counts segments.
    Outbox,
    /// Applies what was committed after the loaded state; counts entries.
    Replay,
    /// Binds the listeners.
    Listeners,
}

/// A phase, and how much of it is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    pub phase: Phase,
    /// Steps completed.
    pub done: u64,
    /// Total steps, if known.
    pub total: Option<u64>,
}

impl Phase {
    /// Makes this the current phase.
    pub fn begin(self, total: Option<u64>) {
        *lock() = Progress {
            phase: self,
            done: 0,
            total,
        };
    }

    /// Counts a step, if this is the current phase.
    pub fn step(self) {
        let mut current = lock();
        if current.phase == self {
            current.done += 1;
        }
    }
}

impl Progress {
    /// The current progress.
    #[must_use]
    pub fn now() -> Self {
        *lock()
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (phase, steps) = match self.phase {
            Phase::Files => ("reading the files that the configuration names", "files"),
            Phase::Audit => ("checking the audit log", "lines"),
            Phase::Log => ("reading the log", "segments"),
            Phase::Snapshots => ("checking the snapshots", "files"),
            Phase::StateStore => ("reading the state store", "records"),
            Phase::Rebuild => ("loading the newest snapshot", "steps"),
            Phase::Outbox => ("opening the outbox", "segments"),
            Phase::Replay => ("replaying the log", "entries"),
            Phase::Listeners => ("opening the listeners", "steps"),
        };

        match (self.done, self.total) {
            (0, None | Some(0)) => f.write_str(phase),
            (done, None) => write!(f, "{phase} ({steps}: {done})"),
            (done, Some(total)) => write!(f, "{phase} ({steps}: {} of {total})", done.min(total)),
        }
    }
}

fn lock() -> MutexGuard<'static, Progress> {
    CURRENT.lock()
}
