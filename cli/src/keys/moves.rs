//! `consigner keys take-over` and `hand-back`.

use super::harden_or_warn;
use super::import::SourceArgs;
use super::named::NamedKeys;
use super::old_holders::OldHoldersArgs;
use crate::access::AccessArgs;
use crate::beacon::{BeaconArgs, JustifiedArgs};
use crate::console::{Results, Terminal};
use crate::enclave::{EnclaveArgs, describe_encryption};
use crate::exit::{CommandResult, Exit};
use crate::from_web3signer::RETIRE_WEB3SIGNER;
use crate::history::DbArgs;
use crate::output;
use clap::Args;
use consigner_client::job::usage;
use consigner_operator_keys::moves::{
    self, ERROR, LEFT, MOVED, MOVES, MoveReport, MoveRequest, UNCHANGED,
};
use consigner_rules::PublicKey;

/// The flags that `take-over` and `hand-back` share.
#[derive(Debug, Args)]
struct SidesArgs {
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    db: DbArgs,
    /// Only show what would happen
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    old_holders: OldHoldersArgs,
}

const TAKE_OVER_EXAMPLES: &str = "Examples:
  consigner keys take-over --dir cluster --web3signer-config ./key-configs --dry-run \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password
  consigner keys take-over --endpoint https://node1:9000,https://node2:9000 --ca ca.pem --cert admin.pem \\
      --key admin-key.pem --from ./keystores --password-file ./password --yes \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password

Web3Signer keeps running. Each validator is first disabled in Web3Signer's database, which stops
every instance that uses that database. Only then, about a second later, does the cluster start
signing with the key, and only above the slots and epochs that Web3Signer signed. The first key
is moved on its own; if that fails, the others are not moved. A Web3Signer without slashing
protection, or with another database, would keep signing: make sure that there is none.

The command may be stopped and repeated at any time; a key that was between the signers then
signs from the next epoch on. `consigner keys hand-back` reverses the command.
Exit codes: 0 every key signs in the cluster, 1 none does, 2 usage, 3 some do not (each is
reported with the reason).";

/// `consigner keys take-over`.
#[derive(Debug, Args)]
#[command(after_help = TAKE_OVER_EXAMPLES, mut_arg("web3signer_db", |database| database.required(true)))]
pub(super) struct TakeOverArgs {
    #[command(flatten)]
    sides: SidesArgs,
    /// Move these keys (comma-separated) even if the cluster deleted them and does not know what
    /// they have signed since
    #[arg(long, value_name = "PUBKEY", value_delimiter = ',')]
    accept: Vec<PublicKey>,
    #[command(flatten)]
    beacon: BeaconArgs,
    #[command(flatten)]
    justified: JustifiedArgs,
    #[command(flatten)]
    enclave: EnclaveArgs,
    #[command(flatten)]
    source: SourceArgs,
}

const HAND_BACK_EXAMPLES: &str = "Examples:
  consigner keys hand-back --dir cluster --pubkey 0x93247f.. \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password
  consigner keys hand-back --dir cluster --pubkey-file leaving.txt --dry-run \\
      --web3signer-db postgres://web3signer@db.example:5432/web3signer --db-ca ca.pem --db-password-file password

First, all nodes stop signing with the keys. Then their signing history is written to
Web3Signer's database, and only after that are they enabled there. Signing pauses for about a
second.

If Web3Signer lacks a keystore, import it there only after this command has reported the key as
`moved` or `unchanged`. An earlier import lets both signers sign.

The command may be stopped and repeated at any time.
Exit codes: 0 every key signs in Web3Signer, 1 none does, 2 usage, 3 some do not (each is
reported with the reason).";

/// `consigner keys hand-back`.
#[derive(Debug, Args)]
#[command(after_help = HAND_BACK_EXAMPLES, mut_arg("web3signer_db", |database| database.required(true)))]
pub(super) struct HandBackArgs {
    #[command(flatten)]
    sides: SidesArgs,
    #[command(flatten)]
    keys: NamedKeys,
}

impl SidesArgs {
    fn request(&self) -> CommandResult<MoveRequest> {
        Ok(MoveRequest {
            database: self.db.database()?,
            client: self.old_holders.apply_to(self.access.admin_client()?),
            dry_run: self.dry_run,
        })
    }

    fn terminal(&self) -> Terminal {
        Terminal::new(self.yes, Results::unless_json(self.access.json))
    }
}

pub(super) async fn take_over(args: TakeOverArgs) -> CommandResult {
    harden_or_warn();
    let sides = &args.sides;
    let trust = args.enclave.trust(&sides.access)?;
    args.source.check_names_source()?;
    let supply = args.source.supply(trust, &args.beacon, args.justified)?;
    let report =
        moves::take_over(sides.request()?, &supply, &args.accept, &sides.terminal()).await?;

    if report.data.is_empty() {
        output::stderr_line(&format!(
            "no key found in {}",
            args.source.searched_locations().join(", ")
        ));
    }
    print_totals(&report, &sides.access);
    if report.count(MOVED) + report.count(UNCHANGED) > 0 && !report.dry_run {
        output::stderr_line(&format!("Once all keys have moved, {RETIRE_WEB3SIGNER}."));
    }
    Ok(exit_code(&report))
}

pub(super) async fn hand_back(HandBackArgs { sides, keys }: HandBackArgs) -> CommandResult {
    let selected = keys.all().map_err(usage)?;
    let report = moves::hand_back(sides.request()?, selected, &sides.terminal()).await?;

    if report.count(MOVED) > 0 {
        output::stderr_line(
            "Web3Signer signs with these keys once every instance has loaded their keystores; to \
             load them, send POST /reload to each instance",
        );
    }
    print_totals(&report, &sides.access);
    Ok(exit_code(&report))
}

/// Prints the totals and the longest time without a signer, or everything as JSON.
fn print_totals(report: &MoveReport, access: &AccessArgs) {
    if access.print_if_json(report) {
        return;
    }
    if let Some(encryption) = report.encryption {
        output::line(describe_encryption(encryption));
    }

    let times = report
        .data
        .iter()
        .filter_map(|outcome| outcome.seconds_without_signer);
    let longest = times
        .reduce(f64::max)
        .map(|seconds| format!("; longest time without a signer: {seconds} s"));
    let counts: Vec<_> = [MOVES, MOVED, UNCHANGED, LEFT, ERROR]
        .into_iter()
        .filter(|status| report.count(status) > 0)
        .map(|status| format!("{} {status}", report.count(status)))
        .collect();
    output::line(&(counts.join(", ") + &longest.unwrap_or_default()));
}

fn exit_code(report: &MoveReport) -> Exit {
    match report.count(MOVES) + report.count(MOVED) + report.count(UNCHANGED) {
        0 => Exit::Failed,
        all if all == report.data.len() => Exit::Done,
        _ => Exit::Partly,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_operator_keys::MoveOutcome;

    #[test]
    fn exit_codes_tell_all_some_and_none() {
        let exit = |statuses: &[&'static str]| {
            let data = statuses
                .iter()
                .map(|status| MoveOutcome::new(PublicKey([1; 48]), status, None))
                .collect();
            exit_code(&MoveReport {
                data,
                ..MoveReport::default()
            })
        };
        assert_eq!(exit(&[MOVED, UNCHANGED]), Exit::Done);
        assert_eq!(exit(&[MOVED, LEFT]), Exit::Partly);
        assert_eq!(exit(&[ERROR, LEFT]), Exit::Failed);
        assert_eq!(exit(&[]), Exit::Failed);
    }
}
