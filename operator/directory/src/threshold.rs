//! What a directory needs for threshold keys: a fitting number of nodes, marked administrators, and
//! the list of the nodes that hold shares.

use crate::batch::Batch;
use crate::certificates::Issuers;
use crate::certs::Key;
use crate::plan::{Node, Plan};
use crate::principal::{Ca, Principal, api_name};
use crate::revoke;
use crate::warning::{Warn, Warning};
use consigner_base::durable::PUBLIC;
use consigner_base::error::Result;
use consigner_client::job::{JobResult, usage};
use consigner_rules::threshold::HOLDERS;
use consigner_wire::{HOLDER_LIST_FILE, HolderList, ListedHolder};

pub fn check_size(plan: &Plan) -> JobResult<()> {
    let count = plan.nodes.len();
    if !plan.has_threshold_keys || HOLDERS.contains(&count) {
        return Ok(());
    }

    let advice = if count < *HOLDERS.start() {
        "add hosts first; four is the usual choice"
    } else {
        "use fewer; `consigner init node --replaces` exchanges one for another"
    };
    Err(usage(format!(
        "threshold keys are split among 3 to 7 hosts, not {count}: {advice}"
    )))
}

pub fn warn_if_two_of_three(plan: &Plan, warn: Warn<'_>) {
    if plan.has_threshold_keys && plan.nodes.len() == 3 {
        warn(Warning::TwoOfThree);
    }
}

/// The list of holders beside each administrator's certificate, by its path in the directory.
pub fn holder_lists(plan: &Plan) -> Result<Vec<(String, String)>> {
    let listed = |node: &Node| ListedHolder {
        name: api_name(node),
        url: node.host.url(),
    };
    let holders = plan.nodes.iter().map(listed).collect();
    let text = serde_json::to_string_pretty(&HolderList { holders })? + "\n";

    let folders = plan.active_admins().map(|name| plan.admin_folder(name));
    Ok(folders
        .map(|folder| (format!("{folder}/{HOLDER_LIST_FILE}"), text.clone()))
        .collect())
}

/// Reissues the administrators' certificates with the mark for threshold keys. If the operator's own CA
/// signs, writes certificate requests instead.
pub fn mark_admins(plan: &Plan, batch: &mut Batch, warn: Warn<'_>) -> Result<()> {
    let admins = admins(plan);
    let issuers = plan
        .days
        .map(|days| Issuers::open(&admins, days, batch, warn))
        .transpose()?;
    revoke::save_replaced(&admins, batch);

    for admin in &admins {
        let key = Key::read(&batch.path(&admin.key_file))?;
        match &issuers {
            Some(issuers) => issuers.issue(admin, &key, batch)?,
            None => batch.replace(&admin.request_file(), key.request(&admin.subject)?, PUBLIC),
        }
    }
    Ok(())
}

pub fn admins(plan: &Plan) -> Vec<Principal> {
    let mut principals = Principal::all(plan);
    principals.retain(|principal| principal.issuer == Ca::Admins);
    principals
}
