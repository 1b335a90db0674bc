//! The flags that select validators.

use clap::Args;
use consigner_base::text;
use consigner_client::records::KeySelection;
use consigner_rules::PublicKey;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Room for a million keys.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// `--pubkey` and `--pubkey-file`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct KeysArgs {
    /// Public keys of validators, comma-separated
    #[arg(
        long = "pubkey",
        visible_alias = "keys",
        value_name = "PUBKEY",
        value_delimiter = ',',
        conflicts_with = "keys_file"
    )]
    keys: Vec<PublicKey>,
    /// File with public keys, one per line; # begins a comment
    #[arg(long = "pubkey-file", visible_alias = "keys-file", value_name = "FILE")]
    keys_file: Option<PathBuf>,
}

impl KeysArgs {
    /// Whether `--pubkey` or `--pubkey-file` was given.
    pub(super) const fn is_specified(&self) -> bool {
        !self.keys.is_empty() || self.keys_file.is_some()
    }

    /// The named validators, or all validators if none were named. A file without keys is an error,
    /// so that it never selects every validator by accident.
    pub(crate) fn selection(&self) -> Result<KeySelection, String> {
        let mut named: BTreeSet<PublicKey> = self.keys.iter().copied().collect();
        if let Some(file) = &self.keys_file {
            named.extend(read_key_list(file)?);
            if named.is_empty() {
                return Err(format!("{} contains no public key", file.display()));
            }
        }

        Ok(if named.is_empty() {
            KeySelection::All
        } else {
            KeySelection::These(named.into_iter().collect())
        })
    }
}

/// The public keys that a file lists.
pub(crate) fn read_key_list(file: &Path) -> Result<Vec<PublicKey>, String> {
    let text = text::read(file, LIST_BYTES_MAX)
        .map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
    // Also accepts a spreadsheet column, or the JSON array of `publicKeys`.
    let is_separator = |character: char| character.is_whitespace() || ",;\"'[]".contains(character);

    let mut keys = Vec::new();
    for (line, number) in text.lines().flat_map(|line| line.split('\r')).zip(1..) {
        let words = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split(is_separator);
        for word in words.filter(|word| !word.is_empty()) {
            // Do not include the word in the error: a file passed by mistake may hold secrets.
            keys.push(word.parse().map_err(|error| {
                format!(
                    "{}:{number}: no public key: {error}; start comments with #",
                    file.display()
                )
            })?);
        }
    }

    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_list_never_means_all() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("keys");
        let args = KeysArgs {
            keys: Vec::new(),
            keys_file: Some(file.clone()),
        };

        assert_eq!(KeysArgs::default().selection(), Ok(KeySelection::All));
        assert!(args.selection().unwrap_err().contains("cannot be read"));

        std::fs::write(&file, "# none\n").unwrap();
        assert!(args.selection().unwrap_err().contains("no public key"));

        let key = PublicKey([7; 48]);
        std::fs::write(&file, format!("\u{feff}{key} # one\r\n{key}\r\n")).unwrap();
        assert_eq!(args.selection(), Ok(KeySelection::These(vec![key])));
    }

    #[test]
    fn a_list_is_read_as_spreadsheets_and_the_api_write_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let keys = [PublicKey([7; 48]), PublicKey([8; 48])];
        let [one, two] = keys;
        let utf16 = format!("\u{feff}{one}\t\r\n{two}\t\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let texts = [
            format!("\"{one}\";\r\n;\r\n\"{two}\";"),
            format!("{one} # a\r{two}"),
            format!("[\"{one}\",\"{two}\"]"),
        ];

        for content in texts.map(String::into_bytes).into_iter().chain([utf16]) {
            std::fs::write(&file, content).unwrap();
            assert_eq!(read_key_list(file.path()), Ok(keys.to_vec()));
        }
    }
}
