//! Reads the mnemonic from a file, or generates one and shows it once.
//!
//! It is never taken from the command line, where every user of the machine could read it.

use super::flags::{GenerateArgs, read_secret};
use consigner_base::error::{Context as _, Error, Result};
use consigner_keys::generate::{Mnemonic, write_private};
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;
use zeroize::Zeroizing;

/// The terminal, even if stdout and stderr are redirected.
const TERMINAL: &str = "/dev/tty";

/// A mnemonic and, for a new one, where it was written or shown.
pub(super) struct ObtainedMnemonic {
    pub(super) words: Mnemonic,
    /// The file that it was written to.
    pub(super) file: Option<PathBuf>,
    /// Set if it was printed; it then also goes into the JSON report.
    pub(super) shown: Option<Zeroizing<String>>,
}

/// Reads the mnemonic, or generates one.
pub(super) fn read_or_generate(args: &GenerateArgs) -> Result<ObtainedMnemonic> {
    if let Some(file) = &args.mnemonic_file {
        let content = read_secret(file)?;
        let text = content.text().with_context(|| file.display().to_string())?;
        let words = Mnemonic::parse(text).with_context(|| file.display().to_string())?;
        return Ok(ObtainedMnemonic {
            words,
            file: None,
            shown: None,
        });
    }

    let words = Mnemonic::generate()?;
    let mut obtained = ObtainedMnemonic {
        words,
        file: None,
        shown: None,
    };
    let text = obtained.words.words();

    // Saved before the first keystore: keys cannot be recovered without their mnemonic.
    if let Some(file) = &args.mnemonic_out {
        let line = Zeroizing::new(format!("{}\n", text.as_str()));
        write_private(file, line.as_bytes())?;
        obtained.file = Some(file.clone());
    } else if args.show_mnemonic {
        print_mnemonic(&text, args.access.json).context("the new mnemonic cannot be printed")?;
        obtained.shown = Some(text);
    } else {
        show_on_terminal(&text).map_err(|error| {
            Error::new(format!(
                "there is no terminal to show the new mnemonic on ({error}); use --mnemonic-out \
                 or --show-mnemonic"
            ))
        })?;
    }

    Ok(obtained)
}

/// Prints to stdout, or to stderr if stdout carries the JSON report.
fn print_mnemonic(words: &str, is_json: bool) -> std::io::Result<()> {
    let text = Zeroizing::new(format!("mnemonic: {words}\n"));
    let mut stream: Box<dyn std::io::Write> = if is_json {
        Box::new(std::io::stderr())
    } else {
        Box::new(std::io::stdout())
    };

    stream.write_all(text.as_bytes())?;
    stream.flush()
}

fn show_on_terminal(words: &str) -> std::io::Result<()> {
    let mut terminal = OpenOptions::new().write(true).open(TERMINAL)?;
    let text = Zeroizing::new(format!(
        "\nThe mnemonic of the new keys, shown only now. Whoever has it has the keys and their stake.\n\
         Write it on paper and keep it offline:\n\n  {words}\n\n"
    ));
    terminal.write_all(text.as_bytes())?;
    terminal.flush()
}
