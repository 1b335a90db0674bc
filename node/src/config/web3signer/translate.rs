//! Translates Web3Signer's options into our settings, or into remarks and errors where there is no
//! equivalent.

use super::given::{self, OptionValue};
use super::options::{Login, Meaning, Part, Shape};
use crate::config::error::{Origin, Problem};
use crate::config::keys::{self, Form, Key, TABLE};
use crate::config::settings::Settings;
use consigner_keys::remote::SecretText;
use consigner_postgres::database::{Password, PasswordSource};
use std::path::Path;

/// Web3Signer's default.
const METRICS_PORT: &str = "9001";

/// Replaces a Web3Signer timeout of 0, which means no timeout, with the longest duration that we
/// accept.
const DAY_IN_SECONDS: &str = "86400";

/// Why the options are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Flags used together with our configuration file. Relative paths start at that file's
    /// directory.
    Flags,
    /// A complete Web3Signer command line. Relative paths start at the working directory.
    Start,
    /// Conversion to our configuration file. Options that would keep a node from starting are left
    /// out, with a remark.
    Conversion,
}

struct Translation<'s> {
    settings: &'s mut Settings,
    /// The settings from our own file, variables and flags.
    own_settings: Settings,
    given: &'s [OptionValue],
    purpose: Purpose,
    /// Remarks for the user, each with the options that it applies to.
    pending_remarks: Vec<(String, Vec<String>)>,
}

/// Applies the options to the settings. Flags override our configuration; Web3Signer's variables
/// and file only add to it.
pub(super) fn apply(settings: &mut Settings, given: &[OptionValue], purpose: Purpose) {
    let own_settings = settings.clone();
    let mut translation = Translation {
        settings,
        own_settings,
        given,
        purpose,
        pending_remarks: Vec::new(),
    };

    given
        .iter()
        .for_each(|given| translation.apply_option(given));
    translation.apply_credentials();
    if purpose != Purpose::Flags {
        translation.keep_web3signer_metrics_port();
    }

    let pending_remarks = translation
        .pending_remarks
        .into_iter()
        .map(|(note, option_names)| format!("{}: {note}", option_names.join(", ")));
    settings.remarks.extend(pending_remarks);
}

impl<'s> Translation<'s> {
    fn apply_option(&mut self, given: &OptionValue) {
        let switch = given::switch(&given.text).filter(|_| given.option.shape == Shape::Switch);
        if given.option.shape == Shape::Switch && switch.is_none() {
            return self.report_problem(given, "must be true or false");
        }

        match given.option.meaning {
            Meaning::Key(key, part) => {
                let text =
                    switch.map_or_else(|| given.text.trim().to_owned(), |is_on| is_on.to_string());
                self.set(given, key, part, text);
            }
            Meaning::Ignored(_) | Meaning::Refused(_) if switch == Some(false) => {}
            Meaning::Off(_) if switch == Some(true) => {}
            Meaning::Ignored(note) => self.add_remark(given, note),
            Meaning::Refused(reason) | Meaning::Off(reason) => {
                self.refuse_unless_converting(given, reason)
            }
            Meaning::Replaced(reason) => self.report_problem(given, reason),
            Meaning::DataPath => self.apply_data_path(given),
            Meaning::Database => self.apply_database(given),
            Meaning::Credential(_) | Meaning::File => {}
        }
    }

    fn set(&mut self, given: &OptionValue, key: &Key, part: Part, text: String) {
        let path = key.path;

        // Reject such URLs here, without quoting them. They may hold a password, and the usual
        // error for an invalid value would print it.
        if text.contains("://") && (text.contains(['@', '?']) || key.form == Form::Network) {
            return self.report_problem(
                given,
                &format!(
                    "this URL is not accepted; {path} must be {}",
                    key.form.allowed()
                ),
            );
        }

        // Another option may have run into this value, and it may hold a password.
        let contains_option = text.split_whitespace().skip(1).any(|word| {
            word.starts_with("--") || word.starts_with("eth2.") || word.contains("-password")
        });
        if contains_option {
            return self.report_problem(
                given,
                "has another option in its value: pass each option as a separate argument, list \
                 item or line",
            );
        }

        let unset_variable = text
            .split_once("${")
            .and_then(|(_, rest)| rest.split('}').next());
        if let Some(name) = unset_variable.filter(|_| self.purpose == Purpose::Conversion) {
            let name = name.escape_debug();
            return self.report_problem(
                given,
                &format!(
                    "the variable {name} is not set in this environment: set it, and run this again"
                ),
            );
        }

        if self.purpose == Purpose::Conversion
            && key.form == Form::Path
            && Path::new(&text).is_relative()
        {
            self.add_remark(
                given,
                "a relative path is resolved against this command's working directory: check the \
                 path in the generated file",
            );
        }

        let is_overridden =
            self.own_settings.is_set(path) && !matches!(given.origin, Origin::Flag(_));
        let effective = if is_overridden {
            &self.own_settings
        } else {
            &*self.settings
        };
        let address = effective.text(path).unwrap_or_default();
        let (host, port) = address.rsplit_once(':').unwrap_or((&address, ""));
        let text = match part {
            Part::Whole => self.make_path_absolute(key, text),
            Part::Host => format!("{}:{port}", consigner_base::host::bracketed(&text)),
            Part::Port => format!("{host}:{text}"),
            Part::Seconds => format!("{}s", if text == "0" { DAY_IN_SECONDS } else { &text }),
        };

        if !is_overridden {
            return self.settings.set(key, &text, given.origin.clone());
        }

        let mut web3signer_settings = Settings::default();
        web3signer_settings.set(key, &text, given.origin.clone());
        if web3signer_settings.texts(path) != self.own_settings.texts(path) {
            self.add_remark(
                given,
                &format!(
                    "not used, because {} sets {path}",
                    self.own_settings.origin(path)
                ),
            );
        }
    }

    /// Makes a path absolute, so that it does not start at the directory of our file.
    fn make_path_absolute(&self, key: &Key, text: String) -> String {
        let is_builtin_network = keys::NETWORKS
            .iter()
            .any(|name| text.eq_ignore_ascii_case(name));
        let is_network_file =
            !is_builtin_network && (text.contains(['/', '.']) || Path::new(&text).is_file());
        let is_path = key.form == Form::Path || (key.form == Form::Network && is_network_file);

        match std::path::absolute(&text) {
            Ok(path) if is_path && self.purpose != Purpose::Flags => path.display().to_string(),
            Ok(_) | Err(_) => text,
        }
    }

    fn apply_data_path(&mut self, given: &OptionValue) {
        const WHY: &str = "Web3Signer keeps temporary files there, but a node's data directory holds the \
             slashing protection history and must be persistent";

        let key: &Key = &TABLE.node.data_dir;
        let text = given.text.trim().to_owned();
        let dir = self
            .settings
            .base()
            .join(self.make_path_absolute(key, text.clone()));

        // An unreadable directory is left to the checks of the data directory, which report the
        // reason.
        let has_state = dir.join("initialized").try_exists().unwrap_or(true);
        if self.purpose == Purpose::Conversion || !has_state {
            let message = format!(
                "{WHY}. Remove this option, and set a directory on persistent storage in {key} \
                 (--node-data-dir)"
            );
            return self.refuse_unless_converting(given, &message);
        }

        self.set(given, key, Part::Whole, text);
        if self.settings.origin(key.path) == given.origin {
            let dir = dir.display();
            self.warn(
                given,
                &format!(
                    "{WHY}: make sure that nothing deletes files from {dir}, and set that \
                     directory in {key} (--node-data-dir)"
                ),
            );
        }
    }

    fn apply_database(&mut self, given: &OptionValue) {
        if !has_slashing_protection(self.given) {
            return self.add_remark(
                given,
                "not used, because Web3Signer's slashing protection is off",
            );
        }

        self.settings.has_slashing_database = true;
        let url = import_url(self.given).unwrap_or_default();
        let message = format!(
            "THE HISTORY IN THIS DATABASE IS NOT READ, and Consigner cannot stop a Web3Signer \
             that still uses the database. Consigner therefore does not sign with those keys yet. \
             Move the keys with `consigner keys take-over --web3signer-db {url}`. Leave this \
             option out only once Web3Signer is retired, and the key sources hold no key that signs \
             elsewhere (docs/getting-started/migration.md)"
        );

        self.warn(given, &message);
    }

    /// The first given option with this meaning.
    fn find_option(&self, meaning: Meaning) -> Option<&'s OptionValue> {
        self.given
            .iter()
            .find(|given| given.option.meaning == meaning)
    }

    fn credential(&self, login: Login) -> Option<&'s OptionValue> {
        self.find_option(Meaning::Credential(login))
    }

    fn apply_credentials(&mut self) {
        let mode = self.credential(Login::AwsMode);
        let is_mode =
            |word: &str| mode.is_some_and(|mode| mode.text.trim().eq_ignore_ascii_case(word));
        if let Some(mode) = mode.filter(|_| !is_mode("specified") && !is_mode("environment")) {
            self.report_problem(mode, "must be SPECIFIED or ENVIRONMENT");
        }

        match (
            self.credential(Login::AwsKeyId),
            self.credential(Login::AwsSecret),
        ) {
            _ if is_mode("environment") => {}
            (Some(id), Some(key)) => {
                self.settings.logins.aws = Some((secret_text(id), secret_text(key)));
                self.remark_on_secret(
                    key,
                    "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or keys.source.aws-secrets.profile",
                );
            }
            (Some(half), None) | (None, Some(half)) => {
                self.refuse_unless_converting(
                    half,
                    "give both --aws-secrets-access-key-id and --aws-secrets-secret-access-key, or \
                                   neither and set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                );
            }
            (None, None) => {}
        }

        if let Some(given) = self.credential(Login::AzureSecret) {
            self.settings.logins.azure = Some(secret_text(given));
            self.remark_on_secret(
                given,
                "AZURE_CLIENT_SECRET or keys.source.azure-vault.client-secret-file",
            );
        }
    }

    fn remark_on_secret(&mut self, given: &OptionValue, alternative: &str) {
        if self.purpose == Purpose::Conversion {
            self.add_remark(
                given,
                &format!("secrets are not written into the file: give the node {alternative}"),
            );
        } else if matches!(given.origin, Origin::Flag(_)) {
            self.add_remark(
                given,
                &format!("this secret is visible in the process list: prefer {alternative}"),
            );
        }
    }

    /// If metrics are enabled without a port, the scrape job expects Web3Signer's default.
    fn keep_web3signer_metrics_port(&mut self) {
        let key: &Key = &TABLE.metrics.listen;
        let enabled = self.find_option(Meaning::Key(&TABLE.metrics.enabled, Part::Whole));
        let Some(enabled) = enabled.filter(|enabled| given::switch(&enabled.text) == Some(true))
        else {
            return;
        };
        if self.find_option(Meaning::Key(key, Part::Port)).is_some()
            || self.own_settings.is_set(key.path)
        {
            return;
        }

        let uses_port = |listen: &&Key| {
            self.settings
                .text(listen.path)
                .is_some_and(|text| text.ends_with(&format!(":{METRICS_PORT}")))
        };
        let listeners: [&Key; 5] = [
            &TABLE.api.listen,
            &TABLE.peer.listen,
            &TABLE.admin.listen,
            &TABLE.keymanager.listen,
            &TABLE.token_door.listen,
        ];

        match listeners.into_iter().find(uses_port) {
            Some(other) => {
                let metrics_address = self.settings.text(key.path).unwrap_or_default();
                self.add_remark(
                    enabled,
                    &format!(
                        "metrics are served at {metrics_address}, because {other} already uses port \
                         {METRICS_PORT}"
                    ),
                );
            }
            None => self.set(enabled, key, Part::Port, METRICS_PORT.to_owned()),
        }
    }

    fn add_remark(&mut self, given: &OptionValue, note: &str) {
        match self
            .pending_remarks
            .iter_mut()
            .find(|(known, _)| known == note)
        {
            Some((_, option_names)) => option_names.push(describe_option(given)),
            None => self
                .pending_remarks
                .push((note.to_owned(), vec![describe_option(given)])),
        }
    }

    fn warn(&mut self, given: &OptionValue, message: &str) {
        self.settings
            .warnings
            .push(format!("{}: {message}", describe_option(given)));
    }

    fn refuse_unless_converting(&mut self, given: &OptionValue, reason: &str) {
        if self.purpose == Purpose::Conversion {
            self.add_remark(given, reason)
        } else {
            self.report_problem(given, reason)
        }
    }

    fn report_problem(&mut self, given: &OptionValue, message: &str) {
        self.settings.problems.push(option_problem(given, message));
    }
}

/// Whether Web3Signer's slashing protection is enabled. If not, Web3Signer does not consult its
/// database, so disabling a validator there does not stop it from signing.
fn has_slashing_protection(given: &[OptionValue]) -> bool {
    !given.iter().any(|given| {
        given
            .option
            .names()
            .any(|name| name == "slashing-protection-enabled")
            && given::switch(&given.text) == Some(false)
    })
}

/// Builds a problem about an option. If the option came from a file, the problem names its key.
fn option_problem(given: &OptionValue, message: &str) -> Problem {
    let key = given
        .option
        .file_keys()
        .next()
        .filter(|_| matches!(given.origin, Origin::File { .. }));
    Problem::new(
        given.origin.clone(),
        &key.unwrap_or_default(),
        message.to_owned(),
    )
}

fn describe_option(given: &OptionValue) -> String {
    option_problem(given, "")
        .to_string()
        .trim_end_matches(": ")
        .to_owned()
}

/// The URL of Web3Signer's database in the form that `--web3signer-db` takes, if one is configured.
/// Only a plain user, host, port and database name are copied, because a JDBC URL can hold the
/// password in several places.
pub(super) fn import_url(given: &[OptionValue]) -> Option<String> {
    let url = given
        .iter()
        .find(|given| given.option.meaning == Meaning::Database)?;

    let user = given.iter().find(|given| {
        given
            .option
            .names()
            .any(|name| name == "slashing-protection-db-username")
    });
    let user = user
        .map(|user| user.text.as_str())
        .filter(|user| is_plain_name(user))
        .unwrap_or("USER");

    let location = database_location(&url.text);
    let location = location.as_deref().unwrap_or("HOST:PORT/DATABASE");
    Some(format!("postgres://{user}@{location}"))
}

/// The password for [`import_url`]. It is withheld if the JDBC URL has parameters, which may demand TLS
/// or name another schema.
pub(super) fn database_password(given: &[OptionValue]) -> PasswordSource {
    let has_parameters =
        |value: &OptionValue| value.option.meaning == Meaning::Database && value.text.contains('?');
    let is_password = |value: &&OptionValue| {
        value
            .option
            .names()
            .any(|name| name == "slashing-protection-db-password")
    };
    match given.iter().find(is_password) {
        Some(password) if !given.iter().any(has_parameters) => {
            PasswordSource::Given(Password(password.text.clone()))
        }
        Some(_) | None => PasswordSource::None,
    }
}

/// `HOST:PORT/DATABASE` of a JDBC URL, if the host and the database have plain names.
fn database_location(jdbc_url: &str) -> Option<String> {
    let rest = jdbc_url
        .trim()
        .strip_prefix("jdbc:postgresql://")?
        .split(['?', ';'])
        .next()?;
    let (authority, database) = rest.rsplit('@').next()?.split_once('/')?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, "5432"));
    let port: u16 = port.parse().ok()?;
    (is_plain_name(host) && is_plain_name(database)).then(|| format!("{host}:{port}/{database}"))
}

fn is_plain_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn secret_text(given: &OptionValue) -> SecretText {
    SecretText::from(given.text.as_str().to_owned())
}
