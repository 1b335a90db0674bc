//! Reads Web3Signer's command line, variables and YAML file by Web3Signer's own rules.
//!
//! Any value may be a password, so no message here repeats one.

use super::options::{self, COMMANDS, Meaning, Opt, Shape};
use crate::config::error::{Origin, Problem};
use crate::config::keys::{self, KEYS};
use crate::config::tree::{Tree, Value};
use crate::config::values;
use consigner_rules::nearest::nearest;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The subcommand that runs Web3Signer as a signer for validators.
pub(super) const MODE: &str = "eth2";

/// An option with its value.
#[derive(Clone)]
pub(super) struct OptionValue {
    pub(super) option: &'static Opt,
    pub(super) text: Zeroizing<String>,
    pub(super) origin: Origin,
}

impl OptionValue {
    fn new(option: &'static Opt, text: &str, origin: Origin) -> Self {
        Self {
            option,
            text: Zeroizing::new(text.to_owned()),
            origin,
        }
    }
}

impl fmt::Debug for OptionValue {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {:?}", self.origin, self.option.meaning)
    }
}

/// Web3Signer's part of a command line.
#[derive(Debug, Clone, Default)]
pub struct CommandLine {
    pub(super) given: Vec<OptionValue>,
    pub(super) problems: Vec<Problem>,
    /// Whether the word `eth2` is there.
    pub is_eth2: bool,
    /// Set if the command line runs a Web3Signer command that does not start a signer; holds the
    /// message for the user.
    pub other_command: Option<String>,
}

/// Whether these arguments of the program are Web3Signer's, not a command of ours.
#[must_use]
pub fn begins_command_line(words: &[OsString]) -> bool {
    let Some(first) = words.first().map(|word| word.to_string_lossy()) else {
        return false;
    };

    let is_mode = |word: &OsString| word == MODE || word == "eth1";
    match split_flag(&first) {
        Some((name, _)) => options::find(name).is_some() || words.iter().any(is_mode),
        None => is_mode(&words[0]),
    }
}

/// Name and value of `--name`, `--name=value`, `-l` or `-lvalue`.
fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    if let Some(long) = word.strip_prefix("--") {
        return Some(
            long.split_once(['=', ' ', ':'])
                .map_or((long, None), |(name, value)| (name, Some(value))),
        );
    }

    let (name, value) = word.strip_prefix('-')?.split_at_checked(1)?;
    Some((
        name,
        (!value.is_empty()).then(|| value.trim_start_matches('=')),
    ))
}

fn is_command(word: &str) -> bool {
    word == MODE || word == "help" || COMMANDS.iter().any(|(name, _)| *name == word)
}

/// Whether a word is neither a flag nor a command.
fn is_plain_value(word: &str) -> bool {
    !word.starts_with('-') && !is_command(word)
}

impl CommandLine {
    /// Splits a command line into Web3Signer's part and our own arguments. For each of our flags,
    /// `our_flag_takes_value` returns whether it takes a value.
    pub fn split(
        words: &[OsString],
        our_flag_takes_value: impl Fn(&str) -> Option<bool>,
    ) -> (Self, Vec<OsString>) {
        let mut line = Self::default();
        let mut our_words = Vec::new();
        let mut position = "at the beginning".to_owned();
        let mut words = words.iter().peekable();

        while let Some(original) = words.next() {
            let word = original.to_string_lossy();
            let Some((name, value)) = split_flag(&word) else {
                match COMMANDS.iter().find(|(name, _)| *name == word) {
                    Some((name, advice)) => {
                        line.other_command = Some(format!(
                            "Web3Signer's `{name}` command is not supported: {advice}"
                        ));
                        break;
                    }
                    None if word == MODE => line.is_eth2 = true,
                    None if word == "help" && our_flag_takes_value("help").is_some() => {
                        our_words.push("--help".into())
                    }
                    None => line.report_stray_word(&position),
                }
                continue;
            };

            let flag_text = format!(
                "{}{}",
                if word.starts_with("--") { "--" } else { "-" },
                name.escape_debug()
            );
            let mut next_if = |accepts: &dyn Fn(&str) -> bool| {
                words.next_if(|next| accepts(&next.to_string_lossy()))
            };

            if name.is_empty() && value.is_none() {
                continue;
            } else if let Some(option) = options::find(name) {
                let next_word = match (value, option.shape) {
                    (Some(_), _) => None,
                    (None, Shape::Switch) => next_if(&is_plain_value),
                    // Error messages quote the invalid value of a setting, so that value must not
                    // swallow the next flag, which may hold a password. Other options take any word
                    // that is not a known flag, because a password may begin with dashes.
                    (None, _) if matches!(option.meaning, Meaning::Key(..)) => {
                        next_if(&|next| !next.starts_with("--"))
                    }
                    (None, _) => next_if(&|next| {
                        split_flag(next)
                            .is_none_or(|(name, _)| !is_known_flag(name, &our_flag_takes_value))
                    }),
                };
                let next_word = next_word.map(|next| next.to_string_lossy());
                line.add_option(option, value.or(next_word.as_deref()), &flag_text);
                // The only option that takes several words.
                while name.starts_with("metrics-categor") && next_if(&is_plain_value).is_some() {}
            } else if let Some(takes_value) = our_flag_takes_value(name) {
                our_words.push(original.clone());
                if takes_value && value.is_none() {
                    our_words.extend(next_if(&|next| !next.starts_with("--")).cloned());
                }
            } else {
                if value.is_none() {
                    next_if(&is_plain_value);
                }
                line.problems.push(Problem::new(
                    Origin::Flag(flag_text.clone()),
                    "",
                    unknown_flag_message(name),
                ));
            }

            position = format!("after {flag_text}");
        }

        (line, our_words)
    }

    fn report_stray_word(&mut self, position: &str) {
        let message = format!(
            "a word {position} belongs to no option: remove it or, if it is part of a value with \
             spaces, put that value in quotes"
        );
        let problem = Problem::new(Origin::COMMAND_LINE, "", message);
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    fn add_option(&mut self, option: &'static Opt, value: Option<&str>, flag_text: &str) {
        let origin = Origin::Flag(flag_text.to_owned());
        let Some(value) = value.or((option.shape == Shape::Switch).then_some("true")) else {
            return self.problems.push(Problem::new(
                origin,
                "",
                format!("needs a value: {flag_text}=VALUE"),
            ));
        };

        let earlier = self.given.iter_mut().find(|given| given.option == option);
        match (earlier, option.shape) {
            (None, _) => self.given.push(OptionValue::new(option, value, origin)),
            (Some(earlier), Shape::List(separator)) => earlier.text.extend([separator, value]),
            (Some(earlier), _) if earlier.origin == origin && *earlier.text != value => {
                self.problems.push(Problem::new(
                    origin,
                    "",
                    "is given twice: keep one".to_owned(),
                ));
            }
            (Some(earlier), _) => *earlier = OptionValue::new(option, value, origin),
        }
    }

    /// What `--config-file` names: Web3Signer's file, or ours.
    #[must_use]
    pub fn config_file(&self) -> Option<PathBuf> {
        config_file(&self.given)
    }

    /// Whether `--config` may be omitted: either these options can configure a node, or they lead
    /// to a more useful error than the missing flag.
    #[must_use]
    pub fn replaces_config(&self) -> bool {
        self.is_eth2 || self.other_command.is_some() || self.config_file().is_some()
    }
}

pub(super) fn config_file(options: &[OptionValue]) -> Option<PathBuf> {
    options
        .iter()
        .find(|value| value.option.meaning == Meaning::File)
        .map(|value| PathBuf::from(value.text.as_str()))
}

fn is_known_flag(name: &str, our_flag_takes_value: impl Fn(&str) -> Option<bool>) -> bool {
    name.len() > 1 && (options::find(name).is_some() || our_flag_takes_value(name).is_some())
}

fn unknown_flag_message(name: &str) -> String {
    let our_flags: Vec<String> = KEYS
        .iter()
        .map(keys::Key::flag)
        .chain(["config", "dry-run"].map(str::to_owned))
        .collect();
    let web3signer_flags: Vec<&str> = options::all()
        .flat_map(Opt::names)
        .filter(|name| name.len() > 1)
        .collect();

    if matches!(name, "to" | "from") {
        return "is an option of `config from-web3signer`: put it before Web3Signer's command line"
            .to_owned();
    }

    match nearest(
        name,
        our_flags.iter().map(String::as_str).chain(web3signer_flags),
    ) {
        Some(suggestion) if suggestion == name => {
            "is not a Web3Signer option: set it in the generated configuration file instead"
                .to_owned()
        }
        Some(suggestion) => format!("unknown option; did you mean --{suggestion}?"),
        None => "unknown option; `consigner run --help` lists them".to_owned(),
    }
}

/// The options that variables set, and a remark on each `WEB3SIGNER_` variable that sets none.
pub(super) fn variables(environment: &[(String, String)]) -> (Vec<OptionValue>, Vec<String>) {
    let mut values = Vec::new();
    let mut remarks = Vec::new();

    for (name, text) in environment
        .iter()
        .filter(|(name, text)| name.starts_with("WEB3SIGNER_") && !text.is_empty())
    {
        // Kubernetes sets these for every service: WEB3SIGNER_METRICS_PORT=tcp://.. for one named
        // web3signer-metrics.
        let is_service_variable =
            text.starts_with("tcp://") || name.contains("_SERVICE_") || name.contains("_TCP_");

        match options::all().find(|option| option.variables().any(|known| known == *name)) {
            _ if is_service_variable => {}
            Some(option) => values.push(OptionValue::new(
                option,
                text,
                Origin::Variable(name.clone()),
            )),
            None => {
                let known: Vec<String> = options::all().flat_map(Opt::variables).collect();
                let suggestion = nearest(name, known.iter().map(String::as_str));
                let hint = suggestion
                    .map(|suggestion| format!("; did you mean {suggestion}?"))
                    .unwrap_or_default();
                let name = name.escape_debug();
                remarks.push(format!(
                    "environment variable {name} matches no option of Web3Signer's eth2 \
                     command{hint}"
                ));
            }
        }
    }

    (values, remarks)
}

fn top_level_keys(tree: &Tree) -> impl Iterator<Item = &str> {
    let entries = if let Value::Map(entries) = &tree.value {
        entries.as_slice()
    } else {
        &[]
    };
    entries.iter().map(|(name, _)| name.as_str())
}

/// Whether a file has a key that exists only in Consigner's configuration.
pub(super) fn has_our_keys(tree: &Tree) -> bool {
    top_level_keys(tree)
        .any(|name| name != "network" && (keys::is_section(name) || keys::find(name).is_some()))
}

/// Whether the content is a Web3Signer configuration, regardless of which flag named the file.
pub(super) fn is_web3signers(tree: &Tree) -> bool {
    let is_web3signer_key = |name: &str| {
        matches!(name.split('.').next(), Some(MODE | "eth1"))
            || (name != "network" && options::find(name).is_some())
    };
    !has_our_keys(tree) && top_level_keys(tree).any(is_web3signer_key)
}

/// The options in Web3Signer's file. Like Web3Signer, it ignores those of other commands.
pub(super) fn file(file: &Path, tree: &Tree, problems: &mut Vec<Problem>) -> Vec<OptionValue> {
    let origin_at = |line| Origin::File {
        file: file.to_owned(),
        line,
    };

    let Value::Map(entries) = &tree.value else {
        let message =
            "Web3Signer's configuration file must be YAML with lines such as `eth2.network: \
             mainnet`"
                .to_owned();
        problems.push(Problem::new(origin_at(tree.line), "", message));
        return Vec::new();
    };

    if entries.is_empty() {
        problems.push(Problem::new(
            origin_at(0),
            "",
            "is empty: fill it, or leave --config-file out".to_owned(),
        ));
    }

    let mut values = Vec::new();
    for (name, entry) in flatten_eth2_section(entries) {
        let is_for_other_command = name
            .split('.')
            .take(2)
            .any(|word| COMMANDS.iter().any(|(command, _)| *command == word));
        let option = options::all().find(|option| option.file_keys().any(|key| key == name));
        // If a line lacks its colon, its value becomes part of the next key's name. Show only the
        // first word, because that value may be a password.
        let display_name = name
            .split(['=', ' ', ':'])
            .next()
            .unwrap_or_default()
            .escape_debug()
            .to_string();

        match option.map(|option| (option, option_text(&entry.value, option.shape))) {
            _ if is_for_other_command || (option.is_some() && entry.value == Value::Null) => {}
            Some((option, Some(text))) => values.push(OptionValue {
                option,
                text,
                origin: origin_at(entry.line),
            }),
            Some((_, None)) => problems.push(Problem::new(
                origin_at(entry.line),
                &display_name,
                "expects a plain value here, not a nested or empty one".to_owned(),
            )),
            None => problems.push(Problem::new(
                origin_at(entry.line),
                &display_name,
                unknown_key_message(&display_name),
            )),
        }
    }

    values
}

/// Flattens the keys below `eth2:` to names like `eth2.network`.
fn flatten_eth2_section(entries: &[(String, Tree)]) -> Vec<(String, &Tree)> {
    let mut flat = Vec::new();
    for (name, entry) in entries {
        if let (MODE, Value::Map(below)) = (name.as_str(), &entry.value) {
            flat.extend(
                below
                    .iter()
                    .map(|(name, entry)| (format!("{MODE}.{name}"), entry)),
            );
        } else {
            flat.push((name.clone(), entry));
        }
    }
    flat
}

fn option_text(value: &Value, shape: Shape) -> Option<Zeroizing<String>> {
    let scalar_text = |tree: &Tree| {
        if let Value::Text(text) = &tree.value {
            Some(text.clone())
        } else {
            None
        }
    };

    let text = match (value, shape) {
        (Value::Text(text), _) => text.clone(),
        (Value::List(items), Shape::List(separator)) => items
            .iter()
            .map(scalar_text)
            .collect::<Option<Vec<_>>>()?
            .join(separator),
        (Value::Map(pairs), Shape::List(separator)) => {
            let pairs = pairs
                .iter()
                .map(|(name, value)| Some(format!("{name}={}", scalar_text(value)?)));
            pairs.collect::<Option<Vec<_>>>()?.join(separator)
        }
        _ => return None,
    };
    Some(Zeroizing::new(text))
}

fn unknown_key_message(name: &str) -> String {
    if matches!(name, "services" | "apiVersion") {
        return "this looks like a compose file or manifest: convert it with `consigner config \
             from-web3signer --from FILE`"
            .to_owned();
    }

    let known_keys: Vec<String> = options::all().flat_map(Opt::file_keys).collect();
    let correct_file_key = options::find(name.trim_start_matches("eth2."))
        .and_then(|option| option.file_keys().next());
    match correct_file_key
        .as_deref()
        .or_else(|| nearest(name, known_keys.iter().map(String::as_str)))
    {
        Some(suggestion) => {
            format!("not a known Web3Signer setting; did you mean \"{suggestion}\"?")
        }
        None => "not a known Web3Signer setting".to_owned(),
    }
}

/// The value of a switch; an empty one is off, as in Web3Signer.
pub(super) fn switch(text: &str) -> Option<bool> {
    if text.trim().is_empty() {
        Some(false)
    } else {
        values::switch(text.trim())
    }
}
