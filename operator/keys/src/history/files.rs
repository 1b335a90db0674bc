//! Reads interchange files (EIP-3076): one, several, or a directory with one for each key.

use consigner_base::format::BinaryFormat;
use consigner_base::{file, text};
use consigner_client::job::{JobError, JobResult, failed, usage};
use consigner_keys::source::{looks_like_history, looks_like_keystore};
use consigner_rules::interchange::{Interchange, InterchangeError, RecordBudget, TEXT_BYTES_MAX};
use serde::de::IgnoredAny;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

/// The maximum directory depth, which also stops symbolic link loops.
const DEPTH_MAX: usize = 4;

/// The limit on a file that is read whole, to learn what else it is. It exceeds the deposit data of 100,000 keys.
const OTHER_FILE_BYTES_MAX: u64 = 128 << 20;

/// Words in the names of files that are not histories, and that clients routinely leave empty or compress. Such
/// files are skipped. Any other empty or compressed file is taken for a failed or packed export.
const NON_HISTORY_NAME_PARTS: &[&str] =
    &["lock", "journal", "wal", "shm", "log", "pass", "password"];

/// Merges these files and directories into one interchange. They are read as streams, and of a long history only
/// the newest records are kept.
///
/// A single unusable file fails the whole call, because a validator whose history is skipped could
/// sign slashable messages. Only a client's own database is skipped, and passed to `on_database`.
pub fn read_histories(paths: &[PathBuf], on_database: &dyn Fn(&Path)) -> JobResult<Interchange> {
    let mut merged: Option<Interchange> = None;
    let mut budget = RecordBudget::default();
    for root in paths {
        let mut found_history = false;
        for path in list_files(root, 0)? {
            let Some(history) = read_history(&path, path == *root, on_database)? else {
                continue;
            };
            let all =
                merged.get_or_insert_with(|| Interchange::new(*history.genesis_validators_root()));
            all.merge_within(history, &mut budget).map_err(|error| {
                let path = path.display();
                failed(if matches!(error, InterchangeError::OtherChain { .. }) {
                    format!("{path} is for another chain than the files before it: pass only the files of one network")
                } else {
                    format!("with {path}, {error}")
                })
            })?;
            found_history = true;
        }

        if !found_history {
            return Err(usage(format!(
                "no interchange file (EIP-3076) in {}",
                root.display()
            )));
        }
    }

    merged.ok_or_else(|| usage("no interchange file (EIP-3076) in the command line"))
}

/// Returns `path` if it is a file, or else all non-hidden files below it.
fn list_files(path: &Path, depth: usize) -> JobResult<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    if depth > DEPTH_MAX {
        return Err(read_error(
            path,
            format!("more than {DEPTH_MAX} folders deep"),
        ));
    }

    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(|error| read_error(path, error))? {
        let entry = entry.map_err(|error| read_error(path, error))?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            files.extend(list_files(&entry.path(), depth + 1)?);
        }
    }

    files.sort();
    Ok(files)
}

/// Reads one file. `is_named` says whether the operator named it explicitly. Returns `None` for a
/// file that was found in a directory and is clearly not a history.
fn read_history(
    path: &Path,
    is_named: bool,
    on_database: &dyn Fn(&Path),
) -> JobResult<Option<Interchange>> {
    if !is_named && !may_be_history(path, on_database).map_err(|error| read_error(path, error))? {
        return Ok(None);
    }

    let hint = if is_named {
        ""
    } else {
        "; to go on without this file, move it out of the directory"
    };
    let parsed = parse_file(path);
    if let Err(InterchangeError::Io(error)) = parsed {
        return Err(read_error(path, format!("{error}{hint}")));
    }
    if parsed.is_err() && is_keystore_or_deposit_data(path) {
        if is_named {
            let path = path.display();
            return Err(failed(format!(
                "{path} is a keystore or deposit data: use the interchange file that the old \
                 signer exported"
            )));
        }
        return Ok(None);
    }

    parsed.map(Some).map_err(|error| {
        let path = path.display();
        failed(format!(
            "{path} is not a usable interchange file (EIP-3076): {error}; correct it or export \
             it again{hint}"
        ))
    })
}

fn parse_file(path: &Path) -> Result<Interchange, InterchangeError> {
    let text = StringLimit {
        text: text::Stream::new(File::open(path)?),
        bytes_left: TEXT_BYTES_MAX,
    };
    Interchange::read_condensed(BufReader::new(text))
}

/// Fails on a JSON string that is too long to be held in memory. A key manager's response has the whole history
/// in one string.
struct StringLimit<R> {
    text: R,
    bytes_left: usize,
}

impl<R: Read> Read for StringLimit<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.text.read(buffer)?;
        let mut pairs = buffer[..count].array_windows();
        if pairs.any(|[before, byte]| *byte == b'"' && *before != b'\\') {
            self.bytes_left = TEXT_BYTES_MAX;
        }
        self.bytes_left = self.bytes_left.checked_sub(count).ok_or_else(|| {
            let limit = TEXT_BYTES_MAX >> 20;
            io::Error::other(format!(
                "it has a string of over {limit} MiB: save the history in it as a file of its own"
            ))
        })?;
        Ok(count)
    }
}

/// Whether a file found in a directory may be an export, including a failed or compressed one.
fn may_be_history(path: &Path, on_database: &dyn Fn(&Path)) -> io::Result<bool> {
    // Matches `history.json.txt` too, but not a keystore's lock file.
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    if name.contains(".json") && !name.ends_with(".lock") {
        return Ok(true);
    }

    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Ok(false);
    }

    // A client's database may exceed the size limit; its first bytes are enough to identify it.
    let bytes = file::read(path, OTHER_FILE_BYTES_MAX).or_else(|_| file::head(path))?;
    let format = BinaryFormat::detect(&bytes);
    let text = text::ascii_of(&bytes);
    // Teku's database is a YAML file for each validator.
    if matches!(format, Some(BinaryFormat::Database(_)))
        || (text.contains("lastSigned") && !looks_like_history(&text))
    {
        on_database(path);
        return Ok(false);
    }

    let text = text.trim_start();
    if format.is_some() || text.is_empty() {
        return Ok(!name
            .split(['.', '-', '_'])
            .any(|word| NON_HISTORY_NAME_PARTS.contains(&word)));
    }

    // An export may have been truncated before its first field.
    let is_unfinished = text.starts_with('{')
        && serde_json::from_str::<IgnoredAny>(text).is_err_and(|error| error.is_eof());
    Ok(is_unfinished || looks_like_history(text))
}

/// Whether this is a keystore or deposit data. Such files are expected, because tools write
/// histories into the same directory.
fn is_keystore_or_deposit_data(path: &Path) -> bool {
    #[derive(serde::Deserialize)]
    struct Deposit {
        #[serde(rename = "deposit_data_root")]
        _root: IgnoredAny,
    }

    // A pipe cannot be read a second time.
    path.is_file()
        && text::read(path, OTHER_FILE_BYTES_MAX).is_ok_and(|text| {
            (looks_like_keystore(&text) && !looks_like_history(&text))
                || serde_json::from_str::<Vec<Deposit>>(&text).is_ok()
        })
}

fn read_error(path: &Path, reason: impl std::fmt::Display) -> JobError {
    usage(format!("{} cannot be read: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_rules::{PublicKey, Root};
    use serde_json::json;

    fn history(chain: u8, key: u8, slot: u64) -> String {
        let metadata = json!({"interchange_format_version": "5", "genesis_validators_root": Root([chain; 32])});
        let data = json!([{"pubkey": PublicKey([key; 48]), "signed_blocks": [{"slot": slot.to_string()}]}]);
        json!({"metadata": metadata, "data": data}).to_string()
    }

    fn slots(paths: &[PathBuf]) -> Result<Vec<u64>, String> {
        let all = read_histories(paths, &|_| ()).map_err(|error| error.to_string())?;
        Ok(all
            .reduce()
            .iter()
            .map(|history| history.block.unwrap().slot)
            .collect())
    }

    #[test]
    fn a_directory_gives_all_its_histories_however_they_were_saved() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, content: &[u8]| std::fs::write(dir.path().join(name), content).unwrap();
        let utf16: Vec<u8> = format!("\u{feff}{}", history(7, 2, 20))
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();

        write("a.json", history(7, 1, 11).as_bytes());
        write("b.JSON", &utf16);
        write(
            "c.json",
            json!({"data": [{"status": "deleted"}], "slashing_protection": history(7, 1, 10)})
                .to_string()
                .as_bytes(),
        );
        write(
            "keystore-m_12381_3600_0_0_0.json",
            br#"{"crypto": {}, "version": 4}"#,
        );
        write("deposit_data-1.json", br#"[{"deposit_data_root": "00"}]"#);
        write("._a.json", b"\0\x05\x16\x07");
        write("keystore-m_12381_3600_0_0_0.json.lock", b"");
        write("slashing.sqlite-journal", b"");
        write("password.txt", b"secret");
        write("slashing.sqlite", b"SQLite format 3\0\xff");
        std::fs::create_dir(dir.path().join("newer")).unwrap();
        write("newer/export", history(7, 3, 30).as_bytes());

        assert_eq!(slots(&[dir.path().into()]), Ok(vec![11, 20, 30]));
        assert_eq!(
            slots(&[dir.path().join("c.json"), dir.path().join("newer")]),
            Ok(vec![10, 30])
        );

        let named = slots(&[dir.path().join("keystore-m_12381_3600_0_0_0.json")]).unwrap_err();
        assert!(
            named.ends_with(
                "is a keystore or deposit data: use the interchange file that the old signer \
                 exported"
            ),
            "{named}"
        );
    }

    #[test]
    fn a_file_that_cannot_be_read_refuses_the_directory_whatever_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let export = dir.path().join("export");
        std::fs::write(dir.path().join("a.json"), history(7, 1, 10)).unwrap();
        std::os::unix::fs::symlink(dir.path().join("gone"), &export).unwrap();

        assert!(
            slots(&[dir.path().into()])
                .unwrap_err()
                .contains("export cannot be read")
        );

        std::fs::remove_file(&export).unwrap();
        std::fs::write(&export, [history(7, 2, 20).as_bytes(), b"\xff"].concat()).unwrap();
        assert!(
            slots(&[dir.path().into()])
                .unwrap_err()
                .contains("export cannot be read: line 1 is not UTF-8")
        );

        for (content, cause) in [
            (&b""[..], "is empty"),
            (b"\x1f\x8b\x08\0", "unpack it"),
            (b"{\"meta", "truncated"),
        ] {
            std::fs::write(&export, content).unwrap();
            let error = slots(&[dir.path().into()]).unwrap_err();
            assert!(
                error.contains("/export ") && error.contains(cause),
                "{error}"
            );
        }
    }

    #[test]
    fn only_one_string_is_limited() {
        let read = |text: &str| {
            let mut limited = StringLimit {
                text: text.as_bytes(),
                bytes_left: 10,
            };
            io::copy(&mut limited, &mut io::sink()).is_ok()
        };
        assert!(read(r#"{"slot":"1"},{"slot":"2"}"#));
        assert!(!read(r#"{\"slot\":\"1\"},{\"slot\":\"2\"}"#));
    }

    #[test]
    fn one_bad_file_refuses_the_directory_and_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().to_owned()];
        assert!(
            slots(&paths)
                .unwrap_err()
                .starts_with("no interchange file")
        );

        std::fs::write(dir.path().join("a.json"), history(7, 1, 10)).unwrap();
        for (content, expected) in [
            ("", "the interchange file is empty"),
            (
                &history(7, 2, 20)[..100],
                "the interchange file is truncated",
            ),
            (r#"{"message": "Unauthorized"}"#, "metadata: missing"),
            (
                &format!("[{}]", history(7, 2, 20)),
                "file: expected an object",
            ),
            (&history(8, 2, 20), "for another chain"),
        ] {
            std::fs::write(dir.path().join("b.json"), content).unwrap();
            let error = slots(&paths).unwrap_err();
            assert!(
                error.contains("b.json is ") && error.contains(expected),
                "{error}"
            );
        }
    }
}
