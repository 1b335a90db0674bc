//! Reseals all keys under one data key of the chosen sealer, so that an old master key can be retired. The
//! cluster keeps signing meanwhile.
//!
//! Every step is one replicated command, so the rewrap may be stopped and repeated at any point.
//! The nodes do the sealing; no secret reaches this process.

use crate::console::{Console, Event};
use consigner_base::bail;
use consigner_base::error::{Result, one_line};
use consigner_client::cross_check::{self, View, reported_by_nodes};
use consigner_client::{CallError, CheckedClient, ClusterClient, RETRY_TIMEOUT, keys, retry};
use consigner_wire::{DataKeyEntry, DataKeys, RemovedDataKey, SealerEntry};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Keys per step. At about 250 bytes each, a step fills half of the largest allowed log entry.
const KEYS_PER_STEP: usize = 500;

/// The most data keys that one API call removes.
const REMOVED_MAX: usize = 16;

/// The maximum number of rounds. Each round moves the keys that were imported under an old data key
/// during the previous round.
const ROUNDS_MAX: u32 = 10;

/// How often members that are not ready are asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How often the console is told the reason for the wait.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(5);

/// How long the erasure after a split waits for a member. It is short, because all members have just answered.
const ERASURE_PATIENCE: Duration = Duration::from_secs(20);

pub struct RewrapTerms {
    /// The kind of the sealer to move to; `None` for the one that the nodes use.
    pub to: Option<String>,
    /// Creates a data key even if one exists under the sealer's current master key.
    pub force_new_data_key: bool,
    /// How long to wait for a member.
    pub patience: Duration,
}

/// How far a rewrap has come.
#[derive(Debug, Default, Serialize)]
pub struct RewrapReport {
    pub data_key: String,
    pub sealer: String,
    /// Describes the master key that wraps the data key.
    pub master: String,
    pub moved: u64,
    /// The threshold keys whose shares every holder has moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared: Option<u64>,
    /// Keys under other data keys; `None` if no member answered.
    pub remaining: Option<u64>,
    pub removed: Vec<RemovedDataKey>,
    /// The members whose files hold no removed data key any more.
    pub erased_on: Vec<u64>,
}

/// Replaces the data keys, and erases the old ones. After a split, the nodes' disks still have the sealed
/// whole keys, which the old data keys could open.
pub(crate) async fn erase_former_keys(console: &dyn Console, client: &CheckedClient) -> Result<()> {
    let terms = RewrapTerms {
        to: None,
        force_new_data_key: true,
        patience: ERASURE_PATIENCE,
    };
    rewrap(console, &terms, client, &mut RewrapReport::default()).await
}

/// Moves all keys under one data key, and removes and erases the others. Fills in `report` as it goes,
/// because a failure leaves part of the work done.
pub async fn rewrap(
    console: &dyn Console,
    terms: &RewrapTerms,
    client: &CheckedClient,
    report: &mut RewrapReport,
) -> Result<()> {
    let timeout = terms.patience;
    let endpoint =
        &client.unchecked("every member must show the new data key, and two that no other is left");

    // No wait would mend a wrong list of holders.
    if client.has_threshold_keys() {
        retry_and_explain(console, timeout, || cross_check::members(client)).await?;
    }

    // Wait for every member: one that is down might be unable to unwrap the new data key, and
    // nobody would notice until it restarts.
    let views = wait_for_members(console, client, timeout, |views| {
        report.remaining = Some(count_keys_not_under(&views[0].1, ""));
        report.sealer = target_sealer(terms.to.as_deref(), views)?;
        let failing = members_with_failing_sealer(&report.sealer, views);
        if failing.is_empty() {
            check_master_keys_agree(&report.sealer, views)?;
        }
        Ok(failing)
    })
    .await?;

    // Move the shares first, because `init update --drop-old-master-keys` takes a new data key as the sign
    // that no share needs the old master key.
    report.shared = rewrap_shares(console, terms, client, &views, &report.sealer).await?;

    let existing_ids: Vec<String> = views[0]
        .1
        .data
        .iter()
        .map(|data_key| data_key.id.clone())
        .collect();
    let reusable = if terms.force_new_data_key {
        None
    } else {
        find_reusable_data_key(&report.sealer, &views)
    };
    let id = match reusable {
        Some(id) => id,
        None => {
            retry_and_explain(console, timeout, || {
                keys::new_data_key(endpoint, &report.sealer)
            })
            .await?
        }
    };

    report.remaining = Some(count_keys_not_under(&views[0].1, &id));
    let ready_views = wait_for_members(console, client, timeout, |views| {
        check_master_keys_agree(&report.sealer, views)?;
        Ok(members_unable_to_unwrap(&id, views))
    })
    .await;

    if ready_views.is_err() && !existing_ids.contains(&id) {
        // A member failed to unwrap the data key that this run created, so remove the key again. If
        // that fails, the next rewrap removes it.
        let _best_effort = keys::remove_data_keys(endpoint, std::slice::from_ref(&id)).await;
    }

    let (_node, mut view) = ready_views?.swap_remove(0);
    report.data_key = id;
    report.master = sealer_of(&view, &report.sealer)
        .map(|sealer| sealer.master.clone())
        .unwrap_or_default();

    for _ in 0..ROUNDS_MAX {
        rewrap_all_keys(console, client, report, timeout).await?;
        remove_old_data_keys(endpoint, &view, report, timeout).await?;
        // A concurrent import may have used an old data key, or created a new one.
        view = retry(timeout, CallError::is_transient, || data_keys(client)).await?;
        report.remaining = Some(count_keys_not_under(&view, &report.data_key));
        if view
            .data
            .iter()
            .all(|data_key| data_key.id == report.data_key)
        {
            return erase_on_members(console, client, report, timeout).await;
        }
    }
    bail!(
        "concurrent key imports keep using another data key; repeat the command when they have \
         finished"
    )
}

type MemberView = (u64, DataKeys);

async fn data_keys(client: &CheckedClient) -> std::result::Result<DataKeys, CallError> {
    let ids = |view: &DataKeys| -> Vec<_> { view.data.iter().map(|key| key.id.clone()).collect() };
    let view = cross_check::call(client, keys::data_keys, async |node, view| {
        Ok(ids(&keys::data_keys(node).await?) == ids(view))
    });
    view.await?.certain()
}

fn member_at(client: &CheckedClient, url: &str) -> ClusterClient {
    let client = client.unchecked("a member is asked only about its own keys and its own disk");
    client.only(url)
}

/// Has each holder reseal its shares under its current master key. This is a separate step, because shares
/// are not in the log, and a holder takes its master key only from its own configuration.
///
/// Returns the smallest number of shares that a holder has open, or `None` with whole keys.
async fn rewrap_shares(
    console: &dyn Console,
    terms: &RewrapTerms,
    client: &CheckedClient,
    views: &[MemberView],
    sealer: &str,
) -> Result<Option<u64>> {
    let all = client.unchecked("every holder must answer, and each for itself");
    let Some(holders) = all.holders()? else {
        let reported = retry(terms.patience, CallError::is_transient, || {
            reported_by_nodes(client)
        });
        if reported.await?.is_some() {
            bail!(
                "the holders' shares would stay under the old master key; use an administrator's certificate for threshold keys"
            );
        }
        return Ok(None);
    };
    if views.iter().any(|(_, view)| view.in_use != sealer) {
        bail!(
            "shares move only to the sealer in use; first set keys.sealer.use to {sealer} on every node. \
             If the old master key is lost, first read \"If a master key is lost\" in docs/runbooks/keys.md"
        );
    }

    holders.inspect(&[], true).await.all()?;
    if terms.force_new_data_key {
        holders.renew_own_keys().await?;
    }

    let view = retry(terms.patience, CallError::is_transient, || {
        View::fetch(client, &[])
    });
    for dispute in view.await?.describe_disputes() {
        console.tell(Event::Warning(&dispute));
    }
    let answers = holders.inspect(&[], false).await;
    let answers = answers.all()?;
    for (name, answer) in holders.names().zip(&answers) {
        let sealed = answer.counts.sealed;
        if sealed > 0 {
            bail!(
                "holder {name} cannot unseal {sealed} of its shares; give it the old master key back, or run `consigner keys repair`"
            );
        }
    }
    Ok(answers.iter().map(|answer| answer.counts.open).min())
}

/// Counts the keys that are sealed under data keys other than `id`.
fn count_keys_not_under(view: &DataKeys, id: &str) -> u64 {
    view.data
        .iter()
        .filter(|data_key| data_key.id != id)
        .map(|data_key| data_key.keys)
        .sum()
}

async fn remove_old_data_keys(
    client: &ClusterClient,
    view: &DataKeys,
    report: &mut RewrapReport,
    timeout: Duration,
) -> Result<()> {
    let old_ids: Vec<String> = view
        .data
        .iter()
        .map(|data_key| data_key.id.clone())
        .filter(|id| *id != report.data_key)
        .collect();
    report
        .removed
        .retain(|removed| !old_ids.contains(&removed.id));

    for old_ids in old_ids.chunks(REMOVED_MAX) {
        report.removed.extend(
            retry(timeout, CallError::is_transient, || {
                keys::remove_data_keys(client, old_ids)
            })
            .await?,
        );
    }
    Ok(())
}

/// Has each member erase the removed data keys from its files, one at a time, so that the others
/// keep signing.
///
/// This runs even if this run removed nothing, because an earlier run may have been interrupted
/// before erasing.
async fn erase_on_members(
    console: &dyn Console,
    client: &CheckedClient,
    report: &mut RewrapReport,
    timeout: Duration,
) -> Result<()> {
    let mut visited = BTreeSet::new();
    let mut failures = Vec::new();
    loop {
        // List the members again each time: a node that joins meanwhile may receive the old log
        // from a member that has not erased it yet.
        let members = retry(timeout, CallError::is_transient, || {
            cross_check::members(client)
        })
        .await?;
        let Some((node, url)) = members
            .into_iter()
            .find(|(node, _)| !visited.contains(node))
        else {
            break;
        };
        visited.insert(node);

        let member = match url {
            Ok(url) => member_at(client, &url),
            Err(reason) => {
                failures.push(format!("node {node}: {reason}"));
                continue;
            }
        };
        match retry_and_explain(console, timeout, || keys::erase_data_keys(&member)).await {
            Ok(()) => report.erased_on.push(node),
            Err(error) => failures.push(format!("node {node}: {}", one_line(&error))),
        }
    }

    if !failures.is_empty() {
        bail!(
            "all keys are rewrapped with the new data key, but a retired master key may still \
             decrypt the keys on the disks of these members: {}; repeat the command when that is \
             fixed",
            failures.join("; ")
        );
    }
    Ok(())
}

/// Repeats a call while it may succeed later, and tells the reason for the wait once.
async fn retry_and_explain<T, F: Future<Output = std::result::Result<T, CallError>>>(
    console: &dyn Console,
    timeout: Duration,
    call: impl Fn() -> F,
) -> std::result::Result<T, CallError> {
    let explained = std::sync::Once::new();
    let is_transient = |error: &CallError| {
        if error.is_transient() {
            explained.call_once(|| console.tell(Event::Waiting(&one_line(error))));
        }
        error.is_transient()
    };
    retry(timeout, is_transient, call).await
}

/// A message for each member that could not unwrap data key `id` if it restarted now.
fn members_unable_to_unwrap(id: &str, views: &[MemberView]) -> Vec<String> {
    let describe = |(node, view): &MemberView| {
        let reason = match view.data.iter().find(|data_key| data_key.id == id) {
            Some(DataKeyEntry {
                error: Some(reason),
                ..
            }) => reason,
            Some(entry) if entry.open => return None,
            Some(_) => "decryption is in progress",
            None => "the data key has not been replicated to the node yet",
        };
        Some(format!(
            "node {node} has not decrypted data key {id}: {reason}"
        ))
    };

    views.iter().filter_map(describe).collect()
}

/// The views of the members that answer, and a line for each that does not.
async fn fetch_member_views(client: &CheckedClient) -> (Vec<MemberView>, Vec<String>) {
    let members = match cross_check::members(client).await {
        Ok(members) => members,
        Err(error) => return (Vec::new(), vec![one_line(&error)]),
    };

    let requests = members.into_iter().map(async |(node, url)| {
        let view = async {
            keys::data_keys(&member_at(client, &url?))
                .await
                .map_err(|error| one_line(&error))
        };
        (node, view.await)
    });

    let mut views = Vec::new();
    let mut missing = Vec::new();
    for (node, result) in futures::future::join_all(requests).await {
        match result {
            Ok(view) => views.push((node, view)),
            Err(reason) => missing.push(format!("node {node}: {reason}")),
        }
    }
    (views, missing)
}

/// Polls until every member answers and `find_missing` returns nothing. `find_missing` is never
/// called with an empty list.
async fn wait_for_members(
    console: &dyn Console,
    client: &CheckedClient,
    timeout: Duration,
    mut find_missing: impl FnMut(&[MemberView]) -> Result<Vec<String>>,
) -> Result<Vec<MemberView>> {
    let started = Instant::now();
    let mut last_explained = started;

    loop {
        let (views, mut missing) = fetch_member_views(client).await;
        if !views.is_empty() {
            missing.extend(find_missing(&views)?);
            if missing.is_empty() {
                return Ok(views);
            }
        }

        if started.elapsed() > timeout {
            let missing = missing.join("; ");
            bail!(
                "not all members are ready after {} s: {missing}; nothing is lost, repeat the command",
                timeout.as_secs()
            );
        }

        if last_explained.elapsed() > EXPLAIN_INTERVAL {
            last_explained = Instant::now();
            console.tell(Event::Waiting(&missing.join("; ")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The requested sealer kind, or else the kind that all nodes use. Fails unless it is configured on
/// every node.
fn target_sealer(requested: Option<&str>, views: &[MemberView]) -> Result<String> {
    let (first_node, first) = &views[0];
    let wanted = requested.unwrap_or(&first.in_use);

    for (node, view) in views {
        if requested.is_none() && view.in_use != first.in_use {
            bail!(
                "keys.sealer.use is {} on node {first_node} and {} on node {node}: make them \
                 equal, or use --to",
                first.in_use,
                view.in_use
            );
        }
        if sealer_of(view, wanted).is_none() {
            bail!(
                "node {node} has no sealer of kind {wanted}: set up keys.sealer.{wanted}. Restart \
                 the node only if the current master key still works. If that key is lost, a \
                 restart loses the decrypted keys in the node's memory: see \"If a master key is \
                 lost\" in docs/runbooks/keys.md"
            );
        }
    }

    Ok(wanted.to_owned())
}

fn sealer_of<'a>(view: &'a DataKeys, kind: &str) -> Option<&'a SealerEntry> {
    view.sealers.iter().find(|sealer| sealer.kind == kind)
}

/// A message for each member whose sealer fails. Such a member may report a data key as current
/// although its master key was replaced.
fn members_with_failing_sealer(kind: &str, views: &[MemberView]) -> Vec<String> {
    let describe = |(node, view): &MemberView| {
        Some(format!(
            "node {node} cannot use sealer {kind}: {}",
            sealer_of(view, kind)?.error.as_ref()?
        ))
    };
    views.iter().filter_map(describe).collect()
}

/// Fails if the members disagree on whether a data key is under the current master key. Comparing
/// the names of the master keys would not work: a key can have several names.
fn check_master_keys_agree(kind: &str, views: &[MemberView]) -> Result<()> {
    let entries = || {
        views
            .iter()
            .flat_map(|(_, view)| &view.data)
            .filter(|entry| entry.sealer == kind)
    };
    let members_disagree = entries()
        .any(|one| entries().any(|other| one.id == other.id && one.current != other.current));
    if !members_disagree {
        return Ok(());
    }

    let lines = views.iter().filter_map(|(node, view)| {
        Some(format!("node {node} has {}", sealer_of(view, kind)?.master))
    });
    bail!(
        "the members disagree on the master key of sealer {kind}: {}; no key was rewrapped. \
         Configure the same keys.sealer.{kind} on all nodes, restart the changed nodes (except \
         any on which a sealer is failing), and repeat the command",
        lines.collect::<Vec<_>>().join(", ")
    )
}

/// Picks an existing data key to reuse: among those that every node reports as under the current
/// master key, the one that already seals the most keys.
fn find_reusable_data_key(sealer: &str, views: &[MemberView]) -> Option<String> {
    let is_current = |id: &str, view: &DataKeys| {
        view.data
            .iter()
            .any(|entry| entry.id == id && entry.current)
    };

    let (_, first) = &views[0];
    let candidates = first.data.iter().filter(|entry| entry.sealer == sealer);
    let current_everywhere =
        candidates.filter(|entry| views.iter().all(|(_, view)| is_current(&entry.id, view)));
    current_everywhere
        .max_by_key(|entry| entry.keys)
        .map(|entry| entry.id.clone())
}

/// Asks each member in turn to move keys; a member can move only keys whose data key it has
/// unwrapped.
async fn rewrap_all_keys(
    console: &dyn Console,
    client: &CheckedClient,
    report: &mut RewrapReport,
    timeout: Duration,
) -> Result<()> {
    let mut reasons = Vec::new();
    let members = retry(timeout, CallError::is_transient, || {
        cross_check::members(client)
    })
    .await?;

    for (node, url) in members {
        let reason = match url {
            Ok(url) => {
                match rewrap_on_member(console, &member_at(client, &url), report, timeout).await {
                    // Any remaining keys were imported meanwhile, and are left to the next round.
                    Ok(skipped) if skipped.is_empty() => return Ok(()),
                    Ok(skipped) => skipped.join("; "),
                    Err(error) => error.to_string(),
                }
            }
            Err(reason) => reason,
        };
        reasons.push(format!("node {node}: {reason}"));
    }

    bail!(
        "no member can rewrap the remaining keys: {}",
        reasons.join("; ")
    )
}

/// Has one member move keys until it makes no more progress. Returns its reasons for skipping the
/// remaining keys.
async fn rewrap_on_member(
    console: &dyn Console,
    member: &ClusterClient,
    report: &mut RewrapReport,
    timeout: Duration,
) -> Result<Vec<String>> {
    let id = report.data_key.clone();
    loop {
        let step = retry(timeout.min(RETRY_TIMEOUT), CallError::is_transient, || {
            keys::rewrap(member, &id, KEYS_PER_STEP)
        })
        .await?;

        report.moved += step.moved as u64;
        report.remaining = Some(step.remaining as u64);
        let total = report.moved + step.remaining as u64;
        console.tell(Event::Rewrapped {
            done: report.moved,
            total,
        });

        if step.remaining == 0 || step.moved == 0 {
            return Ok(step.why.into_iter().collect::<Vec<_>>());
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn view(node: u64, in_use: &str, data_keys: &[(&str, &str, bool, u64)]) -> MemberView {
        let sealer = |kind: &&str| SealerEntry {
            kind: (*kind).into(),
            master: "m".into(),
            error: None,
        };
        let data_key = |(id, sealer, current, keys): &(&str, &str, bool, u64)| DataKeyEntry {
            id: (*id).into(),
            sealer: (*sealer).into(),
            current: *current,
            open: true,
            keys: *keys,
            waiting_keys: 0,
            error: None,
        };
        let sealers = ["local", in_use].iter().map(sealer).collect();
        (
            node,
            DataKeys {
                in_use: in_use.into(),
                sealers,
                data: data_keys.iter().map(data_key).collect(),
            },
        )
    }

    #[test]
    fn the_wanted_sealer_is_set_up_on_every_node_or_said() {
        let alike = [view(1, "aws-kms", &[]), view(2, "aws-kms", &[])];
        assert_eq!(target_sealer(None, &alike).unwrap(), "aws-kms");
        assert_eq!(target_sealer(Some("local"), &alike).unwrap(), "local");

        let different = [view(1, "aws-kms", &[]), view(2, "local", &[])];
        assert!(
            target_sealer(None, &different)
                .unwrap_err()
                .to_string()
                .contains("node 2")
        );
        let missing = target_sealer(Some("aws-kms"), &different)
            .unwrap_err()
            .to_string();
        assert!(
            missing.contains("node 2 has no sealer of kind aws-kms"),
            "{missing}"
        );

        let mut silent = alike;
        silent[1].1.sealers[1].error = Some("throttled".into());
        assert_eq!(
            members_with_failing_sealer("aws-kms", &silent),
            ["node 2 cannot use sealer aws-kms: throttled"]
        );
        assert!(
            members_with_failing_sealer("local", &silent).is_empty(),
            "the others do not matter"
        );
    }

    #[test]
    fn members_with_another_master_key_are_named() {
        let mut views = [
            view(1, "aws-kms", &[("a", "aws-kms", false, 9)]),
            view(2, "aws-kms", &[("a", "aws-kms", true, 9)]),
        ];
        views[0].1.sealers[1].master = "new".into();

        let refusal = check_master_keys_agree("aws-kms", &views)
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains("node 1 has new, node 2 has m"),
            "{refusal}"
        );
        assert!(
            check_master_keys_agree("local", &views).is_ok(),
            "the sealer that is left does not matter"
        );

        views[1].1.data[0].current = false;
        assert!(
            check_master_keys_agree("aws-kms", &views).is_ok(),
            "one key may have two names"
        );
    }

    #[test]
    fn only_a_data_key_that_is_current_everywhere_is_used_again() {
        let keys = [
            ("a", "local", true, 1),
            ("b", "local", true, 5),
            ("c", "aws-kms", true, 9),
        ];
        let views = [view(1, "local", &keys), view(2, "local", &keys)];
        assert_eq!(
            find_reusable_data_key("local", &views).as_deref(),
            Some("b"),
            "most keys lie there already"
        );

        let rotated = [("a", "local", true, 1), ("b", "local", false, 5)];
        let views = [view(1, "local", &keys), view(2, "local", &rotated)];
        assert_eq!(
            find_reusable_data_key("local", &views).as_deref(),
            Some("a")
        );
        assert_eq!(find_reusable_data_key("vault-transit", &views), None);
    }
}
