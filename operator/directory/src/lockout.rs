//! Refuses changes of the directory that would shut out the cluster's own clients or its last
//! administrator.

use crate::plan::Plan;
use crate::shared::{self, SETTINGS_FILE};
use crate::texts;
use crate::warning::{Warn, Warning};
use consigner_api::ClientPolicy;
use consigner_base::error::one_line;
use consigner_client::cross_check::{self, Checked};
use consigner_client::job::{JobError, JobResult, usage};
use consigner_client::{CallError, CheckedClient, ClusterClient, QUICK_TIMEOUT};
use consigner_net::{ClientTls, HostAllowlist};
use consigner_node::config::profile::Profile;
use consigner_wire::{CheckPolicy, CurrentPolicy, PolicyChecked, path};
use http::StatusCode;
use std::path::Path;

/// Checks that the lists in the shared settings still admit all clients and hosts, and an
/// administrator. Such a list replaces the derived one instead of extending it.
pub fn check_shared_lists(plan: &Plan) -> JobResult<()> {
    let settings = shared::settings(plan)?;
    let shared_list = |key: &str| settings.is_set(key).then(|| settings.texts(key));

    if let Some(clients) = shared_list("api.clients").map(ClientPolicy::from_setting)
        && let Some(name) = plan
            .active_clients()
            .find(|name| !clients.allows(Some(name)))
    {
        return Err(missing_entry_error(
            "api.clients",
            &format!("the client {name}"),
        ));
    }

    if let Some(admins) = shared_list("api.admins").map(ClientPolicy::from_setting)
        && !shared::admits_by_policy(plan)
        && !plan
            .active_operators()
            .any(|name| admins.allows(Some(name)))
    {
        return Err(missing_entry_error(
            "api.admins",
            &format!("the administrator {}", plan.first_admin()),
        ));
    }

    if let Some(entries) = shared_list("api.host-allowlist") {
        let allowlist = HostAllowlist::parse(&entries).map_err(usage)?;
        let mut hosts = plan
            .nodes
            .iter()
            .map(|node| &node.host)
            .chain([&plan.balancer]);
        if let Some(host) = hosts.find(|host| !allowlist.allows(&host.authority())) {
            return Err(missing_entry_error(
                "api.host-allowlist",
                &format!("the host {}", host.name),
            ));
        }
    }
    Ok(())
}

/// The error for a shared list `key` that lacks a required `entry`.
fn missing_entry_error(key: &str, entry: &str) -> JobError {
    usage(format!(
        "{key} in {SETTINGS_FILE} replaces the list that `consigner init` derives, and lacks \
         {entry}. Add the missing entry, or remove the setting"
    ))
}

/// Checks that the cluster has a policy. Without one, nodes that delegate client access to the
/// policy would reject every client.
pub async fn check_policy_exists(plan: &Plan, dir: &Path, warn: Warn<'_>) -> JobResult<()> {
    let client = admin_client(plan, plan.first_admin(), dir)?;

    let has_policy = cross_check::read(&client, has_policy).await;
    match has_policy.and_then(Checked::certain) {
        Ok(true) => Ok(()),
        Ok(false) => Err(usage(format!(
            "api.clients in {SETTINGS_FILE} delegates client access to the policy, but the \
             cluster has no policy, so all signing would stop. Run `consigner policy apply` first"
        ))),
        Err(error) => {
            // Not an error, because the directory must stay usable while the cluster is lost or not yet formed.
            warn(Warning::PolicyNotChecked {
                reason: one_line(&error),
            });
            Ok(())
        }
    }
}

/// Before an administrator's certificate is revoked, checks that the cluster lets at least one
/// remaining operator change access.
pub async fn check_an_operator_remains(plan: &Plan, dir: &Path, warn: Warn<'_>) -> JobResult<()> {
    for name in plan.active_operators() {
        let ask = async |node: &ClusterClient| may_change_access(node, name).await;
        let answer = cross_check::read(&admin_client(plan, name, dir)?, ask).await;
        match answer.and_then(Checked::certain) {
            Ok(true) => return Ok(()),
            Ok(false)
            | Err(CallError::Status {
                status: StatusCode::FORBIDDEN,
                ..
            }) => {}
            Err(error) => {
                warn(Warning::OperatorNotChecked {
                    name: name.clone(),
                    reason: one_line(&error),
                });
                return Ok(());
            }
        }
    }

    Err(usage(format!(
        "--revoke would lock out the last administrator: the cluster does not admit {0} as an \
         administrator yet. First run `consigner policy apply --grant {0}=operator` with the \
         current administrator's profile. If the cluster has no policy, restart the nodes with \
         their new folders instead",
        plan.first_admin()
    )))
}

async fn has_policy(node: &ClusterClient) -> Result<bool, CallError> {
    let current: CurrentPolicy = node.get(path::POLICY).await?;
    Ok(current.policy.is_some())
}

async fn may_change_access(client: &ClusterClient, name: &str) -> Result<bool, CallError> {
    // Without a policy, only members of `api.admins` can make this request, so success proves full
    // access.
    if !has_policy(client).await? {
        return Ok(true);
    }

    let request = CheckPolicy {
        r#as: vec![format!("cn:{name}")],
        key: None,
        operation: "admin.policy-write".to_owned(),
    };
    let checked: PolicyChecked = client
        .post_within(path::POLICY_CHECK, &request, QUICK_TIMEOUT)
        .await?;
    Ok(checked.allowed)
}

/// A client with the profile of one of the directory's administrators.
pub fn admin_client(plan: &Plan, name: &str, dir: &Path) -> JobResult<CheckedClient> {
    let file = dir.join(texts::profile_file(plan, name));
    let Profile {
        endpoints,
        ca: Some(ca),
        cert: Some(cert),
        key: Some(key),
        ..
    } = read_profile(&file)?
    else {
        return Err(usage(format!(
            "{} must set ca, cert and key",
            file.display()
        )));
    };
    Ok(ClusterClient::new(endpoints, &ClientTls { cert, key, ca }, 1)?.into())
}

/// Reads a profile from its file alone, ignoring the environment variables that normally override it.
pub fn read_profile(file: &Path) -> JobResult<Profile> {
    Profile::default()
        .complete(Some(file), false, &|_| None)
        .map_err(usage)
}
