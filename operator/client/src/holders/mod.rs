//! Sends orders to the holders, which keep the shares of threshold keys.
//!
//! Any one host may lie. So each holder is called at its own address, and must present a certificate with
//! its listed name. Jobs use only the answers that [`crate::cross_check`] has compared.

mod census;
mod delete;
mod import;
mod nodes;
mod protect;

pub use census::Census;
pub(crate) use nodes::LoggedKeys;

use super::{CallError, ClusterClient, retry};
use consigner_base::error::one_line;
use consigner_base::time::now_ms;
use consigner_keys::keyholder::shares::{Order, OrderAnswer};
use consigner_rules::PublicKey;
use consigner_rules::interchange::Interchange;
use consigner_rules::primitives::OrderId;
use consigner_rules::threshold::command::{Obstacle, Report};
use consigner_rules::threshold::{HOLDERS, HolderSet, Stop, threshold};
use consigner_wire::{ClusterStatus, HolderList, KeyStatus, ListedHolder, path};
use futures::future::join_all;
use http::StatusCode;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

/// The deadline of one order. It allows for a few syncs to disk, and two calls to a sealer.
const ORDER_TIMEOUT: Duration = Duration::from_secs(15);

const LIST_BYTES_MAX: u64 = 64 << 10;
const ANSWER_BYTES_MAX: usize = 2 << 20;

/// Clients for the holders in the administrator's list. Create one for each operation, because it gives up
/// on a holder that was unreachable once.
pub struct Holders<'a> {
    cluster: &'a ClusterClient,
    listed: Vec<HolderClient>,
}

struct HolderClient {
    name: String,
    client: ClusterClient,
    /// The errors of the first call that found the holder unreachable. Later calls fail with them at once.
    outage: OnceLock<Vec<String>>,
}

/// Each listed holder's name, and its answer to one order.
#[derive(Default)]
pub struct Answers(pub(crate) Vec<(String, Result<OrderAnswer, CallError>)>);

impl ClusterClient {
    /// The holders, if the certificate is marked for threshold keys. Fails if it is, but there is
    /// no usable list.
    pub fn holders(&self) -> Result<Option<Holders<'_>>, CallError> {
        self.is_marked.then(|| self.listed_holders()).transpose()
    }

    /// Like [`Self::holders`], but also for a role that has the list without the mark. Such a caller can give
    /// no order, but can ask the nodes on the holders' hosts.
    pub(crate) fn listed_nodes(&self) -> Result<Option<Holders<'_>>, CallError> {
        let has_list = self.is_marked || self.holder_list.exists();
        has_list.then(|| self.listed_holders()).transpose()
    }

    fn listed_holders(&self) -> Result<Holders<'_>, CallError> {
        let file = &self.holder_list;
        let list = read_list(file).map_err(|reason| {
            CallError::NoHolderList(format!(
                "this certificate is for threshold keys, so the list of holders must lie beside it, \
                 as `consigner init` writes it: {}: {reason}",
                file.display()
            ))
        })?;

        let connect = |ListedHolder { name, url }| HolderClient {
            client: Self {
                http: self.http.only_to(&name).answer_bytes_max(ANSWER_BYTES_MAX),
                ..self.only(&url)
            },
            name,
            outage: OnceLock::new(),
        };
        Ok(Holders {
            cluster: self,
            listed: list.into_iter().map(connect).collect(),
        })
    }
}

fn read_list(file: &Path) -> Result<Vec<ListedHolder>, String> {
    let text =
        consigner_base::text::read(file, LIST_BYTES_MAX).map_err(|error| error.to_string())?;
    let HolderList { holders } = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    if !HOLDERS.contains(&holders.len()) {
        return Err(format!(
            "it must list 3 to 7 holders, not {}",
            holders.len()
        ));
    }

    let mut names = BTreeSet::new();
    for ListedHolder { name, url } in &holders {
        if !names.insert(name) {
            return Err(format!("it lists {name} twice"));
        }
        if !url.starts_with("https://") {
            return Err(format!("the URL of {name} must begin with https://"));
        }
    }
    Ok(holders)
}

impl Holders<'_> {
    /// The status of each listed node that answers within the `timeout`. Each comes from a different host.
    pub(crate) async fn statuses(&self, timeout: Duration) -> Vec<ClusterStatus> {
        let calls = self.listed.iter().map(async |holder| {
            let answer = holder.client.get_json(path::CLUSTER_STATUS, timeout).await;
            answer.ok()?.json().ok()
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    pub fn names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.listed.iter().map(|holder| holder.name.as_str())
    }

    /// Asks every holder for its state and its reports on at most `ORDER_KEYS_MAX` keys. With `rewrap`,
    /// each holder first seals its shares under its current master key.
    pub async fn inspect(&self, keys: &[PublicKey], rewrap: bool) -> Answers {
        let keys = keys.to_vec();
        self.order_all(Order::Inspect { keys, rewrap }).await
    }

    /// Has each holder seal its shares under a new key of its own.
    pub async fn renew_own_keys(&self) -> Result<(), CallError> {
        for holder in &self.listed {
            let IgnoredAny = holder.post(path::HOLDER_OWN_KEY, &json!({})).await?;
        }
        Ok(())
    }

    async fn order_all(&self, order: Order) -> Answers {
        self.order_each(vec![order; self.listed.len()]).await
    }

    async fn order_each(&self, orders: Vec<Order>) -> Answers {
        let calls = self.listed.iter().zip(&orders);
        let answers = join_all(calls.map(|(holder, order)| holder.order(order))).await;

        // Reject answers with the same holder id. Otherwise a copied disk, or one dishonest host, would
        // count twice.
        let ids: Vec<_> = answers
            .iter()
            .flatten()
            .map(|answer| answer.holder.id)
            .collect();
        let check_id = |answer: OrderAnswer| {
            if ids.iter().filter(|id| **id == answer.holder.id).count() > 1 {
                let reason = "another holder has the same id; replace the host that is a copy";
                return Err(refusal(reason.to_owned()));
            }
            Ok(answer)
        };

        let answers = answers.into_iter().map(|answer| answer.and_then(check_id));
        Answers(self.names().map(str::to_owned).zip(answers).collect())
    }
}

impl HolderClient {
    async fn order(&self, order: &Order) -> Result<OrderAnswer, CallError> {
        let answer: OrderAnswer = self.post(path::HOLDER, order).await?;
        if answer.keys.len() != order.keys().len() {
            return Err(refusal("its answer does not match the order".to_owned()));
        }
        if answer.id_proof.id() != answer.holder.id {
            let reason = "it claims an id that is not its own; replace that host";
            return Err(refusal(reason.to_owned()));
        }
        Ok(answer)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, CallError> {
        if let Some(reasons) = self.outage.get() {
            return Err(CallError::Unreachable(reasons.clone()));
        }

        let post = || self.client.post_within(path, request, ORDER_TIMEOUT);
        match retry(ORDER_TIMEOUT, is_too_fast, post).await {
            Err(CallError::Unreachable(reasons)) => Err(CallError::Unreachable(
                self.outage.get_or_init(|| reasons).clone(),
            )),
            result => result,
        }
    }
}

impl Answers {
    /// The answers, if every holder gave one.
    pub fn all(&self) -> Result<Vec<&OrderAnswer>, CallError> {
        self.at_least(self.0.len())
    }

    /// Fails unless at least as many holders have answered as it takes to sign.
    pub(crate) fn enough(&self) -> Result<(), CallError> {
        self.at_least(threshold(self.0.len())).map(drop)
    }

    /// The answers of the holders that gave one.
    pub fn received(&self) -> impl Iterator<Item = &OrderAnswer> {
        self.0.iter().flat_map(|(_, answer)| answer)
    }

    /// The received answers, or an error if there are fewer than `needed`.
    pub fn at_least(&self, needed: usize) -> Result<Vec<&OrderAnswer>, CallError> {
        let answers: Vec<_> = self.received().collect();
        if answers.len() >= needed {
            return Ok(answers);
        }

        let mut errors = self
            .0
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().err());
        Err(CallError::Holders {
            reason: format!(
                "{needed} of the {} listed holders must answer, so repair or replace these: {}",
                self.0.len(),
                self.failures(None).join("; ")
            ),
            is_transient: errors.all(CallError::is_transient),
        })
    }

    /// Creates the stop that begins an import. It names these holders as the next ones, so all must have answered.
    fn new_import_stop(&self) -> Result<Stop, CallError> {
        let ids: Vec<_> = self.all()?.iter().map(|answer| answer.holder.id).collect();
        let next = HolderSet::try_from(ids).map_err(|error| refusal(error.to_string()))?;
        Ok(Stop {
            next: Some(next),
            ..new_stop()?
        })
    }

    /// What each holder says about the order's key at this index.
    #[must_use]
    pub fn reports(&self, index: usize) -> Vec<Option<Report>> {
        let report = |answer: &OrderAnswer| {
            let key = answer.keys.get(index)?.as_ref().ok()?;
            Some(Report {
                holder: answer.holder,
                record: key.record.clone(),
                watermarks: key.watermarks,
            })
        };
        self.0
            .iter()
            .map(|(_, answer)| report(answer.as_ref().ok()?))
            .collect()
    }

    /// Names the holders that gave no answer, or refused the key at this index.
    #[must_use]
    pub fn failures(&self, index: Option<usize>) -> Vec<String> {
        let describe = |(name, answer): &(String, Result<OrderAnswer, CallError>)| {
            let reason = match answer {
                Ok(answer) => answer.keys.get(index?)?.as_ref().err()?.to_string(),
                Err(error) => one_line(error),
            };
            Some(format!("holder {name}: {reason}"))
        };
        self.0.iter().filter_map(describe).collect()
    }

    pub(crate) fn names(&self, positions: &[usize]) -> String {
        positions
            .iter()
            .map(|position| self.0[*position].0.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn describe(&self, index: usize, obstacle: &Obstacle) -> String {
        let mut reasons = self.failures(Some(index));
        match obstacle {
            Obstacle::TooFew { ahead, .. } if ahead.is_empty() => {}
            Obstacle::TooFew { ahead, .. } => reasons.push(format!(
                "holder {} claims a signature in the future: its clock was wrong, or it was broken \
                 into. Replace that host",
                self.names(ahead)
            )),
            Obstacle::OtherHolders { named_by } => reasons.push(format!(
                "according to {}, the key has other holders, which may still sign. Check the list \
                 of holders. If every holder that it no longer lists is stopped for good, and all \
                 that it lists answer, pass --old-holders-stopped",
                self.names(named_by)
            )),
        }
        reasons.join("; ")
    }
}

/// Creates a stop that names no next holders, as a deletion needs it. An import fills them in.
fn new_stop() -> Result<Stop, CallError> {
    let mut id = [0; OrderId::LENGTH];
    getrandom::fill(&mut id).map_err(|error| CallError::Crypto(error.to_string()))?;
    Ok(Stop {
        id: OrderId(id),
        at_ms: now_ms(),
        next: None,
    })
}

const fn is_too_fast(error: &CallError) -> bool {
    matches!(
        error,
        CallError::Status {
            status: StatusCode::TOO_MANY_REQUESTS,
            ..
        }
    )
}

pub(crate) fn parse_history(text: impl AsRef<[u8]>) -> Result<Interchange, CallError> {
    Interchange::parse(text).map_err(|error| refusal(one_line(&error)))
}

const fn refusal(reason: String) -> CallError {
    CallError::Holders {
        reason,
        is_transient: false,
    }
}

fn key_error(key: &PublicKey, reason: String) -> KeyStatus {
    KeyStatus {
        pubkey: Some(key.to_string()),
        status: "error".to_owned(),
        message: Some(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(names: &str, scheme: &str) -> Result<Vec<ListedHolder>, String> {
        let holder = |name| json!({"name": name, "url": format!("{scheme}://{name}:9000")});
        let list = json!({"holders": names.split(' ').map(holder).collect::<Vec<_>>()});
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, list.to_string()).unwrap();
        read_list(file.path())
    }

    /// A holder that is listed twice would count twice towards a quorum, and get two shares.
    #[test]
    fn a_list_names_three_to_seven_holders_once_each_and_with_tls() {
        assert_eq!(read("a b c", "https").unwrap().len(), 3);

        for (names, scheme, reason) in [
            ("a b", "https", "not 2"),
            ("a b c d e f g h", "https", "not 8"),
            ("a b c a", "https", "lists a twice"),
            ("a b c", "http", "must begin with https://"),
        ] {
            let refused = read(names, scheme).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
