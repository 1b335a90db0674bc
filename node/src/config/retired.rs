//! Settings that earlier releases wrote, and that have been replaced or have no effect.
//!
//! They stay readable because stored files, such as a directory's `shared.yaml`, still contain
//! them. Ignoring `keep-confirmed-hours`, for example, would purge rows early. Their rows stay in
//! [`TABLE`], which declares every setting.

use super::keys::{Key, Setting, TABLE};
use super::node::HEARTBEAT_MIN;
use super::resolve::Resolver;
use super::{Config, Diagnostics, Settings, values};
use std::time::Duration;

impl Resolver<'_> {
    /// `archive.retention`, or `archive.retention-days`.
    pub(super) fn retention(&mut self) -> Option<Duration> {
        let section = &TABLE.archive;
        let day = Duration::from_hours(24);
        self.time_span(&section.retention, &section.retention_days, day)
    }

    /// `archive.postgres.keep-confirmed`, or `archive.postgres.keep-confirmed-hours`.
    pub(super) fn keep_confirmed(&mut self) -> Option<Duration> {
        let section = &TABLE.archive.postgres;
        let hour = Duration::from_hours(1);
        self.time_span(&section.keep_confirmed, &section.keep_confirmed_hours, hour)
    }

    /// Reads `setting`, or else the `retired` one that it replaces, a bare number of `unit`s.
    fn time_span(
        &mut self,
        setting: &Setting<Duration>,
        retired: &Setting<u64>,
        unit: Duration,
    ) -> Option<Duration> {
        if !self.is_set(retired) {
            return self.get(setting);
        }

        let message = format!(
            "cannot be set together with {}, which replaces it: remove the old setting",
            setting.path
        );
        self.require(!self.is_set(setting), retired, message);

        let count = u32::try_from(self.get(retired)?).unwrap_or(u32::MAX);
        Some(unit * count)
    }

    /// Checks `raft.election` and its timers, and returns the heartbeat to use.
    pub(super) fn adjust_for_elections(&mut self, heartbeat: Duration) -> Duration {
        let section = &TABLE.raft;
        // The timers have no effect, but must still be durations.
        self.get(&section.election_min);
        self.get(&section.election_max);

        // Raft's own timers allowed a shorter heartbeat, and such a configuration must still start.
        if self.get_or_default(&section.election) == "builtin" {
            heartbeat.max(HEARTBEAT_MIN)
        } else {
            heartbeat
        }
    }
}

/// One warning covers `raft.election` and its timers. It passes `config check --strict`, which may
/// guard the start of a node whose configuration an earlier release accepted.
pub(crate) fn warn_about_elections(
    settings: &Settings,
    config: &Config,
    diagnostics: &mut Diagnostics<'_>,
) {
    let raft = &TABLE.raft;
    let keys: [&Key; 3] = [&raft.election, &raft.election_min, &raft.election_max];
    let Some(first) = keys.iter().find(|key| settings.is_overridden(key)) else {
        return;
    };

    let set: Vec<&str> = keys
        .iter()
        .map(|key| key.path)
        .filter(|path| settings.is_set(path))
        .collect();
    let mut warning = format!(
        "has no effect, because Raft's own timers no longer start elections; remove {}",
        set.join(", ")
    );

    let heartbeat = config.raft.heartbeat;
    let configured = settings.text(raft.heartbeat.path);
    if configured.and_then(|text| values::duration(&text)) != Some(heartbeat) {
        warning += &format!(", and raise raft.heartbeat to the {heartbeat:?} that this node uses");
    }

    diagnostics.warn(first.path, warning + Diagnostics::NOT_STRICT);
}
