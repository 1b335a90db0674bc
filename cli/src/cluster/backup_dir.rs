//! A directory of scheduled backups, whose file names contain their creation time.

use super::backup_contents::Contents;
use crate::output;
use consigner_base::error::{Context as _, Result};
use consigner_base::time::format_ms;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

/// The file name of a backup taken at `time_ms`. Colons are removed because `scp` and some file
/// systems cannot handle them.
fn backup_file_name(time_ms: u64) -> String {
    format!("backup-{}.consigner", format_ms(time_ms).replace(':', ""))
}

fn is_named_by_time(file_name: &str) -> bool {
    // Compare with a generated name after replacing every digit with zero.
    let zero_digits = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
    zero_digits(file_name) == zero_digits(&backup_file_name(0))
}

pub(super) fn new_backup_path(dir: &Path, now_ms: u64) -> PathBuf {
    dir.join(backup_file_name(now_ms))
}

/// Deletes all but the newest `keep` backups, unless one is the last with some key or history. The
/// backup `new_backup` always stays, even if a wrong clock gave it a name that sorts before the
/// others.
pub(super) fn prune(
    dir: &Path,
    (new_backup, contents): (&Path, Contents),
    keep: NonZeroUsize,
    open: impl Fn(&Path) -> Result<Contents>,
) -> Result<()> {
    let read_error = || {
        format!(
            "the backup is written, but {} cannot be read",
            dir.display()
        )
    };

    let mut older_backups = Vec::new();
    for entry in std::fs::read_dir(dir).with_context(read_error)? {
        let entry = entry.with_context(read_error)?;
        if is_named_by_time(&entry.file_name().to_string_lossy()) && entry.path() != new_backup {
            older_backups.push(entry.path());
        }
    }
    older_backups.sort();

    let mut kept = vec![contents];
    for old in older_backups.iter().rev().skip(keep.get() - 1) {
        let is_empty = old
            .metadata()
            .is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0);
        if !is_empty && let Some(reason) = reason_to_keep(open(old), &mut kept) {
            output::stderr_line(&format!(
                "--keep leaves {}, because {reason}. Delete it yourself once you do not need it",
                old.display()
            ));
            continue;
        }

        std::fs::remove_file(old).with_context(|| {
            format!(
                "the backup is written, but {} cannot be deleted",
                old.display()
            )
        })?;
    }
    Ok(())
}

/// Adds a backup that must stay to `kept`, where it can make older ones needless.
fn reason_to_keep(backup: Result<Contents>, kept: &mut Vec<Contents>) -> Option<String> {
    let contents = match backup {
        Ok(contents) => contents,
        Err(error) => return Some(format!("its keys are unknown: {error}")),
    };

    let only_here = contents.only_here(kept);
    let first = only_here.first()?;
    kept.push(contents);
    Some(format!(
        "the new backup lacks the key or history of {} of its validators, such as {first}",
        only_here.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::State;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn only_the_oldest_scheduled_backups_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let scheduled = [1, 2, 3, 4].map(|day| new_backup_path(dir.path(), day * DAY_MS));
        let by_hand = dir.path().join("backup-1970-before-upgrade.consigner");
        for file in scheduled.iter().chain([&by_hand]) {
            std::fs::write(file, "a backup").unwrap();
        }

        let no_keys = || Contents::of(&State::default());
        let keep = NonZeroUsize::new(2).unwrap();
        prune(dir.path(), (&scheduled[0], no_keys()), keep, |_| {
            Ok(no_keys())
        })
        .unwrap();

        assert_eq!(
            scheduled.map(|file| file.exists()),
            [true, false, false, true]
        );
        assert!(by_hand.exists());
    }
}
