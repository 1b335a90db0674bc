//! The flags of `consigner run`: one per key, made from the table. Web3Signer's are in [`super::web3signer`].

use super::keys::KEYS;
use super::settings::FlagValue;
use clap::{Arg, ArgMatches, Command};

/// Adds all flags to a command.
#[must_use]
pub fn augment(mut command: Command) -> Command {
    for key in KEYS.iter() {
        let help = match key.default {
            Some(default) if !default.is_empty() => format!("{} [{}; default {default}]", key.help, key.variable()),
            _ => format!("{} [{}]", key.help, key.variable()),
        };
        let arg = Arg::new(key.path).long(key.flag()).value_name("VALUE").help(help);
        command = command.arg(arg.help_heading("Configuration (overrides file and environment)"));
    }
    command
}

/// What was given on the command line.
#[must_use]
pub fn values(matches: &ArgMatches) -> Vec<FlagValue> {
    let given = KEYS.iter().filter_map(|key| {
        let text = matches.try_get_one::<String>(key.path).ok().flatten()?.clone();
        Some(FlagValue { key, text })
    });
    given.collect()
}
