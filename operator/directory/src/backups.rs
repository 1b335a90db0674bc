//! Prepares the directory for daily backups. The timer that `apply` installs runs unattended, so it gets a
//! passphrase file, and an administrator of its own that may only take backups.

use crate::batch::Batch;
use crate::certificates::random_hex;
use crate::goal::BACKUP_PASSPHRASE;
use crate::plan::Plan;
use crate::shared;
use consigner_base::durable::SECRET;
use consigner_client::job::{JobResult, usage};

/// The name of the timer's administrator. It is not `backup`, because operators give that name to their own.
const NAME: &str = "daily-backup";

/// The role that may only take backups, as the initial policy defines it.
const ROLE: &str = "backup";

/// Why this directory cannot have daily backups; `None` if it can.
pub fn obstacle(plan: &Plan) -> Option<&'static str> {
    if plan.is_trial() {
        Some(
            "`consigner apply` does not manage nodes that run in their folders. Use `consigner \
             cluster backup`",
        )
    } else if !shared::admits_by_policy(plan) {
        Some(
            "without a policy, the timer's certificate could do everything. First move to one \
             (docs/reference/access.md#move-to-a-policy)",
        )
    } else {
        None
    }
}

/// Adds the timer's administrator to the plan, and returns its name. The caller enrolls it.
pub fn turn_on(plan: &mut Plan, batch: &mut Batch) -> JobResult<String> {
    if let Some(obstacle) = obstacle(plan) {
        return Err(usage(format!("--daily-backups: {obstacle}")));
    }

    let mut name = NAME.to_owned();
    let mut number = 1;
    while plan.names().any(|taken| taken.eq_ignore_ascii_case(&name)) {
        number += 1;
        name = format!("{NAME}-{number}");
    }
    plan.further_admins.push(name.clone());
    plan.limited_roles.insert(name.clone(), ROLE.to_owned());
    plan.backup_admin = Some(name.clone());

    // Keep an existing passphrase, because earlier backups need it.
    if !batch.path(BACKUP_PASSPHRASE).exists() {
        batch.create(BACKUP_PASSPHRASE, random_hex::<32>()?, SECRET);
    }
    Ok(name)
}
