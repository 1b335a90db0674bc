//! Calls that read and raise the log's signing records: the interchange, pages of records, and watermarks.
//! Each result is what one node says; [`crate::cross_check::history`] also covers threshold keys.

use super::{CallError, ClusterClient, LONG_TIMEOUT, retry};
use consigner_rules::PublicKey;
use consigner_wire::{
    ClearHighWatermark, File, HighMark, HighWatermarkChanged, Marks, Number, Page, RaiseWatermarks,
    Raised, SetHighWatermark, Watermarks, path,
};
use std::time::Duration;

/// The most keys to list in a URL, which has room for about 600. With more keys, the client fetches
/// the data for all keys and filters it locally.
const QUERY_KEYS_MAX: usize = 200;

/// How long a request is retried while the node is busy with another history, or during an
/// election.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// A selection of validators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum KeySelection {
    /// All that the cluster knows.
    #[default]
    All,
    /// Only these.
    These(Vec<PublicKey>),
}

impl KeySelection {
    /// The selection as a query parameter. Empty for all keys, and for too many keys to fit into a URL.
    fn query(&self) -> String {
        match self {
            Self::These(keys) if keys.len() <= QUERY_KEYS_MAX => {
                format!(
                    "pubkeys={}",
                    keys.iter()
                        .map(ToString::to_string)
                        .collect::<Vec<_>>()
                        .join(",")
                )
            }
            Self::All | Self::These(_) => String::new(),
        }
    }

    /// Returns a filter for public keys in hexadecimal.
    pub fn key_filter(&self) -> impl Fn(&str) -> bool + use<> {
        let chosen: Option<std::collections::HashSet<String>> = match self {
            Self::All => None,
            Self::These(keys) => Some(keys.iter().map(ToString::to_string).collect()),
        };
        move |key| chosen.as_ref().is_none_or(|chosen| chosen.contains(key))
    }
}

/// Fetches the minimal interchange file, which has only the highest slot and epochs of each validator.
pub async fn minimal(client: &ClusterClient, selection: &KeySelection) -> Result<File, CallError> {
    let mut file: File = get_when_free(
        client,
        &format!("{}?{}", path::HISTORY_EXPORT, selection.query()),
    )
    .await?;

    let is_selected = selection.key_filter();
    file.data.retain(|validator| is_selected(&validator.pubkey));
    Ok(file)
}

/// Fetches one page of records. Pass the first page's `upto` when fetching the later ones.
pub async fn recorded(
    client: &ClusterClient,
    after: &str,
    upto: Option<&str>,
    selection: &KeySelection,
) -> Result<Page, CallError> {
    let upto = upto.map(|upto| format!("&upto={upto}")).unwrap_or_default();
    let query = selection.query();
    let keys = if query.is_empty() {
        query
    } else {
        format!("&{query}")
    };

    let mut page: Page = get_when_free(
        client,
        &format!("{}?after={after}{upto}{keys}", path::HISTORY_RECORDED),
    )
    .await?;

    let is_selected = selection.key_filter();
    page.interchange
        .data
        .retain(|validator| is_selected(&validator.pubkey));
    Ok(page)
}

/// Fetches `path`, retrying while the node is busy.
async fn get_when_free<T: serde::de::DeserializeOwned>(
    client: &ClusterClient,
    path: &str,
) -> Result<T, CallError> {
    let is_busy =
        |error: &CallError| matches!(error, CallError::Status { .. }) && error.is_transient();
    retry(BUSY_TIMEOUT, is_busy, || {
        client.get_json(path, LONG_TIMEOUT)
    })
    .await?
    .json()
}

/// All watermarks, or those of some validators.
pub async fn watermarks(
    client: &ClusterClient,
    selection: &KeySelection,
) -> Result<Watermarks, CallError> {
    let mut response: Watermarks = get_when_free(
        client,
        &format!("{}?{}", path::WATERMARKS, selection.query()),
    )
    .await?;

    let is_selected = selection.key_filter();
    response.data.retain(|line| is_selected(&line.pubkey));
    Ok(response)
}

/// Raises low watermarks, or reports what that would change. Values far ahead of the clock need
/// `allow_future`.
///
/// An error means that the whole raise was refused; failures of single validators are in the
/// answer.
pub async fn raise(
    client: &ClusterClient,
    watermarks: &Marks,
    selection: &KeySelection,
    dry_run: bool,
    allow_future: bool,
) -> Result<Raised, CallError> {
    let pubkeys = match selection {
        KeySelection::All => None,
        KeySelection::These(keys) => Some(keys.iter().copied().collect()),
    };
    let request = RaiseWatermarks {
        slot: watermarks.slot.clone().map(Number::Text),
        source_epoch: watermarks.source_epoch.clone().map(Number::Text),
        target_epoch: watermarks.target_epoch.clone().map(Number::Text),
        all: pubkeys.is_none(),
        pubkeys,
        dry_run,
        allow_future,
    };

    client.post(path::WATERMARKS_RAISE, &request).await
}

/// Sets or clears the high watermark, or reports what that would change. Fails with status 409 unless the
/// new one is above everything signed.
pub async fn set_high_watermark(
    client: &ClusterClient,
    watermark: Option<&HighMark>,
    dry_run: bool,
) -> Result<HighWatermarkChanged, CallError> {
    let Some(watermark) = watermark else {
        return client
            .post(path::HIGH_WATERMARK_CLEAR, &ClearHighWatermark { dry_run })
            .await;
    };

    let request = SetHighWatermark {
        epoch: Number::Text(watermark.epoch.clone()),
        slot: Number::Text(watermark.slot.clone()),
        dry_run,
    };
    client.post(path::HIGH_WATERMARK, &request).await
}
