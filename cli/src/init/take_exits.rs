//! `consigner config take-exits`: copies only the list of exits into a host's configuration.

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::Args;
use consigner_base::durable::{Replacement, SECRET};
use consigner_base::error::{Context as _, Result};
use consigner_base::{file, text};
use consigner_client::job::usage;
use consigner_directory::settings::exits::merge;
use consigner_node::config::FILE_BYTES_MAX;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "Example:
  sudo consigner config take-exits <node1/consigner.yaml

`consigner apply` does this by itself. The running node then reads the new list; all other settings stay as they are.
Exit codes: 0 the file has the list, 1 it cannot be written, 2 usage or a wrong configuration.")]
pub(crate) struct TakeExitsArgs {
    /// Configuration file to change
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/consigner/consigner.yaml"
    )]
    config: PathBuf,
}

pub(crate) fn main(TakeExitsArgs { config }: &TakeExitsArgs) -> CommandResult {
    let name = config.display();
    let new_text = read_and_merge(config).map_err(|error| {
        usage(format!(
            "{name} keeps its list of exits: {error}\n`consigner apply` replaces the whole file"
        ))
    })?;

    replace_keeping_access(config, &new_text)
        .with_context(|| format!("{name} cannot be written"))?;
    output::line(&format!("{name} has the new list of exits"));
    Ok(Exit::Done)
}

fn read_and_merge(config: &Path) -> Result<String> {
    let input = file::read_stream(io::stdin(), FILE_BYTES_MAX).context("standard input")?;
    let input = text::decode(&input).context("standard input")?;
    let installed = text::read(config, FILE_BYTES_MAX).context("it cannot be read")?;
    merge(&installed, &input)
}

/// The node reads the file as another user, and must never find half of it.
fn replace_keeping_access(file: &Path, text: &str) -> io::Result<()> {
    let file = file.canonicalize()?;
    let former = file.metadata()?;

    let replacement = Replacement::begin(&file, SECRET)?;
    fchown(replacement.file(), Some(former.uid()), Some(former.gid()))?;
    replacement.file().set_permissions(former.permissions())?;
    replacement.file().write_all(text.as_bytes())?;
    replacement.commit()
}
