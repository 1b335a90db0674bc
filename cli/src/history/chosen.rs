//! The flags that select validators.

use clap::Args;
use consigner_base::text;
use consigner_client::together::history::KeySelection;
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
    let lines = text.lines().flat_map(|line| line.split('\r'));
    let lines = lines.map(|line| line.split('#').next().unwrap_or_default().trim());
    let is_array = lines.clone().flat_map(str::chars).next() == Some('[');

    let mut keys = Vec::new();
    for (line, number) in lines.zip(1..) {
        // Do not include the line in the error: a file passed by mistake may hold secrets.
        keys.extend(parse_line(line, is_array).map_err(|reason| {
            format!(
                "{}:{number}: {reason}; write one key on each line, and start comments with #",
                file.display()
            )
        })?);
    }

    Ok(keys)
}

/// Also accepts a spreadsheet column, or the JSON array of `publicKeys`. But their punctuation marks
/// comments in other formats, and a key that was meant to be left out must never be selected.
fn parse_line(line: &str, is_array: bool) -> Result<Vec<PublicKey>, String> {
    let is_separator = |character: char| character.is_whitespace() || ",;\"'[]".contains(character);
    let words = line.split(is_separator).filter(|word| !word.is_empty());
    let keys: Result<Vec<PublicKey>, _> = words.map(str::parse).collect();
    let keys = keys.map_err(|error| format!("no public key: {error}"))?;
    if keys.is_empty() {
        return Ok(keys);
    }

    let (up_to_last_key, rest) = line.split_at(line.trim_end_matches(is_separator).len());
    let may_begin_comment = |mark: &char| match mark {
        ';' => true,
        '[' | ']' => !is_array,
        '"' | '\'' => !rest.contains(*mark) || line.matches(*mark).count() % 2 == 1,
        _ => false,
    };
    match up_to_last_key.chars().find(may_begin_comment) {
        Some(mark) => Err(format!("the key after {mark} may be meant as a comment")),
        None => Ok(keys),
    }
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
    fn a_key_that_may_be_commented_out_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for line in [
            ";KEY",
            " ;; KEY",
            ";\"KEY\"",
            "KEY ; KEY",
            "'KEY",
            "''KEY",
            "\" KEY",
            "\"\"KEY\"",
            "[KEY]",
            "//KEY",
            "-KEY",
            "KEY stays",
        ] {
            let text = format!("KEY\n{line}\n").replace("KEY", &PublicKey([7; 48]).to_string());
            std::fs::write(&file, text).unwrap();

            let error = read_key_list(file.path()).expect_err(line);
            assert!(error.contains(":2: ") && !error.contains("0707"), "{error}");
        }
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
            format!("{one}, {two}"),
            format!("# all\n[\n  '{one}',\n  '{two}'\n]"),
            format!("{one} # a\r{two}"),
            format!("[\"{one}\",\"{two}\"]"),
        ];

        for content in texts.map(String::into_bytes).into_iter().chain([utf16]) {
            std::fs::write(&file, content).unwrap();
            assert_eq!(read_key_list(file.path()), Ok(keys.to_vec()));
        }
    }
}
