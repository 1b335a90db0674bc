//! `consigner history explain|export|import|watermark`: what validators have signed, on a live
//! cluster.

mod chosen;
mod complete;
mod explain;
mod export;
mod exporter;
mod import;
mod import_report;
mod sink;
mod watermark;
mod watermark_report;
#[cfg(feature = "postgres")]
mod web3signer;

pub(crate) use chosen::{KeysArgs, read_key_list};
pub(crate) use exporter::{Exporter, Totals, WEB3SIGNER_NOTE};
pub(crate) use watermark_report::{floor_note, report_floors};
#[cfg(feature = "postgres")]
pub(crate) use web3signer::DbArgs;

use crate::exit::CommandResult;
use clap::{Args, Subcommand};

/// `consigner history`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct HistoryArgs {
    #[command(subcommand)]
    command: HistoryCommand,
}

const EXAMPLES: &str = "Examples:
  consigner history explain --dir cluster --pubkey 0x93247f.. --slot 13100007
  consigner history export --dir cluster --to history.json
  consigner history import --dir cluster --from history.json
  consigner history watermark show --dir cluster";

#[derive(Debug, Subcommand)]
enum HistoryCommand {
    /// Explain whether a validator's duty was signed, was refused, failed or was never requested,
    /// and why
    Explain(explain::ExplainArgs),
    /// Write an interchange file (EIP-3076): the minimal one, or everything that was recorded
    Export(export::ExportArgs),
    /// Merge the history from an interchange file or from Web3Signer's database; watermarks are
    /// never lowered
    Import(Box<import::ImportArgs>),
    /// Show, raise and limit what validators may sign
    Watermark(watermark::WatermarkArgs),
}

/// Runs the command.
pub async fn main(args: HistoryArgs) -> CommandResult {
    match args.command {
        HistoryCommand::Explain(args) => explain::main(&args).await,
        HistoryCommand::Export(args) => export::main(&args).await,
        HistoryCommand::Import(args) => import::main(*args).await,
        HistoryCommand::Watermark(args) => watermark::main(args).await,
    }
}
