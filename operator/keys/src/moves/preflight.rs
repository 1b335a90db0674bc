//! The checks that both directions of a move make before anything changes. A key has no signer during its
//! move, so whatever would keep it from signing at the destination must be found first.

use super::database::describe_validators;
use super::report::MoveReport;
use super::sides::{Sides, fetch_cluster_history};
use crate::console::Console;
use crate::history::maxima::{Marks, Maxima, parse_field};
use crate::import::BATCH;
use consigner_base::error::Result;
use consigner_base::{bail, time};
use consigner_client::cross_check::history::{self, KeySelection};
use consigner_postgres::web3signer::moves::Way;
use consigner_rules::command::HighWatermark;
use consigner_rules::interchange::Interchange;
use consigner_rules::{Network, PublicKey, Root};
use std::collections::{BTreeMap, BTreeSet};

/// How many epochs a record may be ahead of the clock. Floors and repaired watermarks are a few
/// epochs ahead on purpose; a record further ahead would keep the validator from signing.
const EPOCHS_AHEAD_MAX: u64 = 10;

/// The result of the preflight checks.
pub(super) struct Preflight {
    /// The genesis validators root of both sides.
    pub(super) root: Root,
    /// Keys that would not sign at the destination, with the reasons.
    pub(super) refused: BTreeMap<PublicKey, String>,
    /// Keys that are already at the destination, but have newer records at the origin.
    pub(super) behind: Vec<PublicKey>,
    /// Keys of an interrupted move whose records the destination has. They may have arrived there,
    /// and have been deleted since.
    pub(super) may_have_arrived: Vec<PublicKey>,
}

/// One side of a move.
struct Side {
    name: &'static str,
    /// The command that removes this side's high watermark.
    clear_limit_command: &'static str,
    limit: Option<HighWatermark>,
    signed: Maxima,
}

/// Checks that the `moving` keys would sign at the destination, and compares both sides' records of
/// these and of the `already_moved` keys. Fails if no key can move.
pub(super) async fn check(
    sides: &Sides,
    way: Way,
    moving: &[PublicKey],
    already_moved: &[PublicKey],
    report: &mut MoveReport,
    console: &dyn Console,
) -> Result<Preflight> {
    let keys = [moving, already_moved].concat();
    let mut cluster = Side::new(
        "the cluster",
        "consigner history watermark clear-high",
        None,
    );
    let mut database = Side::new(
        "Web3Signer",
        "web3signer eth2 watermark-repair --remove-high-watermark=true",
        sides.web3signer_records.high_watermark,
    );

    let mut root = Root([0; 32]);
    let mut conflicting_keys = Vec::new();
    for batch in keys.chunks(BATCH) {
        let mut records = fetch_cluster_history(
            &sides.client,
            batch,
            sides.web3signer_records.genesis_validators_root,
        )
        .await?;
        root = *records.genesis_validators_root();
        let web3signer_history = sides.web3signer_history_of(batch, root);
        database.add_histories(&web3signer_history);
        records.merge(web3signer_history)?;
        conflicting_keys.extend(
            records
                .report()
                .iter()
                .filter(|validator| validator.two_signers)
                .map(|validator| validator.public_key),
        );

        // Unlike the export, watermarks distinguish records from floors.
        let marks = history::watermarks(&sides.client, &KeySelection::These(batch.to_vec()))
            .await?
            .certain()?;
        Maxima::from_watermarks(&marks.data)?
            .iter()
            .for_each(|(key, marks)| cluster.signed.raise(key, marks));
        if let Some(limit) = marks.high_watermark {
            cluster.limit = Some(HighWatermark {
                epoch: parse_field(&limit.epoch)?,
                slot: parse_field(&limit.slot)?,
            });
        }
    }

    warn_of_other_signers(sides, moving, &conflicting_keys, report, console);

    let (origin, destination) = match way {
        Way::Over => (&database, &cluster),
        Way::Back => (&cluster, &database),
    };
    let clock_marks = current_marks(&root);
    let mut refused = BTreeMap::new();
    for key in moving {
        let reached = max_marks(origin.signed.get(key), clock_marks);
        destination.check_limit(reached)?;

        // Refuse only keys that currently sign on exactly one side. For a key that signs on neither
        // side or on both, completing the move is the better outcome.
        let signs_on_one_side =
            sides.signers.is_in_cluster(key) != sides.signers.is_enabled_in_web3signer(key);
        if signs_on_one_side
            && origin.future_watermark_reason(key, clock_marks).is_none()
            && let Some(reason) = destination.future_watermark_reason(key, clock_marks)
        {
            refused.insert(*key, reason);
        }
    }

    for (side, effect) in [
        (origin, "is not transferred with the keys"),
        (destination, "will stop these validators too"),
    ] {
        if let Some(HighWatermark { epoch, slot }) = side.limit.filter(|_| !moving.is_empty()) {
            report.warn(
                format!(
                    "{}'s high watermark (epoch {epoch}, slot {slot}) {effect}",
                    side.name
                ),
                console,
            );
        }
    }

    let is_behind = |key: &PublicKey| {
        let known = destination.signed.get(key);
        max_marks(known, origin.signed.get(key)) != known
    };
    let unenforced = unenforced_histories(sides, way);
    let behind: Vec<PublicKey> = already_moved
        .iter()
        .copied()
        .filter(|key| is_behind(key) || unenforced.contains(key))
        .collect();
    if !behind.is_empty() {
        report.warn(format!(
            "{} are already enabled in {}, which lacks their newest signing records from {}. If \
             you continue, those records will be merged",
            describe_validators(&behind),
            destination.name,
            origin.name
        ), console);
    }

    let mut interrupted = moving.to_vec();
    interrupted.retain(|key| {
        !sides.signers.is_in_cluster(key) && !sides.signers.is_enabled_in_web3signer(key)
    });
    if !interrupted.is_empty() {
        report.warn(
            format!(
                "{} sign on neither side, after an interrupted move. Do not continue if you have \
             started them in another signer since",
                describe_validators(&interrupted)
            ),
            console,
        );
    }

    Ok(Preflight {
        root,
        refused,
        behind,
        may_have_arrived: interrupted
            .into_iter()
            .filter(|key| !is_behind(key))
            .collect(),
    })
}

/// In a take-over, the threshold keys whose holders do not enforce Web3Signer's records, even if the log has them.
fn unenforced_histories(sides: &Sides, way: Way) -> BTreeSet<PublicKey> {
    let validators = sides.web3signer_records.validators.iter();
    let histories = validators.filter_map(|validator| validator.history.as_ref());
    let unenforced = histories.filter(|history| {
        let key = sides.view.keys().get(&history.public_key);
        matches!(way, Way::Over) && key.is_some_and(|key| !key.holders_enforce(history))
    });
    unenforced.map(|history| history.public_key).collect()
}

fn warn_of_other_signers(
    sides: &Sides,
    moving: &[PublicKey],
    conflicting_keys: &[PublicKey],
    report: &mut MoveReport,
    console: &dyn Console,
) {
    if sides.web3signer_records.other_sessions == 0 {
        let warning = "nobody else is connected to this database: if Web3Signer is running, it uses a \
             different database. This command can then neither stop it from signing nor give it \
             the signing history";
        report.warn(warning.to_owned(), console);
    }

    if !conflicting_keys.is_empty() {
        report.warn(format!(
            "two signers ran with {}: the cluster and Web3Signer have signed messages that are slashable together",
            describe_validators(conflicting_keys)
        ), console);
    }

    let on_both_sides = sides
        .signers
        .known_to_both()
        .filter(|key| sides.signers.can_sign_on_both_sides(key));
    let (in_this_move, others): (Vec<_>, Vec<_>) =
        on_both_sides.partition(|key| moving.contains(key));
    for (keys, advice) in [
        (in_this_move, "If you continue, this will be resolved"),
        (others, "Move these validators too"),
    ] {
        if !keys.is_empty() {
            report.warn(
                format!(
                    "{} CAN SIGN IN BOTH PLACES NOW, which risks slashing: the cluster holds them, \
                 and they are enabled in Web3Signer. {advice}",
                    describe_validators(&keys)
                ),
                console,
            );
        }
    }
}

/// The current slot and target epoch, if the network is built in.
fn current_marks(root: &Root) -> Marks {
    let now_ms = time::now_ms();
    Network::by_root(root).map_or([None; 3], |network| {
        [
            network.slot_at_time(now_ms),
            None,
            network.epoch_at_time(now_ms),
        ]
    })
}

fn max_marks(first: Marks, second: Marks) -> Marks {
    std::array::from_fn(|index| first[index].max(second[index]))
}

impl Side {
    fn new(
        name: &'static str,
        clear_limit_command: &'static str,
        limit: Option<HighWatermark>,
    ) -> Self {
        Self {
            name,
            clear_limit_command,
            limit,
            signed: Maxima::default(),
        }
    }

    fn add_histories(&mut self, signed: &Interchange) {
        signed
            .reduce()
            .iter()
            .for_each(|history| self.signed.add_history(history));
    }

    /// Fails if the high watermark would refuse the next block or attestation of a validator with
    /// these marks.
    fn check_limit(&self, [slot, _, target]: Marks) -> Result<()> {
        let Some(limit) = self.limit else {
            return Ok(());
        };

        let is_reached =
            |last: Option<u64>, limit| last.is_some_and(|last| last.saturating_add(1) >= limit);
        if is_reached(slot, limit.slot) || is_reached(target, limit.epoch) {
            bail!(
                "{} has a high watermark (epoch {}, slot {}) that would stop these validators at once: remove it with `{}`",
                self.name,
                limit.epoch,
                limit.slot,
                self.clear_limit_command
            );
        }
        Ok(())
    }

    /// Why this side's records would keep `key` from attesting: its target epoch is too far in the
    /// future. `None` if they would not.
    fn future_watermark_reason(&self, key: &PublicKey, [_, _, epoch]: Marks) -> Option<String> {
        let [_, _, target] = self.signed.get(key);
        let target = target?;
        (target > epoch?.saturating_add(EPOCHS_AHEAD_MAX)).then(|| {
            format!(
                "its watermark in {} lies in the future: do not move this key before epoch \
                 {target}",
                self.name
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_high_watermark_must_leave_room_for_the_next_duty() {
        let side = Side::new(
            "there",
            "clear",
            Some(HighWatermark {
                epoch: 10,
                slot: 320,
            }),
        );
        assert!(side.check_limit([None; 3]).is_ok());
        assert!(side.check_limit([Some(318), None, Some(8)]).is_ok());
        assert!(side.check_limit([Some(319), None, None]).is_err());
        assert!(side.check_limit([None, None, Some(9)]).is_err());
    }

    #[test]
    fn records_far_ahead_of_the_clock_keep_a_key_away() {
        let key = PublicKey([1; 48]);
        let mut side = Side::new("there", "clear", None);
        side.signed.raise(key, [None, Some(99), Some(100)]);
        assert_eq!(
            side.future_watermark_reason(&key, [None, None, Some(98)]),
            None
        );
        assert_eq!(side.future_watermark_reason(&key, [None; 3]), None);
        assert!(
            side.future_watermark_reason(&key, [None, None, Some(50)])
                .unwrap()
                .ends_with("epoch 100")
        );
    }
}
