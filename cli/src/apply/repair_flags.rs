//! The flags that `consigner apply` and `restore` pass on to `consigner keys repair`.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::keys::RepairArgs;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use consigner_client::job::usage;
use std::ffi::OsString;
use std::path::PathBuf;

/// The flags that name the keystores. `--help` leaves the others to that of the repair.
const PATHS: [&str; 3] = ["from", "password_file", "passwords"];

#[derive(Debug, Default)]
pub(crate) struct RepairFlags {
    pub words: Vec<OsString>,
    pub wants_fresh_shares: bool,
    paths: Vec<PathBuf>,
}

impl RepairFlags {
    /// A mistake must show before the members change.
    pub fn check(&self) -> CommandResult<()> {
        for path in &self.paths {
            std::fs::File::open(path)
                .map_err(|error| usage(format!("{} cannot be read: {error}", path.display())))?;
        }
        let command = repair_command().no_binary_name(true);
        let matches = command.try_get_matches_from(&self.words).map_err(usage)?;
        RepairArgs::from_arg_matches(&matches)
            .map_err(usage)?
            .request()
            .map(drop)
    }
}

fn repair_command() -> Command {
    RepairArgs::augment_args(Command::new("consigner keys repair"))
}

/// All flags of the repair, but for those of a split, and those that `apply` gives it itself.
fn flags() -> Vec<Arg> {
    let access = AccessArgs::augment_args(Command::new(""));
    let is_own = |flag: &Arg| {
        ["yes", "split", "pubkey_file"].contains(&flag.get_id().as_str())
            || access
                .get_arguments()
                .any(|it| it.get_id() == flag.get_id())
    };
    repair_command()
        .get_arguments()
        .filter(|it| !is_own(it))
        .cloned()
        .collect()
}

impl Args for RepairFlags {
    fn augment_args(command: Command) -> Command {
        command.args(flags().into_iter().map(|flag| {
            let is_shown = PATHS.contains(&flag.get_id().as_str());
            flag.hide(!is_shown).help_heading(
                "Threshold keys (any other flag of `consigner keys repair` works too)",
            )
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RepairFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Self {
            wants_fresh_shares: matches.get_flag("fresh_shares"),
            paths: PATHS
                .iter()
                .filter_map(|id| matches.get_one(id).cloned())
                .collect(),
            words: Vec::new(),
        };
        for flag in flags() {
            let id = flag.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            for value in matches.get_raw(id).into_iter().flatten() {
                let mut word = OsString::from(format!("--{}", flag.get_long().unwrap_or(id)));
                if flag.get_action().takes_values() {
                    word.extend(["=".as_ref(), value]);
                }
                given.words.push(word);
            }
        }
        Ok(given)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
