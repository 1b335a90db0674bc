//! The history of a directory's changes. It reveals an outdated copy, which would undo changes on the hosts.
//!
//! A revision's id depends only on its predecessor and on the directory's content. So two copies
//! agree for as long as the same is done to both.

use crate::checksum;
use consigner_base::bail;
use consigner_base::durable::{self, PUBLIC};
use consigner_base::error::{Context as _, Result};
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The name of the list in the directory, and of its copy on each machine.
pub const FILE: &str = "revisions";

/// Room for about 100,000 revisions.
const FILE_BYTES_MAX: u64 = 8 << 20;
const ID_DIGITS: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    pub cluster: String,
    pub number: u64,
    id: String,
}

/// The revisions that a directory descends from; the last is its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revisions(Vec<Revision>);

impl Revision {
    pub fn parse(line: &str) -> Option<Self> {
        let [cluster, number, id] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let is_id =
            |word: &str| word.len() == ID_DIGITS && word.bytes().all(|c| c.is_ascii_hexdigit());
        (is_id(cluster) && is_id(id)).then_some(Self {
            cluster: cluster.to_owned(),
            number: number.parse().ok()?,
            id: id.to_owned(),
        })
    }
}

impl Revisions {
    /// Reads the list in `dir`. A missing file, as in a directory of an earlier release, gives an empty list.
    pub fn read(dir: &Path) -> Result<Self> {
        let file = dir.join(FILE);
        let text = match consigner_base::text::read(&file, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            read => read.with_context(|| format!("{} cannot be read", file.display()))?,
        };

        let lines = text.lines().filter(|line| !line.trim().is_empty());
        match lines.map(Revision::parse).collect() {
            Some(revisions) => Ok(Self(revisions)),
            None => bail!(
                "{} is damaged: copy it back from a node's folder, or delete it and run \
                 `consigner apply --overwrite`",
                file.display()
            ),
        }
    }

    /// Writes the list into each of the folders that does not have this very list yet.
    pub fn write(&self, folders: &[PathBuf]) -> Result<()> {
        for folder in folders
            .iter()
            .filter(|path| Self::read(path).as_ref() != Ok(self))
        {
            let file = folder.join(FILE);
            durable::replace(&file, self.to_string().as_bytes(), PUBLIC)
                .with_context(|| format!("{} cannot be written", file.display()))?;
        }
        Ok(())
    }

    /// Adds a revision, unless the last one has this content.
    pub fn advance(&mut self, cluster: &str, content: &str) {
        let id_after = |parent: Option<&Revision>| {
            let parent = parent.map_or(cluster, |revision| &revision.id);
            checksum(format!("{parent} {content}"))[..ID_DIGITS].to_owned()
        };
        let unchanged = id_after(self.0.iter().nth_back(1));
        if self.last().is_some_and(|revision| revision.id == unchanged) {
            return;
        }

        let highest = self
            .0
            .iter()
            .map(|revision| revision.number)
            .max()
            .unwrap_or(0);
        self.0.push(Revision {
            cluster: cluster.to_owned(),
            number: highest.saturating_add(1),
            id: id_after(self.last()),
        });
    }

    /// Makes this list descend from the revision `other`, so that the copy of the directory that wrote
    /// `other` counts as outdated from then on.
    pub fn supersede(&mut self, other: &Revision, content: &str) {
        if self.contains(other) {
            return;
        }
        self.0.push(other.clone());
        self.advance(&other.cluster, content);
    }

    pub fn contains(&self, revision: &Revision) -> bool {
        self.0.contains(revision)
    }

    pub fn last(&self) -> Option<&Revision> {
        self.0.last()
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|revision| {
            writeln!(
                formatter,
                "{} {} {}",
                revision.cluster, revision.number, revision.id
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(contents: &[&str]) -> Revisions {
        let mut revisions = Revisions::default();
        for content in contents {
            revisions.advance(&"c".repeat(32), content);
        }
        revisions
    }

    fn descends(one: &Revisions, other: &Revisions) -> bool {
        one.contains(other.last().unwrap())
    }

    #[test]
    fn a_copy_descends_only_from_what_it_has_been() {
        let newest = history(&["a", "b"]);
        assert_eq!(history(&["a", "a", "b", "b"]), newest);
        assert!(descends(&history(&["a", "b", "a"]), &newest));
        assert!(!descends(&history(&["a"]), &newest));

        let mut rival = history(&["a", "c", "d"]);
        assert!(!descends(&rival, &newest));
        rival.supersede(newest.last().unwrap(), "d");
        assert!(descends(&rival, &newest) && !descends(&newest, &rival));
    }

    #[test]
    fn an_editor_does_no_harm_but_a_merge_does() {
        let dir = tempfile::tempdir().unwrap();
        let revisions = history(&["a", "b"]);
        let saved = format!("\u{feff}{revisions}\n").replace('\n', "\r\n");

        std::fs::write(dir.path().join(FILE), &saved).unwrap();
        assert_eq!(Revisions::read(dir.path()), Ok(revisions));
        std::fs::write(dir.path().join(FILE), saved + "=======\n").unwrap();
        assert!(Revisions::read(dir.path()).is_err());
    }
}
