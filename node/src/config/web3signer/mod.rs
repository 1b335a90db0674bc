//! Translates Web3Signer's command line, variables and YAML file into our settings, either to start
//! a node or to write a new configuration file.

mod given;
mod launcher;
mod options;
mod shell;
#[cfg(test)]
mod tests;
mod translate;

pub use given::{CommandLine, begins_command_line};
pub use options::help;

use super::error::{Origin, Problem};
use super::keys::{KEYS, TABLE};
use super::settings::{FlagValue, Settings};
use super::tree::Tree;
use consigner_postgres::database::PasswordSource;
use given::{OptionValue, is_web3signers};
use launcher::Launch;
use options::Meaning;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use translate::Purpose;

/// Web3Signer's file, and what it holds.
type File = (PathBuf, Result<Tree, Problem>);

/// Collects the settings of `consigner run`. `config` is our file. It came from `--config` if
/// `config_from_flag` is set, and otherwise from the environment.
///
/// Web3Signer's variables are used only if the command line has `eth2` or names a Web3Signer file.
/// Otherwise they are assumed to be left over from an earlier deployment.
#[must_use]
pub fn gather(
    config: Option<&Path>,
    config_from_flag: bool,
    environment: &[(String, String)],
    flags: &[FlagValue],
    line: &CommandLine,
) -> Settings {
    let mut settings = Settings::default();
    let (variables, remarks) = given::variables(environment);

    let named_file = line
        .config_file()
        .or_else(|| given::config_file(&variables).filter(|_| line.is_eth2));
    let mut web3signer_file = named_file.map(read);
    // `--config-file` may also name our own file. Decide by the content.
    let expects_theirs = line.is_eth2 || config_from_flag;
    let is_ours = |(_, tree): &mut File| match tree {
        _ if line.config_file().is_none() => false,
        Ok(tree) if expects_theirs => given::has_our_keys(tree),
        Ok(tree) => !is_web3signers(tree),
        Err(_) => !expects_theirs,
    };

    let our_file = web3signer_file
        .take_if(is_ours)
        .or_else(|| config.map(Path::to_owned).map(read));
    if let Some((file, tree)) = our_file {
        if let Some(other) = config.filter(|_| config_from_flag)
            && other.canonicalize().ok() != file.canonicalize().ok()
        {
            let message = format!(
                "--config names {}, so --config-file can only name Web3Signer's file, which {} is \
                 not: leave out one of the two options",
                other.display(),
                file.display()
            );
            let problem = Problem::new(Origin::COMMAND_LINE, "", message);
            settings.problems.push(problem);
        }
        settings.add_read_file(&file, tree);
    }

    settings.take_environment(environment.iter().cloned());
    settings.take_flags(flags);
    settings.problems.extend(line.problems.iter().cloned());

    if !line.is_eth2 && web3signer_file.is_none() {
        for variable in &variables {
            settings.remarks.push(format!(
                "{} is not read: it applies only if the command line contains `eth2`",
                variable.origin
            ));
        }
        translate::apply(&mut settings, &line.given, Purpose::Flags);
        return settings;
    }

    settings.remarks.extend(remarks);
    let given = merge_by_precedence(line, variables, web3signer_file, &mut settings.problems);
    translate::apply(&mut settings, &given, Purpose::Start);

    // Default to not pausing: Web3Signer resumes signing by itself after any outage, and its
    // operators rely on that.
    let pause = &TABLE.cluster.pause_after_outage;
    if !settings.is_set(pause.path) {
        settings.set(pause, "false", Origin::Default);
    }

    if settings.unread.is_none()
        && KEYS
            .iter()
            .any(|key| key.required && !settings.is_set(key.path))
    {
        let message = "a node needs more than Web3Signer's options: an id, certificates and a master key, \
             from --config FILE or CONSIGNER_* variables. `consigner config from-web3signer --to \
             DIR -- OPTIONS` generates all of these";
        settings
            .problems
            .push(Problem::new(Origin::COMMAND_LINE, "", message.to_owned()));
    }

    settings
}

/// Refuses Web3Signer's file where ours is expected, in one message instead of one for each key.
pub(super) fn reject_web3signer_file(
    file: &Path,
    parsed: Result<Tree, Problem>,
) -> Result<Tree, Problem> {
    if !parsed.as_ref().is_ok_and(is_web3signers) {
        return parsed;
    }

    let message = "is Web3Signer's file: pass it with --config-file in addition to Consigner's own file, \
         or convert it with `consigner config from-web3signer --config-file FILE --to DIR`";
    Err(Problem::new(
        Origin::File {
            file: file.to_owned(),
            line: 0,
        },
        "",
        message.to_owned(),
    ))
}

/// Web3Signer's set-up in our keys.
#[derive(Debug)]
pub struct Converted {
    /// The keys. Options that became no key are in `remarks`, `warnings` and `problems`.
    pub settings: Settings,
    /// Its slashing database, as `--web3signer-db` takes it.
    pub database: Option<String>,
}

/// Translates a command line, which may start with the program, or the one that `launcher` runs.
/// `config_file` overrides the file that it names. Fails if there is no command line of a signer
/// for validators.
pub fn convert(
    words: &[String],
    launcher: Option<&Path>,
    config_file: Option<&Path>,
    environment: &[(String, String)],
) -> Result<Converted, Problem> {
    let usage_problem = |message: &str| Problem::new(Origin::COMMAND_LINE, "", message.to_owned());
    let launch = match launcher {
        Some(file) => Launch::read(file, environment)?,
        None => Launch::of_words(words, environment),
    };

    let words: Vec<OsString> = launch.words.iter().map(OsString::from).collect();
    let (line, _) = CommandLine::split(&words, |_| None);
    if let Some(reason) = &line.other_command {
        return Err(usage_problem(reason));
    }

    let (variables, remarks) = given::variables(&[&launch.variables, environment].concat());
    let named_file = line
        .config_file()
        .or_else(|| given::config_file(&variables));
    let file = config_file
        .map(Path::to_owned)
        .map(read)
        .or_else(|| named_file.map(|file| launch.config_file(file)));

    if words.is_empty() && variables.is_empty() && file.is_none() {
        return Err(usage_problem(
            "no Web3Signer options given: pass its command line after `--`, or use --config-file \
             FILE or --from FILE",
        ));
    }

    let mut settings = Settings::default();
    settings.remarks = [remarks, launch.remarks].concat();
    settings.problems.clone_from(&line.problems);
    let is_yaml = file.as_ref().is_some_and(|(_, tree)| tree.is_ok());
    let mut given = merge_by_precedence(&line, variables, file, &mut settings.problems);

    if config_file.is_some() && is_yaml && given.is_empty() && !settings.problems.is_empty() {
        settings
            .problems
            .push(usage_problem("--config-file is for Web3Signer's own YAML; a compose file or manifest goes after --from"));
    }

    let (defaults, _remarks) = given::variables(&launch.defaults);
    add_missing_options(&mut given, defaults);
    translate::apply(&mut settings, &given, Purpose::Conversion);
    let database = translate::import_url(&given).filter(|_| settings.has_slashing_database);

    Ok(Converted { settings, database })
}

/// Launchers rely on Web3Signer's image to listen on all addresses.
const IMAGE_DEFAULTS: [(&str, &str); 3] = [
    ("WEB3SIGNER_HTTP_LISTEN_HOST", "0.0.0.0"),
    ("WEB3SIGNER_METRICS_HOST", "0.0.0.0"),
    ("WEB3SIGNER_ETH2_NETWORK", "mainnet"),
];

/// Translates Web3Signer's command line, variables and file for a node that stands in for it.
///
/// A launcher's options cannot be removed, so those that would turn slashing protection off or move
/// the history are dropped instead of refused. Also returns the database's password.
#[must_use]
pub fn stand_in_options(
    environment: &[(String, String)],
    line: &CommandLine,
) -> (Converted, PasswordSource) {
    let (variables, remarks) = given::variables(environment);
    let mut settings = Settings::default();
    settings.remarks = remarks;
    settings.problems.clone_from(&line.problems);

    let file = line
        .config_file()
        .or_else(|| given::config_file(&variables));
    let mut given = merge_by_precedence(line, variables, file.map(read), &mut settings.problems);
    let defaults = IMAGE_DEFAULTS.map(|(name, text)| (name.to_owned(), text.to_owned()));
    add_missing_options(&mut given, given::variables(&defaults).0);

    given.retain(|value| {
        let meaning = value.option.meaning;
        let is_turned_off = given::switch(&value.text) == Some(false);
        let reason = if matches!(meaning, Meaning::Off(_)) && is_turned_off {
            "slashing protection stays on"
        } else if meaning == Meaning::DataPath {
            "the node keeps its data on its own volume"
        } else {
            return true;
        };

        let remark = format!("{}: not followed: {reason}", value.origin);
        settings.remarks.push(remark);
        false
    });

    translate::apply(&mut settings, &given, Purpose::Start);
    let database = translate::import_url(&given);
    (
        Converted { settings, database },
        translate::database_password(&given),
    )
}

fn read(file: PathBuf) -> File {
    let tree = Tree::read(&file);
    (file, tree)
}

/// Each option once, with Web3Signer's precedence: flag, then variable, then file.
fn merge_by_precedence(
    line: &CommandLine,
    variables: Vec<OptionValue>,
    file: Option<File>,
    problems: &mut Vec<Problem>,
) -> Vec<OptionValue> {
    let mut given = line.given.clone();
    add_missing_options(&mut given, variables);
    match file {
        Some((file, Ok(tree))) if given::has_our_keys(&tree) => {
            let message = "contains Consigner settings, but Web3Signer's configuration file is expected \
                 here; pass Consigner's own file with --config";
            problems.push(Problem::new(
                Origin::File { file, line: 0 },
                "",
                message.to_owned(),
            ));
        }
        Some((file, Ok(tree))) => {
            add_missing_options(&mut given, given::file(&file, &tree, problems))
        }
        Some((_, Err(problem))) => problems.push(problem),
        None => {}
    }
    given
}

fn add_missing_options(given: &mut Vec<OptionValue>, lower_precedence: Vec<OptionValue>) {
    for value in lower_precedence {
        if !given.iter().any(|known| known.option == value.option) {
            given.push(value);
        }
    }
}
