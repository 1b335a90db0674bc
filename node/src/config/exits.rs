//! `keys.threshold.exits` by itself, because a running node reads this one setting again.

use super::error::{ConfigError, Origin};
use super::keys::TABLE;
use super::resolve::Resolver;
use super::settings::Settings;
use consigner_rules::threshold::limits::Exits;
use std::path::PathBuf;

pub const SETTING: &str = "keys.threshold.exits";

/// The list in these settings. Fails if their file is malformed anywhere, but judges no other
/// value: those may depend on the node's variables and flags.
pub fn read(settings: &Settings) -> Result<Exits, ConfigError> {
    let problems = settings.unread.iter().chain(&settings.problems);
    let mut resolver = Resolver {
        settings,
        problems: problems.cloned().collect(),
    };

    let exits = resolver.get_or_default(&TABLE.keys.threshold.exits);
    if !resolver.problems.is_empty() {
        return Err(ConfigError(resolver.problems));
    }
    Ok(exits)
}

/// The file that decides the list. `None` if a variable or flag overrides it, or if it is a pipe,
/// which cannot be read twice.
pub(crate) fn deciding_file(settings: &Settings) -> Option<PathBuf> {
    match settings.origin(SETTING) {
        Origin::File { file, .. } => file.is_file().then_some(file),
        Origin::Variable(_) | Origin::Flag(_) | Origin::Default => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::gather;

    #[test]
    fn only_a_sound_file_gives_a_list() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("consigner.yaml");
        let read_file = || read(&gather(&file, [], &[])).ok();
        assert_eq!(read_file(), None);

        for (text, expected) in [
            ("\u{feff}keys.threshold.exits: all\r\n", Some(Exits::All)),
            ("", Some(Exits::Only([].into()))),
            ("keys.threshold.exits: [all", None),
            ("keys.threshold.exits: [all, 0x12]", None),
            ("keys.threshold.exits: all\nkeys.treshold.exits: []", None),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_file(), expected, "{text}");
        }
    }

    #[test]
    fn a_variable_still_overrides_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let variable = ("CONSIGNER_KEYS_THRESHOLD_EXITS".to_owned(), String::new());

        assert!(deciding_file(&gather(file.path(), [], &[])).is_some());
        assert!(deciding_file(&gather(file.path(), [variable], &[])).is_none());
    }
}
