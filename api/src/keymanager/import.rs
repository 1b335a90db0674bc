//! What both ways of importing keys share: what comes along with the keys, which of them are taken, and one line per key.
//!
//! Histories are merged before any key is enabled.

use super::{IMPORT_SETTLE, note_unreached};
use crate::admission::{Reach, now_ms};
use crate::app::{App, Shared};
use crate::audit::{self, Actor};
use crate::error::ApiError;
use crate::history::{check_future, merge, rises};
use crate::key_floor::KeyFloor;
use crate::key_import::{self, Candidate, ImportResult, ImportStatus, Origin, Wish};
use crate::offload::compute;
use consigner_base::error::one_line;
use consigner_keys::SecretKey;
use consigner_rules::interchange::{Interchange, InterchangeError};
use consigner_rules::policy::{AdminVerb, Operation};
use consigner_rules::slashing::History;
use consigner_rules::{HistoryImport, PublicKey, Root, State};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// What became of one key; `pubkey` is for the operator's import only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pubkey: Option<PublicKey>,
    pub(crate) status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<String>,
    /// For the audit.
    #[serde(skip)]
    pub(crate) log_index: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Status {
    Imported,
    Duplicate,
    Error,
}

/// The chain of the cluster.
pub(crate) fn genesis_root(shared: &Shared) -> Result<Root, ApiError> {
    let root = shared.app.cluster.read(|state| state.identity().map(|identity| identity.genesis_validators_root));
    root.ok_or_else(|| ApiError::Unavailable("the cluster is not initialised yet".to_owned()))
}

/// What a call says of its keys.
#[derive(Debug, Default)]
pub(crate) struct Along {
    /// What they signed elsewhere.
    histories: BTreeMap<PublicKey, HistoryImport>,
    /// Whether it says anything of what they signed.
    has_file: bool,
    /// Those whose records prove that two signers ran.
    two_signers: BTreeSet<PublicKey>,
    /// Those that come in although something speaks against it: who calls knows that no other signer has them.
    accepted: BTreeSet<PublicKey>,
}

impl Along {
    /// Reads the history that comes with keys, all of it or none.
    ///
    /// # Errors
    /// 400 for a text that is not EIP-3076 or is for another chain.
    pub(crate) fn read(text: Option<&str>, accepted: BTreeSet<PublicKey>, root: &Root) -> Result<Self, ApiError> {
        let Some(text) = text else { return Ok(Self { accepted, ..Self::default() }) };
        let refuse = |why: InterchangeError| ApiError::BadRequest(format!("slashing_protection: {}", one_line(&why)));
        let file = Interchange::parse(text.as_bytes()).map_err(refuse)?;
        file.check_genesis(root).map_err(refuse)?;
        let doubted = file.report().into_iter().filter(|report| report.two_signers);
        Ok(Self {
            histories: file.reduce().into_iter().map(|history| (history.public_key, history)).collect(),
            has_file: true,
            two_signers: doubted.map(|report| report.public_key).collect(),
            accepted,
        })
    }

    /// Merges what is known of these keys before any of them is enabled, also of those that did not open: a repetition
    /// without the history must not find them without one. Answers what was not merged, and why.
    ///
    /// Who may import a key may say what it signed. Of a key that is held already, that could keep it from signing, and
    /// needs the right to import histories.
    ///
    /// # Errors
    /// 503 when nothing was merged.
    async fn merge(
        &self,
        shared: &Shared,
        reach: &Reach<'_>,
        still: Still<'_>,
        actor: &Actor,
        keys: &BTreeSet<PublicKey>,
    ) -> Result<NotMerged, ApiError> {
        let app = &shared.app;
        let mut not_merged = NotMerged::new();
        let mut rising = Vec::new();
        for history in keys.iter().filter_map(|key| self.histories.get(key)) {
            let key = history.public_key;
            if !app.cluster.read(|state| rises(state, history)) {
                continue;
            }
            match check_future(app, [history]) {
                Ok(()) => rising.push(key),
                Err(why) => {
                    let cure = "if that is meant, merge it first: consigner history import --allow-future";
                    not_merged.insert(key, format!("{why}; {cure}"));
                }
            }
        }
        let (held, others): (Vec<PublicKey>, Vec<PublicKey>) =
            app.cluster.read(|state| rising.into_iter().partition(|key| state.holds(key)));
        let mut may_merge = reach.among(others);
        may_merge.extend(reach.with(Operation::Admin(AdminVerb::HistoryImport)).among(held.clone()));
        let refused = held.into_iter().filter(|key| !may_merge.contains(key));
        let why = "it is held already, and signs on without what it has signed elsewhere: merging that needs the right \
                   admin.history-import";
        not_merged.extend(refused.map(|key| (key, why.to_owned())));
        if may_merge.is_empty() {
            return Ok(not_merged);
        }
        let begun = &format!("{} validators, with their keys", may_merge.len());
        let event = audit::Event::new(actor, audit::Operation::HistoryImport, audit::Outcome::Begun, begun);
        app.audit.begin(&event).await?;
        let histories = may_merge.iter().filter_map(|key| self.histories.get(key)).cloned().collect();
        let merged = merge(&app.cluster, still, histories).await;
        let failure = merged.as_ref().err().map(|why| one_line(why));
        let outcome = if failure.is_some() { audit::Outcome::Failed } else { audit::Outcome::Done };
        let reason = failure.as_deref().unwrap_or(begun);
        app.audit.conclude(&audit::Event { outcome, reason, ..event }).await?;
        not_merged.extend(merged?.into_iter().filter_map(|(key, merged)| Some((key, merged.err()?))));
        Ok(not_merged)
    }

    /// What speaks against each of these keys.
    pub(crate) fn objections(&self, shared: &Shared, reach: &Reach<'_>, keys: &[PublicKey]) -> Vec<Option<String>> {
        let reached: BTreeSet<PublicKey> = reach.among(keys.to_vec()).into_iter().collect();
        let floor = &shared.app.key_floor;
        shared.app.cluster.read(|state| {
            let objection = |key: &PublicKey| {
                if reached.contains(key) { self.objection(floor, state, key) } else { Some(reach.denial(state, key)) }
            };
            keys.iter().map(objection).collect()
        })
    }

    /// What speaks against a key that the cluster does not hold, if anything does.
    fn objection(&self, floor: &KeyFloor, state: &State, key: &PublicKey) -> Option<String> {
        if self.accepted.contains(key) || state.holds(key) {
            return None;
        }
        let knows_since = |signed: &History| match self.histories.get(key) {
            Some(history) => signed.is_covered_by(history) && floor.too_old(history, now_ms()).is_none(),
            // It never signed, and the file of its deletion could not name it.
            None => self.has_file && *signed == History::default(),
        };
        if state.validator(key).is_some_and(|known| known.deletions > 0 && !knows_since(&known.history)) {
            return Some(
                "it was deleted here and may sign elsewhere by now: import it with what it has signed since \
                 (slashing_protection); if no other signer has it, name it in \"accept\" (--accept)"
                    .to_owned(),
            );
        }
        self.rival(key).map(|rival| format!("{rival}, then name the key in \"accept\" (--accept)"))
    }

    /// What is to be said of another signer, if the records prove one.
    fn rival(&self, key: &PublicKey) -> Option<String> {
        let is_doubted = self.two_signers.contains(key) && !self.accepted.contains(key);
        is_doubted.then(|| "its slashing protection proves that two signers ran with it: stop the other one".to_owned())
    }
}

/// Keys whose history was not merged, and why.
type NotMerged = BTreeMap<PublicKey, String>;

/// Secrets with their public keys: deriving one takes 100 us.
///
/// # Errors
/// 500: it panicked.
pub(crate) async fn named(secrets: Vec<SecretKey>) -> Result<Vec<(PublicKey, SecretKey)>, ApiError> {
    compute(move || secrets.into_iter().map(|secret| (secret.public_key(), secret)).collect()).await
}

/// Whether the caller may still do what it asked for.
pub(crate) type Still<'a> = &'a (dyn Fn() -> Result<(), ApiError> + Send + Sync);

/// Keys that come in together.
pub(crate) struct Import<'a> {
    shared: &'a Shared,
    reach: Reach<'a>,
    wish: &'a Wish,
    origin: Origin<'a>,
    along: &'a Along,
    not_merged: NotMerged,
}

impl<'a> Import<'a> {
    /// Merges what is known of `keys`, whether or not they open; then they can be imported.
    ///
    /// # Errors
    /// 503; nothing was imported.
    pub(crate) async fn begin(
        shared: &'a Shared,
        (reach, still): (Reach<'a>, Still<'_>),
        (wish, origin): (&'a Wish, Origin<'a>),
        along: &'a Along,
        keys: &BTreeSet<PublicKey>,
    ) -> Result<Self, ApiError> {
        let not_merged = along.merge(shared, &reach, still, origin.actor, keys).await?;
        Ok(Self { shared, reach, wish, origin, along, not_merged })
    }

    /// Imports the keys that nothing speaks against; one line per secret, in order.
    ///
    /// # Errors
    /// 503: the audit could not be written.
    pub(crate) async fn secrets(&self, named: Vec<(PublicKey, SecretKey)>) -> Result<Vec<Line>, ApiError> {
        let keys: Vec<PublicKey> = named.iter().map(|(key, _)| *key).collect();
        let objections = self.objections(&keys);
        let taken = named.into_iter().zip(&objections).filter(|(_, objection)| objection.is_none());
        let candidate = |((public_key, secret), _): ((PublicKey, SecretKey), _)| {
            let history = self.along.histories.get(&public_key).cloned();
            Candidate { public_key, secret, history }
        };
        let candidates = taken.map(candidate).collect();
        let app = &self.shared.app;
        let asked = (self.wish, &self.origin);
        let results = key_import::import(&app.cluster, &app.custody, &app.key_floor, asked, candidates).await?;
        let mut results = results.into_iter();
        let line = |(key, objection): (PublicKey, Option<String>)| match objection {
            Some(why) => line(key, Err(why)),
            None => results.next().map_or_else(|| line(key, Err("no outcome".to_owned())), |result| self.line(result)),
        };
        Ok(keys.into_iter().zip(objections).map(line).collect())
    }

    /// The lines of keys that are held already: nothing was decrypted.
    pub(crate) fn held(&self, keys: Vec<PublicKey>) -> Vec<Line> {
        let objections = self.objections(&keys);
        let held = |(key, objection): (PublicKey, Option<String>)| match objection {
            Some(why) => line(key, Err(why)),
            None => Line { message: self.along.rival(&key), ..line(key, Ok(Status::Duplicate)) },
        };
        keys.into_iter().zip(objections).map(held).collect()
    }

    /// The line of a key that did not open.
    pub(crate) fn failed(&self, public_key: Option<PublicKey>, why: String) -> Line {
        match public_key.and_then(|key| self.not_merged.get(&key)) {
            Some(not_merged) => nameless(format!("{why}; what it has signed was not merged: {not_merged}")),
            None => nameless(why),
        }
    }

    fn objections(&self, keys: &[PublicKey]) -> Vec<Option<String>> {
        let objections = self.along.objections(self.shared, &self.reach, keys);
        keys.iter().zip(objections).map(|(key, why)| self.not_merged.get(key).cloned().or(why)).collect()
    }

    /// The line of a key that was proposed.
    fn line(&self, result: ImportResult) -> Line {
        let ImportResult { public_key, status: became, log_index, note } = result;
        let is_missing = self.along.has_file && !self.along.histories.contains_key(&public_key);
        let rival = self.along.rival(&public_key).filter(|_| became == ImportStatus::Duplicate);
        let note = note.or(rival).or_else(|| {
            let is_new = became == ImportStatus::Imported;
            (is_new && is_missing).then(|| "the slashing protection has no record of it".to_owned())
        });
        let line = line(public_key, status(became));
        Line { log_index, message: line.message.or(note), ..line }
    }
}

/// The outcome of one import in the words of the API.
fn status(status: ImportStatus) -> Result<Status, String> {
    match status {
        ImportStatus::Imported => Ok(Status::Imported),
        ImportStatus::Duplicate => Ok(Status::Duplicate),
        ImportStatus::Failed(why) => Err(why),
    }
}

/// A line about a key that is known by name.
pub(crate) fn line(public_key: PublicKey, status: Result<Status, String>) -> Line {
    let (status, message) = status.map_or_else(|why| (Status::Error, Some(why)), |status| (status, None));
    Line { pubkey: Some(public_key), status, message, log_index: None }
}

/// A line about a key that nobody can name.
pub(crate) const fn nameless(why: String) -> Line {
    Line { pubkey: None, status: Status::Error, message: Some(why), log_index: None }
}

/// Tells the audit what became of each key.
///
/// # Errors
/// 503; the call may be repeated.
pub(crate) async fn conclude(app: &App, actor: &Actor, lines: &[Line]) -> Result<(), ApiError> {
    let event = |line| {
        let (outcome, reason) = told(line);
        let event = audit::Event::new(actor, audit::Operation::KeyImport, outcome, reason);
        audit::Event { log_index: line.log_index, ..event.about(line.pubkey.as_ref()) }
    };
    Ok(app.audit.conclude_all(lines.iter().map(event)).await?)
}

fn told(line: &Line) -> (audit::Outcome, &str) {
    match line.status {
        Status::Imported => (audit::Outcome::Done, "imported"),
        Status::Duplicate => (audit::Outcome::Unchanged, "held already"),
        Status::Error => (audit::Outcome::Failed, line.message.as_deref().unwrap_or_default()),
    }
}

/// Waits until every member in contact holds the keys, so that the next request may go to any of them. A member whose
/// sealer is away does not hold up the others; of this node, the lines say which keys it could not open.
///
/// # Errors
/// 503; the keys are in the cluster, and the call may be repeated.
pub(crate) async fn acknowledge(app: &App, lines: &mut [Line]) -> Result<(), ApiError> {
    let count = lines.iter().filter(|line| line.status != Status::Error).count();
    if count == 0 {
        return Ok(());
    }
    match app.cluster.settle(IMPORT_SETTLE).await {
        Ok(settlement) => {
            note_unreached(&settlement.unreached, "import");
            note_unopened(app, lines);
            Ok(())
        }
        Err(why) => Err(ApiError::Unavailable(format!(
            "{count} keys are held by the cluster, but not every member in contact has opened them yet; repeat the \
             call: {why}"
        ))),
    }
}

/// The status stays what it is: the cluster holds the key, and other nodes sign with it.
fn note_unopened(app: &App, lines: &mut [Line]) {
    let Some(trouble) = app.custody.status().trouble() else { return };
    for line in lines.iter_mut().filter(|line| line.status != Status::Error) {
        if line.pubkey.is_some_and(|key| !app.keyring.contains(&key)) {
            line.message = Some(format!("the cluster holds it, but this node has not opened it: {trouble}"));
        }
    }
}
