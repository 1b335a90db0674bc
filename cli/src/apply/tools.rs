//! How `consigner apply` and `consigner restore` reach the machines.

use crate::exit::CommandResult;
use clap::Args;
use consigner_client::job::usage;
use consigner_directory::{Directory, batch};
use consigner_hosts::Tools;
use consigner_hosts::remote::Login;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Log in as this user [default: as `ssh HOST` does]
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// File with the user's password, if `sudo` asks for it
    #[arg(long, value_name = "FILE")]
    sudo_password_file: Option<PathBuf>,
}

impl LoginArgs {
    pub fn tools(
        &self,
        directory: &Directory<'_>,
        repair_flags: Vec<OsString>,
        wait: Duration,
    ) -> CommandResult<Tools> {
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

        Ok(Tools {
            login: Login {
                user: self.user.clone(),
                sudo_password: password.map(first_line),
                is_attended: std::io::stderr().is_terminal(),
            },
            client: directory.admin_client()?,
            // Now, because the package may replace this very file.
            program: std::env::current_exe()?,
            repair_flags,
            wait,
        })
    }
}
