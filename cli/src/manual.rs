//! `consigner completions` and `consigner man`: the text of `--help`, for shells and for `man`.

use crate::exit::{CommandResult, Exit};
use crate::output;
use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use consigner_base::error::Context as _;
use std::io;
use std::path::{Path, PathBuf};

/// `consigner completions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  consigner completions bash > ~/.local/share/bash-completion/completions/consigner
  consigner completions zsh > ~/.zfunc/_consigner
  consigner completions fish > ~/.config/fish/completions/consigner.fish")]
pub struct CompletionsArgs {
    /// The shell: bash, zsh, fish, elvish or powershell
    #[arg(value_name = "SHELL", ignore_case = true, hide_possible_values = true)]
    shell: Shell,
}

/// `consigner man`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  consigner man --to ~/.local/share/man/man1")]
pub struct ManArgs {
    /// Directory for the pages; it is created if it is missing
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
}

pub(crate) fn completions(args: &CompletionsArgs, mut program: Command) -> Exit {
    // Generate into memory, because the generator panics if standard output is a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, "consigner", &mut script);
    output::line(String::from_utf8_lossy(&script).trim_end());
    Exit::Done
}

pub(crate) fn man(args: &ManArgs, program: Command) -> CommandResult {
    let mut program = program.disable_help_subcommand(true);
    program.build();

    let written = std::fs::create_dir_all(&args.to).and_then(|()| write_pages(&program, &args.to));
    let pages = written.with_context(|| {
        format!(
            "--to {}: the pages cannot be written there",
            args.to.display()
        )
    })?;

    output::line(&format!("{pages} pages are in {}", args.to.display()));
    Ok(Exit::Done)
}

/// Writes the page of a command and those of its subcommands, and counts them.
fn write_pages(command: &Command, dir: &Path) -> io::Result<usize> {
    // Leave out the examples, whose lines the generator would join; they are appended below.
    let man = Man::new(command.clone().after_help(None).after_long_help(None))
        .source(concat!("consigner ", env!("CARGO_PKG_VERSION")))
        // Pass a quoted empty date. A truly empty one is omitted from the title line, and the
        // source would shift into its place.
        .date("\"\"")
        .manual("Consigner Manual");

    let mut page = Vec::new();
    man.render(&mut page)?;

    // Turn off hyphenation, which would break flags and paths, and justification, which needs
    // hyphenation.
    let mut page = String::from_utf8_lossy(&page)
        .replacen(".SH NAME", ".nh\n.ad l\n.SH NAME", 1)
        .into_bytes();
    if let Some(text) = command
        .get_after_long_help()
        .or_else(|| command.get_after_help())
    {
        examples_section(&text.to_string()).to_writer(&mut page)?;
    }

    std::fs::write(dir.join(man.get_filename()), page)?;

    let mut page_count = 1;
    for subcommand in command.get_subcommands() {
        if !subcommand.is_hide_set() {
            page_count += write_pages(subcommand, dir)?;
        }
    }
    Ok(page_count)
}

/// Indented lines are commands and keep their form; the others are prose.
fn examples_section(text: &str) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", ["EXAMPLES"]);

    for line in text
        .lines()
        .filter(|line| !matches!(*line, "Example:" | "Examples:"))
    {
        if line.is_empty() {
            roff.control("PP", []);
        } else if line.starts_with(' ') {
            roff.control("nf", []).text([roman(line)]).control("fi", []);
        } else {
            roff.text([roman(line)]);
        }
    }

    roff
}
