//! Reads a policy document, and gives a new cluster its first one.

use crate::{Notice, Notify};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error, one_line};
use consigner_base::file::{read as read_file, read_stream};
use consigner_base::text;
use consigner_client::cross_check::{self, Checked};
use consigner_client::job::{JobResult, failed, usage};
use consigner_client::{CallError, CheckedClient, ClusterClient, QUICK_TIMEOUT, admin, retry};
use consigner_keys::generate::Address;
use consigner_node::report::no_break_space_hint;
use consigner_rules::command::RULES_WITH_BACKUP_RIGHT;
use consigner_rules::policy::{AdminVerb, Grant, Operation, POLICY_TEXT_BYTES_MAX};
use consigner_rules::{Policy, RULES_VERSION};
use consigner_wire::{ApplyPolicy, CurrentPolicy, PolicyApplied, path};
use http::StatusCode;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long to retry, since a newly formed cluster must first elect a leader.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A valid document, read before the cluster is formed.
pub struct FirstPolicy {
    file: PathBuf,
    policy: Policy,
}

impl FirstPolicy {
    /// Reads and parses the file.
    pub fn read(file: PathBuf) -> JobResult<Self> {
        let (_, policy) = read(&file).map_err(usage)?;
        Ok(Self { file, policy })
    }

    /// Applies the policy, unless the cluster already has one. A cluster that holds keys
    /// (`is_in_use`) is left unchanged too, so that its clients keep their access.
    pub async fn apply(
        &self,
        client: &CheckedClient,
        is_in_use: bool,
        notify: Notify<'_>,
    ) -> JobResult<()> {
        let apply = async |node: &ClusterClient| {
            retry(APPLY_TIMEOUT, CallError::is_transient, || {
                self.try_to_apply(node, is_in_use, notify)
            })
            .await
        };
        let has_policy = async |node: &ClusterClient, (): &()| {
            Ok(is_in_use || version_without_policy(node).await?.is_none())
        };
        let applied = cross_check::call(client, apply, has_policy).await;

        applied.and_then(Checked::certain).map_err(|error| {
            failed(format!(
                "the cluster is formed, but its policy was not applied: {}. Run `consigner policy apply {}`",
                one_line(&error),
                self.file.display()
            ))
        })
    }

    async fn try_to_apply(
        &self,
        client: &ClusterClient,
        is_in_use: bool,
        notify: Notify<'_>,
    ) -> Result<(), CallError> {
        let Some(version) = version_without_policy(client).await? else {
            return Ok(());
        };

        if is_in_use {
            notify(Notice::PolicyNotApplied(self.file.clone()));
            return Ok(());
        }

        let request = ApplyPolicy {
            policy: self.document_for(client, notify).await?,
            dry_run: false,
            replaces: Some(version),
        };
        match client.post(path::POLICY_APPLY, &request).await {
            Ok(PolicyApplied { .. }) => Ok(()),
            // Another run of the command may have been faster.
            Err(
                error @ CallError::Status {
                    status: StatusCode::CONFLICT,
                    ..
                },
            ) => {
                let current: CurrentPolicy = client.get(path::POLICY).await?;
                current.policy.map(drop).ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    async fn document_for(
        &self,
        client: &ClusterClient,
        notify: Notify<'_>,
    ) -> Result<String, CallError> {
        let status = admin::status(client).await?;
        let rules = status.reports().map(|node| node.rules_max).min();
        let mut policy = self.policy.clone();
        fit_to_rules(&mut policy, rules.unwrap_or(RULES_VERSION), notify);
        Ok(policy.to_yaml())
    }
}

/// The version that a first policy replaces, or `None` if there is a policy.
async fn version_without_policy(node: &ClusterClient) -> Result<Option<u64>, CallError> {
    match node.get::<CurrentPolicy>(path::POLICY).await {
        Ok(current) => Ok(current.policy.is_none().then_some(current.version)),
        // Without a policy an administrator may do everything, so a refusal also means that there is one.
        Err(error) if error.is_forbidden() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The cluster's policy and its version, for a change that is based on it.
pub async fn current(client: &CheckedClient) -> Result<(u64, Policy), Error> {
    let current = cross_check::read(client, async |node| {
        let current: CurrentPolicy = node.get(path::POLICY).await?;
        Ok((current.version, current.policy))
    });
    let (version, document) = current.await?.certain()?;

    let document = document.context(
        "the cluster has no policy to change: apply a document first (docs/reference/access.md#policy)",
    )?;
    match Policy::parse(&document) {
        Ok(policy) => Ok((version, policy)),
        Err(error) => bail!(
            "the cluster's policy cannot be read: {error}. Use the version of consigner that the nodes run"
        ),
    }
}

/// Applies `document`, and so replaces whatever policy the cluster has.
pub async fn replace(client: &CheckedClient, document: String) -> Result<PolicyApplied, Error> {
    let request = ApplyPolicy {
        policy: document,
        dry_run: false,
        replaces: None,
    };
    apply(client, &request).await
}

/// Makes the `request`. With threshold keys, fails unless two nodes then have its document as their policy.
pub async fn apply(client: &CheckedClient, request: &ApplyPolicy) -> Result<PolicyApplied, Error> {
    // A dry run needs no other permission than the change itself.
    let dry_run = ApplyPolicy {
        policy: request.policy.clone(),
        dry_run: true,
        replaces: None,
    };
    let post = async |node: &ClusterClient| node.post(path::POLICY_APPLY, request).await;
    let applied = cross_check::call(client, post, async |node, _| {
        let planned = node.post_within(path::POLICY_APPLY, &dry_run, QUICK_TIMEOUT);
        let PolicyApplied { changes, .. } = planned.await?;
        Ok(changes.is_empty())
    });
    let applied = applied.await?.certain();
    applied.context("the policy may not be in force")
}

/// Replaces the permission for backups with `admin.cluster` if the rules version is below [`RULES_WITH_BACKUP_RIGHT`].
///
/// Such a cluster does not know that permission. It would refuse the policy of `init`, and then admit no client.
pub fn fit_to_rules(policy: &mut Policy, rules: u32, notify: Notify<'_>) {
    if rules >= RULES_WITH_BACKUP_RIGHT {
        return;
    }

    let backup = Grant::One(Operation::Admin(AdminVerb::Backup));
    let cluster = Grant::One(Operation::Admin(AdminVerb::Cluster));
    for (name, role) in &mut policy.roles {
        if role.operations.remove(&backup) {
            role.operations.insert(cluster);
            notify(Notice::RoleWidened {
                role: name.clone(),
                rules,
            });
        }
    }
}

/// Reads and parses the document locally, so that an error names the file's line and column.
pub fn read(file: &Path) -> Result<(String, Policy), String> {
    let name = if file == Path::new("-") {
        "standard input".to_owned()
    } else {
        file.display().to_string()
    };

    // Allow twice the limit, because the file may be UTF-16.
    let bytes_max = 2 * POLICY_TEXT_BYTES_MAX as u64;
    let result = if file == Path::new("-") {
        read_stream(io::stdin(), bytes_max)
    } else {
        read_file(file, bytes_max)
    };
    let bytes = result.map_err(|error| format!("{name} cannot be read: {error}"))?;
    let text = text::decode(&bytes).map_err(|error| format!("{name}: {error}"))?;

    match Policy::parse_checked(&text, Address::verify_checksum) {
        Ok(policy) => Ok((text.to_string(), policy)),
        Err(error) => Err(format!(
            "{name}:{}:{}: {}{}",
            error.line,
            error.column,
            error.what,
            no_break_space_hint(&text)
        )),
    }
}
