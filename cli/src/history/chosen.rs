//! The flags that select validators.

use clap::Args;
use consigner_base::text;
use consigner_client::cross_check::history::KeySelection;
use consigner_rules::PublicKey;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Room for a million keys.
const LIST_BYTES_MAX: u64 = 256 << 20;

/// After a `#`, these end a block that other languages skip, and whose first line passes for a comment here.
const BLOCK_ENDS: [&str; 4] = ["endif", "}", "ce", "comments-end"];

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
    // Do not include the line in the error: a file passed by mistake may hold secrets.
    parse_list(&text).map_err(|(number, reason)| {
        format!(
            "{}:{number}: {reason}; write one key on each line, and put # before each key that is \
             to be left out",
            file.display()
        )
    })
}

/// What a line has, apart from separators and comments.
enum Item {
    /// With the quotation mark around it.
    Key(PublicKey, Option<char>),
    Bracket(char),
}

/// Also accepts a spreadsheet column, or the JSON array of `publicKeys`. But their punctuation marks
/// comments in other formats, and a key that was meant to be left out must never be selected. So a mark
/// passes only where those two would have it. The error has the number of the line.
fn parse_list(text: &str) -> Result<Vec<PublicKey>, (usize, String)> {
    let mut items = Vec::new();
    let lines = text.lines().flat_map(|line| line.split('\r'));
    for (line, number) in lines.zip(1..) {
        let found = parse_line(line).map_err(|reason| (number, reason))?;
        items.extend(found.into_iter().map(|item| (number, item)));
    }

    let items = match items.as_slice() {
        [(_, Item::Bracket('[')), inner @ .., (_, Item::Bracket(']'))] => inner,
        all => all,
    };
    let mut keys = Vec::new();
    let mut first_quote = None;
    for (number, item) in items {
        let reason = match *item {
            Item::Key(key, quote) if quote == *first_quote.get_or_insert(quote) => {
                keys.push(key);
                continue;
            }
            Item::Key(..) => {
                "the keys differ in their quotes, which may be meant as a comment".to_owned()
            }
            Item::Bracket(mark) => may_be_comment(mark),
        };
        return Err((*number, reason));
    }
    Ok(keys)
}

fn parse_line(line: &str) -> Result<Vec<Item>, String> {
    // An empty cell passes only beside another cell.
    if line.split('#').next().map(str::trim) == Some("\"\"") {
        return Err(may_be_comment('"'));
    }

    let mut items = Vec::new();
    let mut is_after_semicolon = false;
    let mut rest = line.trim_start_matches(is_separator);
    while let Some(mark) = rest.chars().next() {
        let after_mark = &rest[mark.len_utf8()..];
        let (words, quote, after) = match mark {
            '#' if ends_block(after_mark) => {
                return Err("this line may be meant to end a comment of several lines".to_owned());
            }
            '#' => break,
            ';' => {
                is_after_semicolon = true;
                ("", None, after_mark)
            }
            '[' | ']' => {
                items.push(Item::Bracket(mark));
                ("", None, after_mark)
            }
            '"' | '\'' => {
                let (cell, after) =
                    split_cell(mark, after_mark).ok_or_else(|| may_be_comment(mark))?;
                // A spreadsheet puts a comment in quotes if it has a comma.
                if cell.trim_start().starts_with('#') {
                    break;
                }
                (cell, Some(mark), after)
            }
            _ => {
                let end =
                    rest.find(|character| is_separator(character) || "#;[]\"'".contains(character));
                let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
                (word, None, after)
            }
        };

        for word in words.split(is_separator).filter(|word| !word.is_empty()) {
            let key = word
                .parse()
                .map_err(|error| format!("no public key: {error}"))?;
            if is_after_semicolon {
                return Err(may_be_comment(';'));
            }
            items.push(Item::Key(key, quote));
        }
        rest = after.trim_start_matches(is_separator);
    }
    Ok(items)
}

/// Splits the text after an opening quote into the cell and the rest. `None` if the cell does not end on
/// this line, or is empty in a way that no spreadsheet writes, as in three quotes.
fn split_cell(quote: char, text: &str) -> Option<(&str, &str)> {
    let (cell, after) = text.split_once(quote)?;
    let next = after.trim_start_matches(' ').chars().next();
    let is_empty_cell = quote == '"' && next.is_none_or(|character| ",;\t#".contains(character));
    (is_empty_cell || !cell.chars().all(is_separator)).then_some((cell, after))
}

fn ends_block(comment: &str) -> bool {
    let first_word = comment.split(char::is_whitespace).next();
    first_word.is_some_and(|word| BLOCK_ENDS.contains(&word))
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || character == ','
}

fn may_be_comment(mark: char) -> String {
    format!("the {mark} may be meant to begin or end a comment")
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
            "\"\"\"KEY\"\"\"",
            "\"\"KEY\"\"",
            "\"\" KEY \"\"",
            "\"KEY\"",
            "'KEY'",
            "\"\"\"\nKEY\n\"\"\"",
            "\"\"\" # off\nKEY\n\"\"\"",
            "\"\"\"\"\nKEY\n\"\"\"\"",
            "'''\nKEY\n'''",
            "''\nKEY\n''",
            "\"\"\nKEY\n\"\"",
            "\"\nKEY\n\"",
            "'\nKEY\n'",
            "KEY \"\"\"\nKEY\nKEY \"\"\"",
            "\"# off\nKEY\"",
            "[\nKEY\n]",
            "[[\nKEY\n]]",
            "/*\nKEY\n*/",
            "<!--\nKEY\n-->",
            "```\nKEY\n```",
        ] {
            let text = format!("KEY\n{line}\n").replace("KEY", &PublicKey([7; 48]).to_string());
            std::fs::write(&file, text).unwrap();

            let error = read_key_list(file.path()).expect_err(line);
            assert!(error.contains(":2: ") && !error.contains("0707"), "{error}");
        }
    }

    #[test]
    fn a_block_that_may_be_commented_out_is_refused_wherever_it_is() {
        for (text, line) in [
            ("[KEY]\nKEY", 1),
            ("[\nKEY\n]\nKEY", 1),
            ("[\nKEY,\n[KEY]\n]", 3),
            ("[\n\"KEY\",\n\"\"\"\n\"KEY\",\n\"\"\"\n]", 3),
            ("\"\"\"\nKEY\n\"\"\"\nKEY", 1),
            ("#if 0\nKEY\n#endif\nKEY", 3),
            ("#{\nKEY\n#}\nKEY", 3),
            ("#[\nKEY\n]#\nKEY", 3),
        ] {
            let list = text.replace("KEY", &PublicKey([7; 48]).to_string());
            assert_eq!(parse_list(&list).expect_err(text).0, line, "{text}");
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
            format!("\"{one}\",\"\"\n\"\",\"\"\n\"\";\"\"\n\"\"\t\" \"\n,,\n\"{two}\",\"\""),
            format!("\"# these, \"\"now\"\"\",\n{one},\"# first, too\"\n{two},"),
            format!("### it's \"these\" [2]\n{one}\n###\n# endif\n{two}"),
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
