//! Warns about settings that are still accepted, but no longer have an effect.

use crate::config::keys::{Key, TABLE};
use crate::config::values;
use crate::config::{Config, Diagnostics, Settings};

/// One warning covers `raft.election` and its timers. It passes `config check --strict`, because
/// stored configurations still have these settings, and that check may guard a node's start.
pub(super) fn check(settings: &Settings, config: &Config, diagnostics: &mut Diagnostics<'_>) {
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
