//! How `consigner apply` and `consigner restore` reach the machines.

use crate::exit::CommandResult;
use crate::progress;
use clap::Args;
use consigner_client::job::usage;
use consigner_directory::batch;
use consigner_hosts::remote::{AskForPassword, Login};
use std::io::IsTerminal as _;
use std::path::PathBuf;
use zeroize::Zeroizing;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Log in as this user [default: as `ssh HOST` does]
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// File with the user's password, if `sudo` needs it [default: ask at a terminal]
    #[arg(long, value_name = "FILE")]
    sudo_password_file: Option<PathBuf>,
}

impl LoginArgs {
    pub fn login(&self) -> CommandResult<Login> {
        let password = self
            .sudo_password_file
            .as_deref()
            .map(batch::read)
            .transpose()
            .map_err(usage)?;
        let first_line = |text: Zeroizing<String>| {
            Zeroizing::new(
                text.split(['\r', '\n'])
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
            )
        };

        let ask = std::io::stderr()
            .is_terminal()
            .then_some(ask_for_password as AskForPassword);
        Ok(Login::new(self.user.clone(), password.map(first_line), ask))
    }
}

fn ask_for_password() -> Option<Zeroizing<String>> {
    let typed = progress::interrupt(|| {
        rpassword::prompt_password("consigner: your password for sudo on the hosts: ")
    });
    typed.ok().map(Zeroizing::new)
}
