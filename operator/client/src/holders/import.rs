//! Imports threshold keys. This is the only place where shares are made.
//!
//! An import stops the key at the holders, gives them new shares, and records the key in the log. A stopped key
//! signs nothing until it has shares again, so the import first checks that the holders would accept it. The
//! repair of a key that can sign sets no floor at its old holders, and leaves the log as it is.

use super::{Answers, Holders, key_error, parse_history, refusal};
use crate::keys::{self, ImportTerms};
use crate::{CallError, RETRY_TIMEOUT, retry};
use consigner_base::error::{Context as _, Error, one_line};
use consigner_base::time::now_ms;
use consigner_keys::SecretKey;
use consigner_keys::keyholder::Parcel;
use consigner_keys::keyholder::shares::{ORDER_KEYS_MAX, Order, OrderAnswer};
use consigner_keys::memory::scrubbed;
use consigner_keys::threshold::split;
use consigner_rules::clock::{SlotClock, is_dated_ahead};
use consigner_rules::slashing::{Floor, History};
use consigner_rules::threshold::Stop;
use consigner_rules::threshold::census::{doubts_listing, floor_keepers, spare_holders};
use consigner_rules::threshold::command::{Report, check_import, is_timely, may_sign_elsewhere};
use consigner_rules::threshold::holder::{OrderRefusal, Waivers};
use consigner_rules::threshold::resume::Bounds;
use consigner_rules::{Epoch, HistoryImport, PublicKey};
use consigner_wire::{Data, KeyStatus, path};
use http::StatusCode;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::time::Duration;

const DELETED: &str = "the key was deleted here and may have signed elsewhere since: import it with its \
    up-to-date signing history (--slashing-protection). If no other signer has the key, pass it \
    with --accept";

const IN_FUTURE: &str = "the key's history ends over an hour in the future, and holders would never sign before \
    then. Check where the file came from. If the key has not really signed that, import it without \
    the file; the holders keep their own records";

const STOPPED: &str = "the key may not sign until the command is repeated";

/// The time that the orders of one batch are assumed to take, when predicting the floor of its keys.
const BATCH_MS: u64 = 5_000;

/// The longest wait for the end of an epoch before a batch. With slots of 12 s, the wait is at most 25 s.
/// The limit guards against a holder that lies about the chain's clock.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A key on its way to the holders.
struct Candidate<'a> {
    secret: &'a SecretKey,
    terms: KeyTerms,
}

/// What the orders say about one key.
struct KeyTerms {
    /// The history that the operator gave. After the stop, it includes the holders' watermarks.
    history: HistoryImport,
    /// What the operator asserts with the stop, for each listed holder in turn.
    waivers: Vec<Waivers>,
    /// The positions of the holders that keep their floors. Empty unless the key can sign on through a repair.
    floor_keepers: Vec<usize>,
}

impl Candidate<'_> {
    const fn key(&self) -> PublicKey {
        self.terms.history.public_key
    }
}

/// The keys that cannot be imported, with the reasons.
type Failures = BTreeMap<PublicKey, String>;

/// The result of rehearsing the import of one batch, before any key is stopped.
struct Plan {
    /// How long to wait before stopping keys that sign and get new floors.
    pause: Option<Duration>,
    stop: Stop,
    ready: BTreeMap<PublicKey, KeyTerms>,
    /// The keys in `ready` that cannot sign now, because too few holders have a share.
    without_shares: Vec<PublicKey>,
    failures: Failures,
}

impl Holders<'_> {
    /// Implements [`keys::import`] for threshold keys. Every key gets new shares, even if it has some already.
    pub(crate) async fn import(
        &self,
        secrets: &[&SecretKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, CallError> {
        if secrets.is_empty() {
            self.inspect(&[], true).await.all()?;
            return keys::record_shared(self.cluster, &[], terms).await;
        }

        if let Some(bounds) = Bounds::before_dealing(&self.resume_floors().await) {
            self.bound_floor(bounds).await?;
        }

        let mut statuses = Vec::with_capacity(secrets.len());
        for batch in secrets.chunks(ORDER_KEYS_MAX) {
            statuses.extend(self.import_batch(batch, terms).await?);
        }
        Ok(statuses)
    }

    /// Implements [`keys::objections`] for threshold keys: returns the keys that an import would refuse, with
    /// the reasons.
    pub(crate) async fn objections(
        &self,
        keys: &[PublicKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, CallError> {
        let mut failures = Failures::new();
        for batch in keys.chunks(ORDER_KEYS_MAX) {
            failures.extend(self.plan(batch, terms, false).await?.failures);
        }
        Ok(failures
            .into_iter()
            .map(|(key, reason)| key_error(&key, reason))
            .collect())
    }

    async fn import_batch(
        &self,
        secrets: &[&SecretKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, CallError> {
        let keys: Vec<_> = secrets.iter().map(|secret| secret.public_key()).collect();
        let mut plan = self.plan(&keys, terms, true).await?;
        if let Some(pause) = plan.pause {
            tokio::time::sleep(pause).await;
            plan = self.plan(&keys, terms, true).await?;
        }

        self.hold(&plan.without_shares).await?;

        let Plan {
            stop,
            mut ready,
            mut failures,
            ..
        } = plan;
        let candidates = keys.iter().zip(secrets).filter_map(|(key, secret)| {
            let terms = ready.remove(key)?;
            Some(Candidate { secret, terms })
        });

        let (answers, stopped) = self
            .stop_for_import(&stop, candidates.collect(), &mut failures)
            .await;
        let holders = answers.all().map_err(|error| CallError::Holders {
            reason: format!("these keys may not sign until the command is repeated: {error}"),
            is_transient: error.is_transient(),
        })?;
        let dealt = self
            .deal(&stop, &holders, &stopped, terms.justified_epoch)
            .await;
        failures.extend(dealt.map_err(|error| CallError::Crypto(format!("{STOPPED}: {error}")))?);

        // The log lists a repaired key already. Recording it again would only set a floor there.
        let (repaired, others): (Vec<_>, Vec<_>) = stopped
            .iter()
            .partition(|candidate| !candidate.terms.floor_keepers.is_empty());

        // Record a key even if one holder has missed its share, because the others can sign. A split is the
        // exception: its record erases the whole key, so it waits until every holder has its share.
        let mut dealt: Vec<_> = others.into_iter().map(Candidate::key).collect();
        dealt.retain(|key| !(terms.splits_whole_keys && failures.contains_key(key)));
        let record = || self.record(&dealt, terms);
        let recorded = retry(RETRY_TIMEOUT, CallError::is_transient, record).await;
        let recorded = recorded.map_err(|error| CallError::Holders {
            reason: format!(
                "the holders have their shares, but the log has not confirmed the keys: {}",
                one_line(&error)
            ),
            is_transient: error.is_transient(),
        })?;

        let mut statuses: BTreeMap<_, _> = dealt.into_iter().zip(recorded).collect();
        statuses.extend(repaired.into_iter().map(|candidate| {
            let status = KeyStatus {
                pubkey: Some(candidate.key().to_string()),
                status: "imported".to_owned(),
                message: None,
            };
            (candidate.key(), status)
        }));
        statuses.extend(
            failures
                .into_iter()
                .map(|(key, reason)| (key, key_error(&key, reason))),
        );
        Ok(keys.iter().map(|key| statuses[key].clone()).collect())
    }

    /// Asks the cluster for a doppelganger hold on keys that lack shares, because another signer may have
    /// taken over while they were silent. The nodes cannot find these keys themselves, since none sees the
    /// other holders' shares.
    async fn hold(&self, keys: &[PublicKey]) -> Result<(), CallError> {
        if keys.is_empty() {
            return Ok(());
        }
        let request = Data {
            data: keys.to_vec(),
        };
        match self.cluster.post(path::HOLDER_HOLDS, &request).await {
            // A cluster with a node of 0.5.0 has no holds.
            Ok(IgnoredAny)
            | Err(CallError::Status {
                status: StatusCode::NOT_FOUND,
                ..
            }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Lists the keys in the log, and returns one result for each.
    async fn record(
        &self,
        keys: &[PublicKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, CallError> {
        let mut statuses = keys::record_shared(self.cluster, keys, terms).await?;
        let is_listed = |key: &KeyStatus| matches!(key.status.as_str(), "imported" | "duplicate");

        let mut listed = Vec::new();
        for (key, status) in keys.iter().zip(&mut statuses) {
            if is_listed(status) {
                // The node may call the key a duplicate, but it has new shares, so report it as imported.
                "imported".clone_into(&mut status.status);
                listed.push(*key);
            } else {
                let reason = status.message.take().unwrap_or_default();
                *status = key_error(key, format!("{}: {reason}", self.cluster.last_endpoint()));
            }
        }
        self.confirm(async |node| {
            Ok(keys::record_shared(node, &listed, terms)
                .await?
                .iter()
                .all(is_listed))
        })
        .await?;
        Ok(statuses)
    }

    async fn objections_of_log(
        &self,
        keys: &[PublicKey],
        terms: ImportTerms<'_>,
    ) -> Result<Failures, CallError> {
        let answers = self.inspect(keys, false).await;
        let mut groups: BTreeMap<bool, Vec<PublicKey>> = BTreeMap::new();
        for (index, key) in keys.iter().enumerate() {
            let is_repairable = terms
                .repairable
                .is_some_and(|repairable| repairable.contains(key));
            let is_doubted = doubts_listing(&answers.reports(index), is_repairable);
            groups.entry(is_doubted).or_default().push(*key);
        }

        let mut failures = Failures::new();
        for (doubts_listing, keys) in groups {
            let terms = ImportTerms {
                doubts_listing,
                ..terms
            };
            failures.extend(self.nodes_objections(&keys, terms).await?);
        }
        Ok(failures)
    }

    /// Asks the endpoint and all listed nodes which keys they would refuse. Only the log knows of a key that was
    /// deleted while keys were whole, and one node could hide that, so any node's objection counts.
    async fn nodes_objections(
        &self,
        keys: &[PublicKey],
        terms: ImportTerms<'_>,
    ) -> Result<Failures, CallError> {
        let first = keys::node_objections(self.cluster, keys, terms).await?;
        let endpoint = self.cluster.last_endpoint();
        let answers = self
            .ask_nodes(async |node| keys::node_objections(node, keys, terms).await)
            .await;
        answers.check_witnesses(&format!("that {endpoint} may take this import"))?;

        let mut objectors: BTreeMap<PublicKey, BTreeMap<String, Vec<String>>> = BTreeMap::new();
        for (name, objections) in [(endpoint, first)].into_iter().chain(answers.received) {
            for KeyStatus {
                pubkey, message, ..
            } in objections
            {
                if let Some(key) = pubkey
                    .and_then(|text| text.parse().ok())
                    .filter(|key| keys.contains(key))
                {
                    let reasons = objectors.entry(key).or_default();
                    reasons
                        .entry(message.unwrap_or_default())
                        .or_default()
                        .push(name.clone());
                }
            }
        }

        let describe = |(reason, names): (String, Vec<String>)| {
            format!("{reason} (according to {})", names.join(", "))
        };
        let failures = objectors.into_iter().map(|(key, reasons)| {
            (
                key,
                reasons
                    .into_iter()
                    .map(describe)
                    .collect::<Vec<_>>()
                    .join("; "),
            )
        });
        Ok(failures.collect())
    }

    async fn plan(
        &self,
        keys: &[PublicKey],
        terms: ImportTerms<'_>,
        rewrap: bool,
    ) -> Result<Plan, CallError> {
        let mut keys = keys.to_vec();
        keys.sort_unstable();
        keys.dedup();

        let file = terms.history.map(parse_history).transpose()?;
        let histories = file.iter().flat_map(|interchange| interchange.reduce());
        let mut histories: BTreeMap<_, _> = histories
            .map(|history| (history.public_key, history))
            .collect();

        // Ask the nodes first, because a refusal would come too late once the holders have their shares.
        let mut failures = self.objections_of_log(&keys, terms).await?;
        keys.retain(|key| !failures.contains_key(key));

        // Date the stop before reading the reports, so that it is superseded by any order that they do not show.
        let at_ms = now_ms();
        let answers = self.inspect(&keys, rewrap).await;
        let stop = Stop {
            at_ms,
            ..answers.new_import_stop()?
        };
        self.check_same_ids(&answers)?;

        let mut ready = BTreeMap::new();
        let mut without_shares = Vec::new();
        let mut pause = None;
        for (index, key) in keys.into_iter().enumerate() {
            let reports = answers.reports(index);
            let floor_keepers = self.floor_keepers(&key, &reports, terms);
            if floor_keepers.is_empty() {
                let with_share = reports
                    .iter()
                    .flatten()
                    .find(|report| report.record.share.is_some());
                pause = pause.or_else(|| rest_of_epoch(with_share?.holder.clock?, now_ms()));
            }

            let history = histories
                .remove(&key)
                .unwrap_or_else(|| History::default().as_import(key));
            match self.rehearse(&answers, index, &stop, &history, terms) {
                Ok(waivers) => {
                    let terms = KeyTerms {
                        history,
                        waivers,
                        floor_keepers,
                    };
                    ready.insert(key, terms);
                    if spare_holders(&reports, 0).is_none() {
                        without_shares.push(key);
                    }
                }
                Err(reason) => drop(failures.insert(key, reason)),
            }
        }
        Ok(Plan {
            pause,
            stop,
            ready,
            without_shares,
            failures,
        })
    }

    /// The holders that keep their floors. Any other import than a repair may bring the key from another signer.
    fn floor_keepers(
        &self,
        key: &PublicKey,
        reports: &[Option<Report>],
        terms: ImportTerms<'_>,
    ) -> Vec<usize> {
        let is_repair = terms.repairable.is_some_and(|keys| keys.contains(key))
            && !terms.splits_whole_keys
            && !terms.accept.contains(key);
        if !is_repair {
            return Vec::new();
        }
        floor_keepers(
            reports,
            terms.history.is_some(),
            self.cluster.are_old_holders_stopped,
        )
    }

    /// Fails if a holder's id differs from the one that this client first saw. Each import makes the holders
    /// remember its set of ids, so a holder that took a new id for each attempt could fill the others' records.
    fn check_same_ids(&self, answers: &Answers) -> Result<(), CallError> {
        let ids: Vec<_> = answers.received().map(|answer| answer.holder.id).collect();
        let first = self.cluster.holder_ids.get_or_init(|| ids.clone());
        match self.names().zip(&ids).find(|(_, id)| !first.contains(id)) {
            Some((name, _)) => Err(refusal(format!(
                "holder {name} has changed its id during this command. Repeat the command if that host was \
                 replaced meanwhile, and otherwise replace it"
            ))),
            None => Ok(()),
        }
    }

    /// Applies the holders' own rules to their reports on the key at `index`, so that no key is stopped for
    /// an import that they would refuse. Returns the waivers for each holder.
    fn rehearse(
        &self,
        answers: &Answers,
        index: usize,
        stop: &Stop,
        history: &HistoryImport,
        terms: ImportTerms<'_>,
    ) -> Result<Vec<Waivers>, String> {
        let are_others_stopped = self.cluster.are_old_holders_stopped;
        let reports = answers.reports(index);
        check_import(&reports, history, are_others_stopped)
            .map_err(|obstacle| answers.describe(index, &obstacle))?;

        if !is_timely(&reports, history) {
            return Err(IN_FUTURE.to_owned());
        }

        let is_accepted = terms.accept.contains(&history.public_key);
        if !is_accepted && may_sign_elsewhere(&reports, terms.history.map(|_| history)) {
            let has_deletion = |position: &usize| {
                let report = reports[*position].as_ref();
                report.is_some_and(|report| report.record.deleted_at_ms().is_some())
            };
            let witnesses: Vec<_> = (0..reports.len()).filter(has_deletion).collect();
            return Err(format!(
                "{DELETED} (according to {})",
                answers.names(&witnesses)
            ));
        }

        let mut all_waivers = Vec::new();
        for (name, mut report) in self.names().zip(reports.into_iter().flatten()) {
            // A holder whose clock is ahead would give the key a floor in the future.
            if is_dated_ahead(report.holder.now_ms / 1000, now_ms()) {
                return Err(format!("holder {name}: {}", OrderRefusal::ClocksDiffer));
            }

            let waivers = Waivers {
                deleted_at_ms: report.record.deleted_at_ms(),
                are_others_stopped,
            };
            let stopped = report.record.stop(&report.holder, stop, waivers);
            stopped.map_err(|refusal| format!("holder {name}: {refusal}"))?;
            all_waivers.push(waivers);
        }
        Ok(all_waivers)
    }

    /// Orders every holder to stop the candidates. Returns the answers, and the keys that can no longer sign, with
    /// the holders' watermarks merged into their histories. The other keys are added to `failures`.
    async fn stop_for_import<'a>(
        &self,
        stop: &Stop,
        candidates: Vec<Candidate<'a>>,
        failures: &mut Failures,
    ) -> (Answers, Vec<Candidate<'a>>) {
        let order_for = |holder: usize| Order::Stop {
            stop: stop.clone(),
            keys: candidates
                .iter()
                .map(|candidate| (candidate.key(), candidate.terms.waivers[holder]))
                .collect(),
        };
        let answers = self
            .order_each((0..self.listed.len()).map(order_for).collect())
            .await;

        let mut stopped = Vec::new();
        for (index, mut candidate) in candidates.into_iter().enumerate() {
            let reports = answers.reports(index);
            match check_import(
                &reports,
                &candidate.terms.history,
                self.cluster.are_old_holders_stopped,
            ) {
                Ok(history) => {
                    candidate.terms.history = history;
                    stopped.push(candidate);
                }
                Err(obstacle) => {
                    let reason = format!("{STOPPED}: {}", answers.describe(index, &obstacle));
                    failures.insert(candidate.key(), reason);
                }
            }
        }
        (answers, stopped)
    }

    /// Splits each stopped key, and sends each holder its share, encrypted to that holder. Returns the keys
    /// for which some holder has not confirmed its share.
    async fn deal(
        &self,
        stop: &Stop,
        holders: &[&OrderAnswer],
        stopped: &[Candidate<'_>],
        justified: Option<Epoch>,
    ) -> Result<Failures, Error> {
        let mut parcels = vec![Vec::new(); holders.len()];
        let mut share_keys = vec![Vec::new(); holders.len()];
        for Candidate { secret, terms } in stopped {
            let history = &terms.history;
            let shares = split(secret, u8::try_from(holders.len())?)?;
            for (holder, (name, answer)) in self.names().zip(holders).enumerate() {
                let id = stop.share_of(answer.holder.id);
                let id = id.with_context(|| format!("holder {name} has changed its id"))?;
                let share = &shares[usize::from(id.position) - 1];

                let parcel = scrubbed(|| {
                    share_keys[holder].push(share.public_key());
                    Parcel::of_secret(&history.public_key, share, &answer.recipient)
                });
                parcels[holder].push((
                    history.clone(),
                    parcel.with_context(|| format!("holder {name}"))?,
                ));
            }
        }

        let orders = parcels.into_iter().enumerate().map(|(holder, shares)| {
            let kept = stopped.iter().filter(|candidate| {
                holders[holder].can_keep_floors && candidate.terms.floor_keepers.contains(&holder)
            });
            Order::Accept {
                stop: stop.clone(),
                justified,
                shares,
                kept_floors: kept.map(Candidate::key).collect(),
            }
        });
        let answers = self.order_each(orders.collect()).await;

        let mut failures = Failures::new();
        for (index, candidate) in stopped.iter().enumerate() {
            let mut reasons = answers.failures(Some(index));
            for ((name, answer), share_keys) in answers.0.iter().zip(&share_keys) {
                if let Ok(Ok(report)) = answer.as_ref().map(|answer| &answer.keys[index])
                    && report.share_key != Some(share_keys[index])
                {
                    reasons.push(format!(
                        "holder {name} has not kept the share that it was given"
                    ));
                }
            }
            if !reasons.is_empty() {
                let reason = format!("{STOPPED}: {}", reasons.join("; "));
                failures.insert(candidate.key(), reason);
            }
        }
        Ok(failures)
    }
}

/// Returns the rest of this epoch as the time to wait, if an import's floor would already cover the next
/// epoch. Waiting lets the keys do this epoch's last duties, and they resume no later.
fn rest_of_epoch(clock: SlotClock, now_ms: u64) -> Option<Duration> {
    let last_lost =
        |at_ms: u64| Some(Floor::covering(clock, at_ms.saturating_add(BATCH_MS))?.target);
    let next_ms = clock.epoch_start_ms(clock.epoch_at(now_ms) + 1);

    let pause = Duration::from_millis(next_ms.saturating_sub(now_ms));
    (last_lost(now_ms)? == last_lost(next_ms)? && pause <= PAUSE_MAX).then_some(pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_waits_only_if_the_next_epoch_is_lost_anyway() {
        let mainnet = SlotClock::new(0, 12_000, 32).unwrap();
        let pause_at =
            |second: u64| rest_of_epoch(mainnet, second * 1000).map(|rest| rest.as_secs());
        assert_eq!(
            [0, 358, 359, 383, 384].map(pause_at),
            [None, None, Some(25), Some(1), None]
        );

        let endless_slots = SlotClock::new(0, 1 << 30, 2).unwrap();
        assert_eq!(rest_of_epoch(endless_slots, 1 << 30), None);
    }
}
