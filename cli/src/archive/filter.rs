//! The flags of `archive show` that select rows.

use crate::records::parse_time_or_age;
use clap::{Args, ValueEnum};
use consigner_postgres::archive::filter::{RowFilter, SHOWN_MAX};
use consigner_postgres::archive::project::Table;
use consigner_rules::{Network, PublicKey};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Fallback for networks that are not known by name.
const SLOTS_PER_EPOCH: u64 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// Blocks that the cluster agreed to sign.
    Block,
    /// Attestations that the cluster agreed to sign.
    Attestation,
    /// Exits that the cluster agreed to sign.
    Exit,
    /// Permanent refusals.
    Refusal,
    /// Added and removed keys, and imported histories.
    Key,
    /// Policy, tokens, limits.
    Policy,
    /// Nodes, rules, restores.
    Cluster,
}

impl Kind {
    const fn table(self) -> Table {
        match self {
            Self::Block => Table::Blocks,
            Self::Attestation => Table::Attestations,
            Self::Exit => Table::Exits,
            Self::Refusal => Table::Refusals,
            Self::Key => Table::KeyEvents,
            Self::Policy => Table::PolicyEvents,
            Self::Cluster => Table::ClusterEvents,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct FilterArgs {
    /// Rows of this validator
    #[arg(long, value_name = "PUBKEY")]
    pubkey: Option<PublicKey>,
    /// Attestations with this target, blocks in this epoch: a number, or FROM-TO
    #[arg(long, value_name = "EPOCH", value_parser = parse_range)]
    epoch: Option<RangeInclusive<u64>>,
    /// Blocks at this slot: a number, or FROM-TO
    #[arg(long, value_name = "SLOT", value_parser = parse_range, conflicts_with = "epoch")]
    slot: Option<RangeInclusive<u64>>,
    /// Start time: a date (2026-01-31T12:00:00Z, 2026-01-31) or an age (90s, 15min, 2h, 7d)
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<u64>,
    /// Rows of these kinds, comma-separated
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kind: Vec<Kind>,
    /// Requests of this client: the name in its certificate, as in the policy
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Requests to this node, and events about it
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Show at most this many rows, the newest
    #[arg(long, value_name = "COUNT", default_value_t = 1000,
        value_parser = clap::value_parser!(u16).range(1..=SHOWN_MAX as i64))]
    pub(super) last: u16,
}

impl FilterArgs {
    /// Builds the row filter. The network is needed because `--epoch` also selects the blocks of
    /// that epoch, and the number of slots per epoch depends on the network.
    pub(super) fn to_row_filter(&self, network: Option<&str>) -> RowFilter {
        let slots_per_epoch = network
            .and_then(Network::by_name)
            .map_or(SLOTS_PER_EPOCH, |network| network.slots_per_epoch());
        let slots_of_epochs = self.epoch.as_ref().map(|epochs| {
            epochs.start().saturating_mul(slots_per_epoch)
                ..=epochs
                    .end()
                    .saturating_mul(slots_per_epoch)
                    .saturating_add(slots_per_epoch - 1)
        });
        let tables: BTreeSet<Table> = self.kind.iter().map(|kind| kind.table()).collect();

        RowFilter {
            public_key: self.pubkey,
            epochs: self.epoch.clone(),
            slots: self.slot.clone().or(slots_of_epochs),
            since_ms: self.since,
            tables: Some(tables).filter(|tables| !tables.is_empty()),
            client: self.client.clone(),
            node: self.node,
            max: self.last.into(),
        }
    }
}

/// Parses a single number (`7`) or an inclusive range (`7-9`).
fn parse_range(text: &str) -> Result<RangeInclusive<u64>, String> {
    let number = |text: &str| {
        text.parse::<u64>()
            .map_err(|_| "expected a number or FROM-TO".to_owned())
    };

    match text.split_once('-') {
        None => number(text).map(|number| number..=number),
        Some((from, to)) => {
            let from = number(from)?;
            let to = number(to)?;
            if from <= to {
                Ok(from..=to)
            } else {
                Err(format!("{from} is greater than {to}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser as _;
    use consigner_postgres::archive::project::Projection;
    use consigner_rules::archive::ArchiveRow;
    use consigner_rules::{AgreedDuty, Change, Root};

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        filter: FilterArgs,
    }

    fn row(duty: AgreedDuty) -> (ArchiveRow, Projection) {
        let public_key = PublicKey([7; 48]);
        let signing_root = Root([1; 32]);
        let peer = "vc-1".to_owned();
        let change = Change::SignedVia {
            public_key,
            duty,
            signing_root,
            peer,
            node: 2,
        };
        let columns = Projection::of(&change);

        (
            ArchiveRow {
                index: 5,
                ordinal: 0,
                proposed_at_ms: 1_000,
                change,
            },
            columns,
        )
    }

    #[test]
    fn rows_are_chosen_as_the_database_does() {
        let (vote, vote_columns) = row(AgreedDuty::Attestation {
            source_epoch: 3,
            target_epoch: 4,
        });
        let (block, block_columns) = row(AgreedDuty::Block { slot: 130 });

        let all = RowFilter::default();
        assert!(all.selects(&vote, &vote_columns) && all.selects(&block, &block_columns));

        let epoch = CommandLine::parse_from(["x", "--epoch", "4"]).filter;
        let on_mainnet = epoch.to_row_filter(Some("mainnet"));
        assert!(
            on_mainnet.selects(&vote, &vote_columns) && on_mainnet.selects(&block, &block_columns),
            "slot 130 lies in epoch 4"
        );

        let on_gnosis = epoch.to_row_filter(Some("gnosis"));
        assert!(
            on_gnosis.selects(&vote, &vote_columns) && !on_gnosis.selects(&block, &block_columns),
            "and on gnosis in epoch 8"
        );

        let slot = RowFilter {
            slots: Some(131..=140),
            ..all.clone()
        };
        assert!(!slot.selects(&vote, &vote_columns) && !slot.selects(&block, &block_columns));

        for (filter, expected) in [
            (
                RowFilter {
                    node: Some(2),
                    ..all.clone()
                },
                true,
            ),
            (
                RowFilter {
                    node: Some(1),
                    ..all.clone()
                },
                false,
            ),
            (
                RowFilter {
                    client: Some("vc-1".to_owned()),
                    ..all.clone()
                },
                true,
            ),
            (
                RowFilter {
                    client: Some("vc-2".to_owned()),
                    ..all.clone()
                },
                false,
            ),
            (
                RowFilter {
                    since_ms: Some(1_001),
                    ..all.clone()
                },
                false,
            ),
            (
                RowFilter {
                    tables: Some([Table::Blocks].into()),
                    ..all.clone()
                },
                false,
            ),
            (
                RowFilter {
                    public_key: Some(PublicKey([8; 48])),
                    ..all
                },
                false,
            ),
        ] {
            assert_eq!(filter.selects(&vote, &vote_columns), expected, "{filter:?}");
        }
    }

    #[test]
    fn ranges_are_numbers_in_order() {
        assert_eq!(parse_range("7"), Ok(7..=7));
        assert_eq!(parse_range("7-9"), Ok(7..=9));
        assert!(
            parse_range("9-7").is_err() && parse_range("x").is_err() && parse_range("").is_err()
        );
    }
}
