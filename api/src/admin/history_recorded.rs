//! `GET /admin/v1/history/recorded`: the pages of a complete export, read from this node's outbox
//! and, for rows purged from it, from the archive database.
//!
//! Parameters: `after=INDEX` (a log index; 0 to start), `upto=INDEX` (taken from the first page, so
//! that the export ends while the cluster keeps signing) and `pubkeys=0x..,0x..`. Each page has a
//! bounded size. It holds an interchange, the start of the next page, and the log index from which
//! no record is missing. A page that needs the database is 503 while that is unreachable.
//!
//! Imported histories appear only as their highest slot and epochs. The client joins the pages and
//! adds the minimal export, which covers every gap.

use super::history_query;
use crate::admission::Admin;
use crate::admission::memory::{Item, Reservation};
use crate::app::App;
use crate::archive::ArchiveAccess;
use crate::audit;
use crate::error::ApiError;
use crate::offload::run_blocking;
use crate::query::pairs;
use axum::extract::RawQuery;
use axum::response::{IntoResponse as _, Response};
use consigner_base::error::one_line;
use consigner_net::wire::JSON;
use consigner_raft::{Cluster, Recorded, RecordedError};
use consigner_rules::interchange::{Interchange, add_change};
use consigner_rules::{Change, PublicKey, Root};
use http::header::CONTENT_TYPE;
use std::collections::BTreeSet;

/// A page ends after this many records, about 10 MB of text. Its last log entry may add about a
/// thousand more.
const PAGE_RECORDS: usize = 50_000;

/// How many outbox rows are read at a time. A row holds one log entry, at most 256 KiB.
const ROWS_PER_READ: usize = 128;

/// The most entries that one page scans, so that a query for one validator in a long log ends in
/// time.
const PAGE_ROWS: usize = 20_000;

pub(crate) async fn get(mut admin: Admin, RawQuery(query): RawQuery) -> Result<Response, ApiError> {
    let params =
        PageQuery::read(query.as_deref().unwrap_or_default()).map_err(ApiError::BadRequest)?;

    admin.take_history_permit()?;
    let cluster = &admin.app.cluster;

    // The export must contain everything acknowledged before the request (invariant S2). The
    // barrier also reveals a permission that was revoked meanwhile.
    admin.app.barrier().await?;
    admin
        .key_access()?
        .require_requested_keys(params.only.as_ref())?;
    admin.app.signer.check_records_complete()?;

    let upto = params.upto.unwrap_or_else(|| cluster.applied_index());
    let root = admin.app.signer.genesis_root(ApiError::Conflict)?;

    // An entry has about one record for each validator at most.
    let after = params.after;
    let entries = usize::try_from(upto.saturating_sub(after)).unwrap_or(usize::MAX);
    let records = entries.saturating_mul(cluster.read(|state| state.validators().len()));
    let memory = Reservation::for_answer(records.min(PAGE_RECORDS), Item::Entry)?;

    let page = Page::read(&admin.app, root, params, upto).await?;
    admin.recheck_locally()?;

    let last_index = page.next.unwrap_or(upto);
    let reason = &format!(
        "{} records with a log index above {after} and up to {last_index}",
        page.records
    );
    let actor = &admin.actor;
    let operation = audit::Operation::HistoryExport;
    admin
        .app
        .audit
        .record_outcome(&audit::Event::new(
            actor,
            operation,
            audit::Outcome::Done,
            reason,
        ))
        .await?;

    Ok((
        [(CONTENT_TYPE, JSON)],
        memory.into_body(page.to_json(cluster.node_id(), upto).into()),
    )
        .into_response())
}

/// The parsed query.
#[derive(Debug, Default, PartialEq, Eq)]
struct PageQuery {
    after: u64,
    upto: Option<u64>,
    only: Option<BTreeSet<PublicKey>>,
}

impl PageQuery {
    fn read(query: &str) -> Result<Self, String> {
        let mut params = Self::default();
        for (name, value) in pairs(query) {
            match name {
                "after" => params.after = consigner_wire::parse_decimal(name, value)?,
                "upto" => params.upto = Some(consigner_wire::parse_decimal(name, value)?),
                "pubkeys" => history_query::add_keys(&mut params.only, value)?,
                _ => {
                    return Err(format!(
                        "query parameter {name:?} is unknown; the supported parameters are \
                         after, upto and pubkeys"
                    ));
                }
            }
        }
        Ok(params)
    }
}

/// One part of a complete export.
struct Page {
    query: PageQuery,
    upto: u64,
    file: Interchange,
    records: usize,
    rows_read: usize,
    /// The last log index of this page, if more follow.
    next: Option<u64>,
    since: u64,
    /// The log index at which the last skipped range of missing rows ends. Even if the range is
    /// filled while the page is being read, the page lacks those rows.
    skipped_upto: u64,
}

impl Page {
    async fn read(app: &App, root: Root, query: PageQuery, upto: u64) -> Result<Self, ApiError> {
        let mut after = query.after;
        let file = Interchange::new(root);
        let mut page = Self {
            query,
            upto,
            file,
            records: 0,
            rows_read: 0,
            next: None,
            since: u64::MAX,
            skipped_upto: 0,
        };

        let mut used_archive = false;
        while after < upto {
            if page.is_full() {
                page.next = Some(after);
                break;
            }

            let since = outbox_complete_after(&app.cluster).await?;
            let (rows, last_read) = match archive_if_purged(app, after, since) {
                Some((archive, cursor_index)) => {
                    used_archive = true;
                    let last = cursor_index.min(upto);
                    let rows = archive.recorded(after, last, PAGE_RECORDS).await?;
                    let is_complete =
                        rows.iter().map(|row| row.changes.len()).sum::<usize>() < PAGE_RECORDS;
                    let last_read = if is_complete {
                        last
                    } else {
                        rows.last().map_or(last, |row| row.index)
                    };
                    (rows, last_read)
                }
                None => {
                    let Some(rows) = outbox_rows(app, after).await? else {
                        continue;
                    };
                    if since > after {
                        page.skipped_upto = page.skipped_upto.max(since);
                    }
                    let last_read = rows.last().map_or(upto, |row| row.index);
                    (rows, last_read)
                }
            };

            page = run_blocking(move || page.with_rows(rows)).await?;
            after = last_read;
        }

        page.since = page
            .complete_after(app, used_archive)
            .await?
            .max(page.skipped_upto);
        Ok(page)
    }

    const fn is_full(&self) -> bool {
        self.records >= PAGE_RECORDS || self.rows_read >= PAGE_ROWS
    }

    fn with_rows(mut self, rows: Vec<Recorded>) -> Self {
        self.rows_read += rows.len();
        for row in rows.iter().take_while(|row| row.index <= self.upto) {
            let wanted = row
                .changes
                .iter()
                .filter(|change| self.query.selects(change));
            self.records += wanted
                .map(|change| add_change(&mut self.file, change))
                .sum::<usize>();
        }
        self
    }

    /// The log index after which no record is missing. Call it after reading the rows, so that the
    /// page does not claim to include rows that were purged during the read.
    async fn complete_after(&self, app: &App, used_archive: bool) -> Result<u64, ApiError> {
        let since = outbox_complete_after(&app.cluster).await?;
        let cursor = app
            .cluster
            .archive_cursor()
            .map_or(0, |cursor| cursor.index);

        match &app.archive {
            // The database has the rows that this node lacks, except for the archive's own gaps.
            Some(archive) if since <= cursor => match archive.complete_after().await {
                Ok(after) => Ok(after),
                Err(error) if used_archive => Err(error.into()),
                Err(_) => Ok(since),
            },
            Some(_) | None => Ok(since),
        }
    }

    /// Numbers are written as strings, as in the interchange format.
    fn to_json(&self, node: u64, upto: u64) -> String {
        let next = self
            .next
            .map_or_else(|| "null".to_owned(), |next| format!("\"{next}\""));
        // Saturate: `since` is `u64::MAX` if no range is known to be complete.
        let from = self.since.saturating_add(1);
        let file = self.file.to_json();
        format!(
            "{{\"node\":{node},\"complete_from_log_index\":\"{from}\",\"upto\":\"{upto}\",\"next\":{next},\
             \"interchange\":{}}}\n",
            file.trim_end()
        )
    }
}

/// If the rows after log index `after` were purged from this node's outbox and are in the archive,
/// returns the archive and its cursor.
fn archive_if_purged(app: &App, after: u64, since: u64) -> Option<(&dyn ArchiveAccess, u64)> {
    if after >= since {
        return None;
    }

    let archive = app.archive.as_deref()?;
    let cursor_index = app.cluster.archive_cursor()?.index;
    (after < cursor_index).then_some((archive, cursor_index))
}

/// The rows in this node's outbox; `None` if they were purged meanwhile and are now in the
/// database.
async fn outbox_rows(app: &App, after: u64) -> Result<Option<Vec<Recorded>>, ApiError> {
    let reader = app.cluster.clone();
    let rows = run_blocking(move || reader.recorded_after(after, ROWS_PER_READ))
        .await?
        .map_err(outbox_error)?;

    let since = outbox_complete_after(&app.cluster).await?;
    let is_purged = archive_if_purged(app, after, since).is_some();
    Ok(if is_purged { None } else { Some(rows) })
}

async fn outbox_complete_after(cluster: &Cluster) -> Result<u64, ApiError> {
    let reader = cluster.clone();
    run_blocking(move || reader.recorded_since())
        .await?
        .map_err(outbox_error)
}

impl PageQuery {
    fn selects(&self, change: &Change) -> bool {
        let Some(only) = &self.only else { return true };
        let is_signed_by_requested_key = change
            .signed()
            .is_some_and(|record| only.contains(&record.public_key));
        is_signed_by_requested_key
            || matches!(change, Change::HistoryMerged(import) if only.contains(&import.public_key))
    }
}

fn outbox_error(error: RecordedError) -> ApiError {
    match error {
        RecordedError::Stopping(unavailable) => unavailable.into(),
        RecordedError::Outbox(_) | RecordedError::Row { .. } => {
            tracing::error!(error = one_line(&error), "the outbox cannot be read");
            ApiError::Internal
        }
    }
}

#[cfg(test)]
mod tests;
