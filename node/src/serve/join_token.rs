//! Provides the hash of the token with which this node may join a cluster. The file is read each
//! time a leader requests the hash.
//!
//! It is not read at startup, because the operator may create the file while the node is running
//! and remove it after the node has joined.

use crate::files::open_secret_for;
use consigner_base::text;
use consigner_keys::FileUser;
use consigner_keys::source::LoosePermissions;
use consigner_raft::{JoinTokenHash, join_token_hash};
use std::path::{Path, PathBuf};

/// Far longer than a token.
const FILE_BYTES_MAX: u64 = 1024;

/// Reads the file at each call and returns the token's hash; logs and returns `None` if there is no
/// token.
pub(super) fn reader(file: Option<PathBuf>) -> JoinTokenHash {
    std::sync::Arc::new(move || {
        let file = file.as_deref()?;
        // The Helm chart names the file on every node, but only a node that joins needs it.
        if file.try_exists().is_ok_and(|exists| !exists) {
            tracing::info!(file = %file.display(), "there is no join token");
            return None;
        }

        read(file, &FileUser::this_process())
            .inspect_err(|why| tracing::warn!(why, "cluster.join-token-file cannot be used"))
            .ok()
    })
}

pub(super) fn read(file: &Path, reader: &FileUser) -> Result<[u8; 32], String> {
    let (opened, _) = open_secret_for(reader, file, LoosePermissions::Refuse)
        .map_err(|error| consigner_base::error::one_line(&error))?;
    let text = text::read_open(&opened, FILE_BYTES_MAX);
    let text =
        text.map_err(|error| format!("{} does not contain a join token: {error}", file.display()))?;

    if text.trim().is_empty() {
        return Err(format!("{} is empty", file.display()));
    }
    Ok(join_token_hash(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_base::durable;

    #[test]
    fn what_lies_in_the_file_when_it_is_asked_for_counts() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("join-token");
        let hash = reader(Some(file.clone()));
        assert_eq!(hash(), None, "not there yet");

        durable::create(
            &file,
            "\u{feff}cjt_0011_2233\r\n".as_bytes(),
            durable::SECRET,
        )
        .unwrap();
        assert_eq!(hash(), Some(join_token_hash("cjt_0011_2233")));

        std::fs::remove_file(&file).unwrap();
        durable::create(&file, b"cjt_0011_2233", durable::PUBLIC).unwrap();
        assert_eq!(hash(), None, "open to others");
        assert_eq!(reader(None)(), None);
    }
}
