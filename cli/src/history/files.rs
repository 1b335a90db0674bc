//! Reads interchange files (EIP-3076): one, several, or a directory with one for each key.

use consigner_base::text;
use consigner_rules::interchange::{FILE_BYTES_MAX, Interchange, InterchangeError};
use serde::de::IgnoredAny;
use std::io;
use std::path::{Path, PathBuf};

/// Also ends a circle of links.
const DEPTH_MAX: usize = 4;

/// Why nothing of the files is used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryFileError {
    #[error("{} cannot be read", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} is no history (EIP-3076) that can be used; mend it, or export it again", path.display())]
    Content { path: PathBuf, source: InterchangeError },
    #[error("{} is for another chain than the files before it: leave out those of other networks", path.display())]
    MixedChains { path: PathBuf },
    #[error("no interchange file (EIP-3076) in {places}")]
    NoFile { places: String },
}

/// All that these files and directories say, as one interchange.
///
/// # Errors
/// The first file that cannot be used. None is used then: history that is missing is permission to sign.
pub(crate) fn read_histories(paths: &[PathBuf]) -> Result<Interchange, HistoryFileError> {
    let mut all: Option<Interchange> = None;
    for named in paths {
        let mut found = false;
        for path in files_of(named, 0)? {
            let text = text::read(&path, FILE_BYTES_MAX as u64).map_err(unreadable(&path))?;
            let file = match Interchange::parse(text.as_bytes()) {
                Ok(file) => file,
                Err(_) if path != *named && belongs_to_keys(&text) => continue,
                Err(source) => return Err(HistoryFileError::Content { path, source }),
            };
            match &mut all {
                Some(all) => all.merge(file).map_err(|_| HistoryFileError::MixedChains { path })?,
                None => all = Some(file),
            }
            found = true;
        }
        if !found {
            return Err(HistoryFileError::NoFile { places: named.display().to_string() });
        }
    }
    all.ok_or_else(|| HistoryFileError::NoFile { places: "the command line".to_owned() })
}

/// The file itself, or the files of a directory and of its folders that may be histories, without hidden ones.
fn files_of(path: &Path, depth: usize) -> Result<Vec<PathBuf>, HistoryFileError> {
    if !path.is_dir() {
        return Ok(if depth == 0 || may_be_history(path) { vec![path.to_owned()] } else { Vec::new() });
    }
    if depth > DEPTH_MAX {
        return Err(unreadable(path)(io::Error::other(format!("more than {DEPTH_MAX} folders deep"))));
    }
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(unreadable(path))? {
        let entry = entry.map_err(unreadable(path))?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            files.extend(files_of(&entry.path(), depth + 1)?);
        }
    }
    files.sort();
    Ok(files)
}

/// By its name, which includes `history.json.txt` and `history.json.gz`, or else by its content.
fn may_be_history(file: &Path) -> bool {
    let has_format = |text: text::Text| text.contains("interchange_format");
    file.file_name().unwrap_or_default().to_string_lossy().to_lowercase().contains(".json")
        || (file.is_file() && text::read(file, FILE_BYTES_MAX as u64).is_ok_and(has_format))
}

/// Whether this is a keystore or deposit data: tools write histories into the folder that has these.
fn belongs_to_keys(text: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Keystore {
        #[serde(rename = "crypto")]
        _crypto: IgnoredAny,
    }
    #[derive(serde::Deserialize)]
    struct Deposit {
        #[serde(rename = "deposit_data_root")]
        _root: IgnoredAny,
    }
    // A struct is read from an array, too.
    if text.trim_start().starts_with('{') {
        serde_json::from_str::<Keystore>(text).is_ok()
    } else {
        serde_json::from_str::<Vec<Deposit>>(text).is_ok()
    }
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> HistoryFileError {
    move |source| HistoryFileError::Read { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_base::error::one_line;
    use consigner_rules::{PublicKey, Root};
    use serde_json::json;

    fn history(chain: u8, key: u8, slot: u64) -> String {
        let metadata = json!({"interchange_format_version": "5", "genesis_validators_root": Root([chain; 32])});
        let data = json!([{"pubkey": PublicKey([key; 48]), "signed_blocks": [{"slot": slot.to_string()}]}]);
        json!({"metadata": metadata, "data": data}).to_string()
    }

    fn slots(paths: &[PathBuf]) -> Result<Vec<u64>, String> {
        let all = read_histories(paths).map_err(|error| one_line(&error))?;
        Ok(all.reduce().iter().map(|history| history.block.unwrap().slot).collect())
    }

    #[test]
    fn a_directory_gives_all_its_histories_however_they_were_saved() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| std::fs::write(dir.path().join(name), content).unwrap();
        let utf16: Vec<u8> =
            format!("\u{feff}{}", history(7, 2, 20)).encode_utf16().flat_map(u16::to_le_bytes).collect();
        write("a.json", history(7, 1, 11).as_bytes());
        write("b.JSON", &utf16);
        write(
            "c.json",
            json!({"data": [{"status": "deleted"}], "slashing_protection": history(7, 1, 10)}).to_string().as_bytes(),
        );
        write("keystore-m_12381_3600_0_0_0.json", br#"{"crypto": {}, "version": 4}"#);
        write("deposit_data-1.json", br#"[{"deposit_data_root": "00"}]"#);
        write("._a.json", b"\0\x05\x16\x07");
        write("password.txt", b"secret");
        std::fs::create_dir(dir.path().join("newer")).unwrap();
        write("newer/export", history(7, 3, 30).as_bytes());
        assert_eq!(slots(&[dir.path().into()]), Ok(vec![11, 20, 30]));
        assert_eq!(slots(&[dir.path().join("c.json"), dir.path().join("newer")]), Ok(vec![10, 30]));
        let named = slots(&[dir.path().join("keystore-m_12381_3600_0_0_0.json")]).unwrap_err();
        assert!(named.ends_with("export it again: metadata: missing"), "{named}");
    }

    #[test]
    fn one_bad_file_refuses_the_directory_and_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let paths = [dir.path().to_owned()];
        assert!(slots(&paths).unwrap_err().starts_with("no interchange file"));
        std::fs::write(dir.path().join("a.json"), history(7, 1, 10)).unwrap();
        for (content, why) in [
            ("", "the interchange file is not valid JSON"),
            (&history(7, 2, 20)[..100], "the interchange file is not valid JSON"),
            (r#"{"message": "Unauthorized"}"#, "metadata: missing"),
            (&format!("[{}]", history(7, 2, 20)), "file: expected an object"),
            (&history(8, 2, 20), "for another chain"),
        ] {
            std::fs::write(dir.path().join("b.json"), content).unwrap();
            let said = slots(&paths).unwrap_err();
            assert!(said.contains("b.json is ") && said.contains(why), "{said}");
        }
    }
}
