//! The flags of `consigner keys repair` that `consigner apply` and `restore` take too.

use crate::access::AccessArgs;
use crate::exit::CommandResult;
use crate::keys::SupplyArgs;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use consigner_client::job::usage;
use consigner_hosts::RepairJob;
use consigner_operator_keys::import::Scope;
use std::path::{Path, PathBuf};

/// The flags that name the keystores.
const PATHS: [&str; 3] = ["from", "password_file", "passwords"];

#[derive(Debug)]
pub(crate) struct RepairFlags {
    pub supply: SupplyArgs,
    /// The long names of those that are on the command line.
    pub given: Vec<String>,
    paths: Vec<PathBuf>,
}

impl RepairFlags {
    /// Checks what it can, because a mistake must show before the members change.
    pub fn job(&self, dir: &Path, has_stopped_old_holders: bool) -> CommandResult<RepairJob> {
        for path in &self.paths {
            std::fs::File::open(path)
                .map_err(|error| usage(format!("{} cannot be read: {error}", path.display())))?;
        }
        let access = AccessArgs::of_directory(dir);
        Ok(RepairJob::new(
            self.supply.request(Scope::Repair, &access)?,
            has_stopped_old_holders || self.supply.are_old_holders_stopped(),
        ))
    }
}

fn flags() -> Vec<Arg> {
    SupplyArgs::augment_args(Command::new(""))
        .get_arguments()
        .cloned()
        .collect()
}

impl Args for RepairFlags {
    fn augment_args(command: Command) -> Command {
        command.args(flags().into_iter().map(|flag| {
            // `--help` leaves the other flags to that of the repair.
            let is_shown =
                PATHS.contains(&flag.get_id().as_str()) || flag.get_id() == "fresh_shares";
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
        let is_given = |flag: &&Arg| {
            matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        Ok(Self {
            supply: SupplyArgs::from_arg_matches(matches)?,
            given: flags()
                .iter()
                .filter(is_given)
                .filter_map(Arg::get_long)
                .map(str::to_owned)
                .collect(),
            paths: PATHS
                .iter()
                .filter_map(|id| matches.get_one(id).cloned())
                .collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
