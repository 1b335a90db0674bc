//! `consigner keys import` and `keys repair`.

mod flags;

#[cfg(feature = "postgres")]
pub(super) use flags::SourceArgs;
pub(crate) use flags::SupplyArgs;
pub(super) use flags::{ImportArgs, RepairArgs};

use super::harden_or_warn;
use crate::access::AccessArgs;
use crate::console::{Results, Terminal};
use crate::enclave::describe_encryption;
use crate::exit::{CommandResult, Exit};
use crate::history::read_key_list;
use crate::output;
use crate::progress::Busy;
use consigner_client::job::{failed, usage};
use consigner_operator_keys::import::{ImportReport, ImportRequest, Scope, import};
use consigner_rules::PublicKey;
use flags::CommonArgs;
use std::collections::BTreeSet;
use std::path::Path;

pub(super) async fn main(ImportArgs { additions, common }: ImportArgs) -> CommandResult {
    let scope = named_keys(additions.pubkey_file.as_deref())?.map_or(Scope::All, Scope::Named);
    common.supply.source.check_names_source()?;
    let request = ImportRequest {
        histories: additions.slashing_protection,
        accept: additions.accept,
        tag: additions.set_tag,
        ..common.supply.request(scope, &common.access)?
    };
    run(&common, &request).await
}

pub(super) async fn repair(args: RepairArgs) -> CommandResult {
    let scope = if args.split {
        Scope::Split(named_keys(args.pubkey_file.as_deref())?)
    } else {
        Scope::Repair
    };
    let common = &args.common;
    common.supply.source.check_names_source()?;
    run(common, &common.supply.request(scope, &common.access)?).await
}

fn named_keys(file: Option<&Path>) -> CommandResult<Option<BTreeSet<PublicKey>>> {
    let keys = file.map(read_key_list).transpose().map_err(usage)?;
    Ok(keys.map(|keys| keys.into_iter().collect()))
}

impl SupplyArgs {
    pub(crate) fn request(
        &self,
        scope: Scope,
        access: &AccessArgs,
    ) -> CommandResult<ImportRequest> {
        let trust = self.enclave.trust(access)?;
        Ok(ImportRequest {
            supply: self.source.supply(trust, &self.beacon, self.justified)?,
            scope,
            fresh_shares: self.fresh_shares,
            interrupted: BTreeSet::new(),
            histories: None,
            accept: Vec::new(),
            tag: None,
        })
    }

    pub(crate) const fn are_old_holders_stopped(&self) -> bool {
        self.old_holders.old_holders_stopped
    }

    /// What to say if the sources have no key.
    pub(crate) fn no_key_found(&self) -> String {
        format!(
            "no key found in {}",
            self.source.searched_locations().join(", ")
        )
    }
}

async fn run(args: &CommonArgs, request: &ImportRequest) -> CommandResult {
    harden_or_warn();
    let client = args
        .supply
        .old_holders
        .apply_to(args.access.admin_client()?);
    let terminal = Terminal::new(args.yes, Results::unless_json(args.access.json));
    let report = Busy::at("importing")
        .wait(import(&client, request, &terminal))
        .await?;
    print_report(&report, &terminal);
    args.access.print_if_json(&report);

    if report.is_empty() {
        return Err(failed(args.supply.no_key_found()));
    }
    Ok(if report.is_complete() {
        Exit::Done
    } else if report.has_added_nothing() {
        Exit::Failed
    } else {
        Exit::Partly
    })
}

/// Prints what follows the lines of the keys.
pub(crate) fn print_report(report: &ImportReport, terminal: &Terminal) {
    for warning in &report.warnings {
        output::stderr_line(&format!("warning: {warning}"));
    }
    if terminal.results == Results::Hidden {
        return;
    }

    if let Some(encryption) = report.encryption {
        terminal.result(describe_encryption(encryption));
    }
    let skipped = report.skipped.map(|count| format!(", {count} skipped"));
    terminal.result(&format!(
        "{} imported, {} duplicate, {} error{}",
        report.imported,
        report.duplicate,
        report.error,
        skipped.unwrap_or_default()
    ));
    if let Some(reason) = &report.stopped {
        output::stderr_line(&format!(
            "aborted: {reason}; repeat the command to continue"
        ));
    }
}
