//! The text and origin of each key, from the file, the environment and the flags; the later one
//! wins.

use super::Diagnostics;
use super::error::{Origin, Problem};
use super::keys::{self, Directories, KEYS, Key, VARIABLE_PREFIX};
use super::tree::{Tree, Value};
use consigner_keys::remote::SecretText;
use consigner_rules::nearest::nearest;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// One value as it was written, not yet parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawValue {
    /// The text; for lists, one per item.
    pub texts: Vec<String>,
    /// Where it was set.
    pub origin: Origin,
}

/// All values, and the problems found so far.
#[derive(Debug, Default, Clone)]
pub struct Settings {
    by_path: BTreeMap<&'static str, RawValue>,
    /// The file, for problems with keys that nobody set.
    pub file: PathBuf,
    /// The reason why the file could not be read or parsed at all, if so.
    pub unread: Option<Problem>,
    /// The problems found so far.
    pub problems: Vec<Problem>,
    /// Remarks about input that may be meant for another program, e.g. `CONSIGNER_` variables that
    /// name no setting.
    pub remarks: Vec<String>,
    /// Warnings, which do not keep the node from starting.
    pub warnings: Vec<String>,
    /// Credentials given in Web3Signer's options. They are kept apart because no setting may hold a
    /// secret.
    pub logins: Logins,
    /// Whether Web3Signer's options name a slashing database, which holds the histories of the
    /// sources' keys.
    pub has_slashing_database: bool,
    /// Whether `consigner dev` has written the file.
    pub is_written_by_dev: bool,
    /// Set only by the stand-in for Web3Signer.
    pub stand_in: Option<StandIn>,
    /// Where systemd has put the credentials of this service.
    pub credentials_dir: Option<PathBuf>,
}

/// A node in Web3Signer's place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandIn {
    /// The register of the keys that came from sources under earlier rules. `None` for a grown
    /// stand-in without sources, whose keys sign on as those of an ordinary node do.
    pub source_keys: Option<PathBuf>,
}

/// Credentials for key sources, taken from Web3Signer's options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Logins {
    /// Id and secret of an access key for AWS Secrets Manager.
    pub aws: Option<(SecretText, SecretText)>,
    /// A client secret for Azure Key Vault.
    pub azure: Option<SecretText>,
}

/// A flag of `consigner run` that sets a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagValue {
    /// The key that it sets.
    pub key: &'static Key,
    /// Its value; lists are separated by commas.
    pub text: String,
}

impl Settings {
    /// The value of a key: flag, else variable, else file, else the default.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<RawValue> {
        self.by_path.get(key.path).cloned().or_else(|| {
            let texts = key.form.split(key.default?);
            Some(RawValue {
                texts,
                origin: Origin::Default,
            })
        })
    }

    /// Whether a key was set explicitly, even if only to its default.
    #[must_use]
    pub fn is_set(&self, path: &str) -> bool {
        self.by_path.contains_key(path)
    }

    /// Whether a key was set to something other than its default. Copies of an earlier example file
    /// list all defaults.
    #[must_use]
    pub fn is_overridden(&self, key: &Key) -> bool {
        self.is_set(key.path) && key.default != Some(&self.texts(key.path).join(","))
    }

    /// Where a key was set; the file as a whole if it was not set.
    #[must_use]
    pub fn origin(&self, path: &str) -> Origin {
        let whole_file = || Origin::File {
            file: self.file.clone(),
            line: 0,
        };
        self.by_path
            .get(path)
            .map_or_else(whole_file, |value| value.origin.clone())
    }

    /// The text of a key that is no list, unchecked; an empty one counts as none.
    #[must_use]
    pub fn text(&self, path: &str) -> Option<String> {
        self.texts(path)
            .into_iter()
            .next()
            .filter(|text| !text.is_empty())
    }

    /// The items of a list, unchecked.
    #[must_use]
    pub fn texts(&self, path: &str) -> Vec<String> {
        keys::find(path)
            .and_then(|key| self.get(key))
            .map(|value| value.texts)
            .unwrap_or_default()
    }

    /// A path; a relative one starts at the directory of the file.
    #[must_use]
    pub fn path(&self, key: &str) -> Option<PathBuf> {
        self.text(key).map(|text| self.base().join(text))
    }

    pub(super) fn directories(&self) -> Directories<'_> {
        Directories {
            base: self.base(),
            credentials: self.credentials_dir.as_deref(),
        }
    }

    /// The directory of the file.
    #[must_use]
    pub fn base(&self) -> &Path {
        self.file.parent().unwrap_or_else(|| Path::new(""))
    }

    /// Adds the settings of a parsed file, or records why it could not be read.
    pub(super) fn add_parsed_file(&mut self, file: &Path, parsed: Result<Tree, Problem>) {
        file.clone_into(&mut self.file);
        match parsed {
            Ok(tree) => self.add_tree(file, "", &tree),
            Err(problem) => self.unread = Some(problem),
        }
    }

    fn add_tree(&mut self, file: &Path, path: &str, tree: &Tree) {
        let Value::Map(entries) = &tree.value else {
            self.report_problem(
                file,
                tree.line,
                path,
                "a mapping of settings is expected here".to_owned(),
            );
            return;
        };

        for (name, value) in entries {
            let path = if path.is_empty() {
                name.clone()
            } else {
                format!("{path}.{name}")
            };
            if let Some(key) = keys::find(&path) {
                self.add_leaf(file, key, value);
            } else if keys::is_section(&path) {
                if value.value != Value::Null {
                    self.add_tree(file, &path, value);
                }
            } else {
                self.report_problem(file, value.line, &path, unknown_setting_message(&path));
            }
        }
    }

    fn add_leaf(&mut self, file: &Path, key: &'static Key, tree: &Tree) {
        let origin = Origin::File {
            file: file.to_owned(),
            line: tree.line,
        };
        let texts = match &tree.value {
            Value::Null => return,
            Value::Text(text) => key.form.split(text),
            Value::List(items) if key.form.is_list() => {
                match items.iter().map(scalar_text).collect::<Option<Vec<_>>>() {
                    Some(texts) => texts,
                    None => {
                        return self.report_problem(
                            file,
                            tree.line,
                            key.path,
                            expected_form_message(key),
                        );
                    }
                }
            }
            Value::List(_) | Value::Map(_) => {
                return self.report_problem(file, tree.line, key.path, expected_form_message(key));
            }
        };

        if let Some(earlier) = self.by_path.get(key.path)
            && earlier.texts != texts
        {
            let warning = two_spellings_warning(key.path, &earlier.origin, &origin);
            self.warnings.push(warning);
        }
        self.by_path.insert(key.path, RawValue { texts, origin });
    }

    /// Takes every `CONSIGNER_` variable that names a key, and systemd's `CREDENTIALS_DIRECTORY`.
    pub fn take_environment(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        for (name, text) in variables {
            if name == "CREDENTIALS_DIRECTORY" && !text.is_empty() {
                self.credentials_dir = Some(PathBuf::from(&text));
            }

            if !name.starts_with(VARIABLE_PREFIX) {
                continue;
            }

            if let Some(key) = KEYS.iter().find(|key| key.variable() == name) {
                self.set(key, &text, Origin::Variable(name));
                continue;
            }

            if super::profile_variables::ALL.contains(&name.as_str()) {
                continue;
            }

            // Not an error: Kubernetes sets CONSIGNER_SERVICE_HOST and the like for a service of
            // that name.
            let known_variables: Vec<String> = KEYS.iter().map(Key::variable).collect();
            let hint = nearest(&name, known_variables.iter().map(String::as_str))
                .map(|suggestion| format!("; did you mean {suggestion}?"))
                .unwrap_or_default();
            self.remarks.push(format!(
                "environment variable {name} matches no setting{hint}"
            ));
        }
    }

    /// Takes the flags, in their order.
    pub fn take_flags(&mut self, flags: &[FlagValue]) {
        for FlagValue { key, text } in flags {
            self.set(key, text, Origin::Flag(format!("--{}", key.flag())));
        }
    }

    /// Sets a key.
    pub fn set(&mut self, key: &Key, text: &str, origin: Origin) {
        self.by_path.insert(
            key.path,
            RawValue {
                texts: key.form.split(text),
                origin,
            },
        );
    }

    /// Takes every key that `other` sets and whose path has this prefix.
    pub fn take_all(&mut self, prefix: &str, other: &Self) {
        for (path, value) in &other.by_path {
            if path.starts_with(prefix) {
                self.by_path.insert(path, value.clone());
            }
        }
    }

    /// Unsets every key whose path has this prefix.
    pub fn unset_all(&mut self, prefix: &str) {
        self.by_path.retain(|path, _| !path.starts_with(prefix));
    }

    fn report_problem(&mut self, file: &Path, line: usize, key: &str, message: String) {
        let origin = Origin::File {
            file: file.to_owned(),
            line,
        };
        self.problems.push(Problem::new(origin, key, message));
    }
}

fn scalar_text(item: &Tree) -> Option<String> {
    match &item.value {
        Value::Text(text) => Some(text.clone()),
        Value::Null | Value::List(_) | Value::Map(_) => None,
    }
}

fn expected_form_message(key: &Key) -> String {
    format!("expected {}", key.form.allowed())
}

/// The message for an unknown key. It suggests the most similar key, searching first in the same
/// section, where a typo is most likely, and then among all keys.
fn unknown_setting_message(path: &str) -> String {
    let siblings = sibling_paths(path);
    let suggestion = nearest(path, siblings.iter().map(String::as_str))
        .map(str::to_owned)
        .or_else(|| nearest(path, KEYS.iter().map(|key| key.path)).map(str::to_owned))
        .or_else(|| only_key_with_same_name(path));

    match suggestion {
        Some(suggestion) => format!("unknown setting; did you mean \"{suggestion}\"?"),
        None => format!("unknown setting; expected one of {}", siblings.join(", ")),
    }
}

/// The known keys and sections beside `path`; those of the top level if its parent is unknown.
fn sibling_paths(path: &str) -> Vec<String> {
    let parent = path.rsplit_once('.').map_or("", |(parent, _)| parent);
    let prefix = if parent.is_empty() {
        String::new()
    } else {
        format!("{parent}.")
    };

    let mut paths: Vec<String> = Vec::new();
    for rest in KEYS
        .iter()
        .filter_map(|key| key.path.strip_prefix(prefix.as_str()))
    {
        let name = rest.split('.').next().unwrap_or(rest);
        let full = format!("{prefix}{name}");
        if !paths.contains(&full) {
            paths.push(full);
        }
    }

    paths
}

fn only_key_with_same_name(path: &str) -> Option<String> {
    let last = path.rsplit('.').next()?;
    let mut matching = KEYS
        .iter()
        .filter(|key| key.path.rsplit('.').next() == Some(last));
    let first_match = matching.next()?;
    matching
        .next()
        .is_none()
        .then(|| first_match.path.to_owned())
}

/// The warning for a file that gives a setting two values, one under a name with dots and one under
/// nested names. It is no error, because stored files have it.
fn two_spellings_warning(path: &str, ignored: &Origin, used: &Origin) -> String {
    format!(
        "{used}: {path} is set a second time, so its value at {ignored} is ignored: remove one of \
         them{}",
        Diagnostics::NOT_STRICT
    )
}
