//! Reads and raises the record of what validators have signed.
//!
//! With threshold keys, the log and each holder keep their own watermarks. So a read compares several
//! hosts, and a raise goes to the holders as well as to the log.

pub use crate::records::KeySelection;

use super::{Checked, confirm, holders_to_tell};
use crate::holders::{Holders, parse_history};
use crate::{CallError, CheckedClient, ClusterClient, admin, records, retry};
use bytes::Bytes;
use consigner_rules::interchange::Interchange;
use consigner_rules::slashing::{History, ImportedAttestation, ImportedBlock};
use consigner_rules::threshold::protection::{self, Inclusion};
use consigner_rules::{HistoryImport, PublicKey};
use consigner_wire::{
    Data, File, HighMark, HighWatermarkChanged, ImportedHistory, Marks, Page, Raised, Watermarks,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a read of watermarks is repeated until two nodes agree. They may differ for a moment, because
/// the keys go on signing.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Exports the minimal interchange file for another signer. With threshold keys, the holders' watermarks
/// are merged into the log's history, and what they do not confirm becomes a doubt.
pub async fn export(
    client: &CheckedClient,
    selection: &KeySelection,
) -> Result<Checked<File>, CallError> {
    let holders = match client.inner.holders() {
        Ok(Some(holders)) => holders,
        other => {
            return Ok(Checked::doubted_by(
                records::minimal(&client.inner, selection).await?,
                other.map(drop),
            ));
        }
    };

    let mut doubts = Vec::new();
    let file = agreed_history(&holders, selection).await?.take(&mut doubts);
    let mut histories: BTreeMap<_, _> = file
        .reduce()
        .into_iter()
        .map(|history| (history.public_key, history))
        .collect();
    let census = match selection {
        KeySelection::All => holders.census(histories.keys().copied()).await,
        KeySelection::These(keys) => holders.census_of(keys.iter().copied()).await,
    };

    // Keep only the first doubt, because the cause is usually the same for all keys.
    let mut doubt = census.holders.enough().err().map(|error| error.to_string());
    for (key, reports) in &census.keys {
        let history = histories
            .entry(*key)
            .or_insert_with(|| History::default().as_import(*key));
        if !protection::is_plausible(reports, history) {
            doubt.get_or_insert(format!("only the log has a record of {key} in the future"));
        }
        match protection::export(reports, history, false) {
            Ok(merged) => *history = merged,
            Err(_) => {
                doubt.get_or_insert(format!("too few of the holders of {key} report on it"));
            }
        }
    }
    doubts.extend(doubt.map(|reason| {
        format!("the holders do not confirm this history, so give the next signer that of `consigner keys delete`: {reason}")
    }));

    let file =
        Interchange::for_other_signers(*file.genesis_validators_root(), histories.into_values());
    let value = serde_json::from_str(&file.to_json()).map_err(|error| CallError::Holders {
        reason: error.to_string(),
        is_transient: false,
    })?;
    Ok(Checked::doubted(value, doubts))
}

/// Returns the minimal interchange from the log alone. With threshold keys it lacks the holders'
/// watermarks, so it must not be given to another signer; use [`export`] for that.
pub async fn logged(
    client: &CheckedClient,
    selection: &KeySelection,
) -> Result<Interchange, CallError> {
    match client.inner.holders()? {
        Some(holders) => agreed_history(&holders, selection).await?.certain(),
        None => history_at(&client.inner, selection).await,
    }
}

async fn history_at(
    node: &ClusterClient,
    selection: &KeySelection,
) -> Result<Interchange, CallError> {
    parse_history(json!(records::minimal(node, selection).await?).to_string())
}

async fn agreed_history(
    holders: &Holders<'_>,
    selection: &KeySelection,
) -> Result<Checked<Interchange>, CallError> {
    let answers = holders
        .read(async |node| history_at(node, selection).await)
        .await?;
    let root = answers.agree_on(|file| *file.genesis_validators_root())?;
    let (histories, doubt) = answers.agree(|file| {
        file.reduce()
            .into_iter()
            .map(|history| (history.public_key, history))
            .collect()
    });
    Ok(Checked::doubted(
        Interchange::minimal(root, histories.into_values()),
        doubt,
    ))
}

/// Like [`records::recorded`]. With threshold keys, the page is doubted unless two nodes return the same.
pub async fn page(
    client: &CheckedClient,
    after: &str,
    upto: Option<&str>,
    selection: &KeySelection,
) -> Result<Checked<Page>, CallError> {
    let page = records::recorded(&client.inner, after, upto, selection).await?;
    let agrees = async |node: &ClusterClient| {
        let own = records::recorded(node, after, Some(&page.upto), selection).await?;
        Ok(own.interchange == page.interchange && own.next == page.next)
    };
    let check = confirm(client, agrees).await;
    Ok(Checked::doubted_by(page, check))
}

/// Returns the log's watermarks. With threshold keys, they are doubted unless two nodes agree on them.
pub async fn watermarks(
    client: &CheckedClient,
    selection: &KeySelection,
) -> Result<Checked<Watermarks>, CallError> {
    let ask = async |node: &ClusterClient| records::watermarks(node, selection).await;
    let answers = match client.inner.holders() {
        Ok(Some(holders)) => holders.read(ask).await?,
        other => {
            return Ok(Checked::doubted_by(
                ask(&client.inner).await?,
                other.map(drop),
            ));
        }
    };

    let (rows, doubt) = answers.agree(|watermarks| {
        watermarks
            .data
            .iter()
            .map(|row| (row.pubkey.clone(), row.clone()))
            .collect()
    });
    let watermarks = Watermarks {
        high_watermark: answers.agree_on(|watermarks| watermarks.high_watermark.clone())?,
        data: rows.into_values().collect(),
    };
    Ok(Checked::doubted(watermarks, doubt))
}

/// Gives the holders the log's records of these keys, because they know nothing of what a key has signed
/// while it was whole. Floors are left out, since no command could correct them in a watermark.
pub async fn pass_to_holders(client: &CheckedClient, keys: &[PublicKey]) -> Result<(), CallError> {
    let Some(holders) = client.inner.holders()?.filter(|_| !keys.is_empty()) else {
        return Ok(());
    };

    let selection = KeySelection::These(keys.to_vec());
    let read = || async { watermarks(client, &selection).await?.certain() };
    let rows = retry(AGREEMENT_TIMEOUT, |_| true, read).await?.data;
    let histories = rows.into_iter().filter_map(|row| {
        let marks = row.floor.map_or(row.marks, |floor| floor.recorded);
        Some(as_history(row.pubkey.parse().ok()?, &marks))
    });
    let histories =
        histories.filter(|history| history.block.is_some() || history.attestation.is_some());
    holders.raise(&histories.collect::<Vec<_>>(), false).await
}

/// Like [`admin::import`]. With threshold keys, the merged histories also raise the holders' watermarks,
/// and a failure to do so is returned as a doubt.
pub async fn import(
    client: &CheckedClient,
    file: Bytes,
    allow_future: bool,
) -> Result<Checked<Data<ImportedHistory>>, CallError> {
    let merge = async |node: &ClusterClient| admin::import(node, file.clone(), allow_future).await;
    let report = merge(&client.inner).await?;

    let tell_holders = async {
        let Some(holders) = holders_to_tell(client).await? else {
            return Ok(());
        };
        // Holders never lower a watermark, so a file of another chain must not reach them. Repeat the
        // import on the listed nodes first, so that an honest one has checked it.
        holders
            .confirm(async |node| Ok(is_repetition(&report.data, &merge(node).await?.data)))
            .await?;

        let merged = report
            .data
            .iter()
            .filter(|history| history.status != "error");
        let merged: BTreeSet<PublicKey> =
            merged.flat_map(|history| history.pubkey.parse()).collect();
        let mut histories = parse_history(&file)?.reduce();
        histories.retain(|history| merged.contains(&history.public_key));
        holders.raise(&histories, allow_future).await
    };
    let check = tell_holders.await;
    Ok(Checked::doubted_by(report, check))
}

/// Whether `again` is what a node reports when the import that gave `first` is repeated. Only the first
/// report may have found two signers, because that import may have replaced the records that prove it.
fn is_repetition(first: &[ImportedHistory], again: &[ImportedHistory]) -> bool {
    let is_same = |(first, again): (&ImportedHistory, &ImportedHistory)| {
        first.pubkey == again.pubkey
            && (&first.slot, &first.source_epoch, &first.target_epoch)
                == (&again.slot, &again.source_epoch, &again.target_epoch)
            && (first.status == "error") == (again.status == "error")
            && (first.two_signers || !again.two_signers)
    };
    first.len() == again.len() && first.iter().zip(again).all(is_same)
}

/// Like [`records::raise`]. With threshold keys, the holders' watermarks are raised too, and a failure to
/// do so is returned as a doubt.
pub async fn raise(
    client: &CheckedClient,
    marks: &Marks,
    selection: &KeySelection,
    dry_run: bool,
    allow_future: bool,
) -> Result<Checked<Raised>, CallError> {
    let raise = async |node: &ClusterClient| {
        records::raise(node, marks, selection, dry_run, allow_future).await
    };
    let raised = raise(&client.inner).await?;

    let tell_holders = async {
        let Some(holders) = holders_to_tell(client).await? else {
            return Ok(());
        };
        holders
            .confirm(async |node| Ok(is_same_raise(&raised, &raise(node).await?, marks)))
            .await?;
        if dry_run {
            return Ok(());
        }

        let keys = match selection {
            KeySelection::These(keys) => Checked::sure(keys.iter().copied().collect()),
            KeySelection::All => all_keys(&holders, &raised).await?,
        };
        let histories: Vec<_> = keys
            .as_ref()
            .despite_doubts("they are returned with the result")
            .iter()
            .map(|key| as_history(*key, marks))
            .collect();
        holders.raise(&histories, allow_future).await?;
        keys.certain().map(drop)
    };
    let check = tell_holders.await;
    Ok(Checked::doubted_by(raised, check))
}

/// The keys to raise at the holders when the selection is [`KeySelection::All`]. A key that too few hosts
/// know is left out, with a doubt.
async fn all_keys(
    holders: &Holders<'_>,
    raised: &Raised,
) -> Result<Checked<BTreeSet<PublicKey>>, CallError> {
    let logged = holders.logged_keys().await?.entries;
    let printed = raised
        .data
        .iter()
        .flat_map(|validator| validator.pubkey.parse());
    let census = holders.census(printed.chain(logged.keys().copied())).await;
    census.holders.enough()?;

    let mut keys = BTreeSet::new();
    let mut doubt = None;
    for (key, reports) in &census.keys {
        let who = match protection::inclusion(reports, logged.get(key).map(|entry| entry.shared)) {
            Inclusion::Included => {
                keys.insert(*key);
                continue;
            }
            Inclusion::LeftOut => continue,
            Inclusion::Doubtful(None) => "no holder".to_owned(),
            Inclusion::Doubtful(Some(position)) => {
                format!("only holder {}", census.holders.names(&[position]))
            }
        };
        doubt.get_or_insert(format!(
            "{who} knows {key}, so --all has not raised it at the holders: name such keys with --pubkey"
        ));
    }
    Ok(Checked::doubted(keys, doubt))
}

/// Whether `again` is what a node reports when the raise that gave `first` is repeated. The validators go
/// on signing, so the second answer may have higher watermarks.
fn is_same_raise(first: &Raised, again: &Raised, wanted: &Marks) -> bool {
    let mut rows = first.data.iter().zip(&again.data);
    first.dry_run == again.dry_run
        && first.data.len() == again.data.len()
        && rows.all(|(first, again)| {
            first.pubkey == again.pubkey
                && (first.status == again.status
                    || (first.status == "raised" && again.status == "unchanged"))
                && reaches(&again.after, &first.after)
                && (reaches(&first.after, wanted) || first.status == "error")
        })
}

/// Like [`records::set_high_watermark`], and with threshold keys two nodes must confirm the change. The
/// holders are not told, because they have no high watermark.
pub async fn set_high_watermark(
    client: &CheckedClient,
    watermark: Option<&HighMark>,
    dry_run: bool,
) -> Result<Checked<HighWatermarkChanged>, CallError> {
    let set =
        async |node: &ClusterClient| records::set_high_watermark(node, watermark, dry_run).await;
    let changed = set(&client.inner).await?;
    let agrees = async |node: &ClusterClient| {
        Ok(set(node).await?.after == changed.after && changed.dry_run == dry_run)
    };
    let check = confirm(client, agrees).await;
    Ok(Checked::doubted_by(changed, check))
}

fn as_history(public_key: PublicKey, marks: &Marks) -> HistoryImport {
    let epochs = number(&marks.source_epoch).zip(number(&marks.target_epoch));
    HistoryImport {
        public_key,
        block: number(&marks.slot).map(|slot| ImportedBlock {
            slot,
            signing_root: None,
        }),
        attestation: epochs.map(|(max_source_epoch, max_target_epoch)| ImportedAttestation {
            max_source_epoch,
            max_target_epoch,
            at_max_target: None,
        }),
    }
}

fn reaches(marks: &Marks, other: &Marks) -> bool {
    number(&marks.slot) >= number(&other.slot)
        && number(&marks.source_epoch) >= number(&other.source_epoch)
        && number(&marks.target_epoch) >= number(&other.target_epoch)
}

fn number(text: &Option<String>) -> Option<u64> {
    text.as_ref()?.parse().ok()
}
