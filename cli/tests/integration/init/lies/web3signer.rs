//! Web3Signer's database, as the other side of a move.

use crate::history::moves::{create_database, create_moves_table};
use crate::history::web3signer::DATABASE;
use consigner_rules::slashing::Floor;
use consigner_rules::{PublicKey, Root};
use consigner_testkit::postgres::{Postgres, ROLE};
use std::collections::BTreeMap;
use tempfile::TempDir;

/// Web3Signer repeats a message whose root it knows, so only records without one, or with zeros,
/// count. It signs at a low watermark, but not below.
const ENABLED: &str = "SELECT '0x' || encode(public_key, 'hex'),
    greatest(0, low.slot - 1,
        (SELECT max(slot) FROM signed_blocks WHERE validator_id = v.id
            AND coalesce(encode(signing_root, 'hex'), '') ~ '^0*$')),
    greatest(0, low.source_epoch, (SELECT max(source_epoch) FROM signed_attestations WHERE validator_id = v.id)),
    greatest(0, low.target_epoch - 1,
        (SELECT max(target_epoch) FROM signed_attestations WHERE validator_id = v.id
            AND coalesce(encode(signing_root, 'hex'), '') ~ '^0*$'))
    FROM validators v LEFT JOIN low_watermarks low ON low.validator_id = v.id WHERE enabled";

pub struct Web3Signer {
    postgres: Postgres,
    _data: TempDir,
}

impl Web3Signer {
    pub fn start(root: Root) -> Self {
        let data = tempfile::tempdir().unwrap();
        let postgres = Postgres::start(data.path());
        create_database(&postgres, root, &[]);
        postgres.sql(DATABASE, &create_moves_table());
        Self {
            postgres,
            _data: data,
        }
    }

    pub fn flags(&self) -> String {
        format!(
            "--web3signer-db {} --db-ca {1}/ca.pem --db-cert {1}/signer.pem \
             --db-key {1}/signer-key.pem --db-password-file {1}/password",
            self.postgres.url(ROLE, DATABASE),
            self.postgres.dir.display()
        )
    }

    /// Leaves just these keys in the database. They are enabled, and have signed until `marks`.
    pub fn reset(&self, keys: &[PublicKey], marks: Floor) {
        let Floor {
            slot,
            source,
            target,
        } = marks;
        let validators: String = keys
            .iter()
            .map(|key| {
                let key = hex::encode(key.as_bytes());
                format!("INSERT INTO validators (public_key) VALUES ('\\x{key}');")
            })
            .collect();
        let script = format!(
            "TRUNCATE validators, consigner_moves CASCADE; {validators}
             INSERT INTO signed_blocks (validator_id, slot) SELECT id, {slot} FROM validators;
             INSERT INTO signed_attestations (validator_id, source_epoch, target_epoch)
                 SELECT id, {source}, {target} FROM validators"
        );
        self.postgres.sql(DATABASE, &script);
    }

    /// The keys with which it signs, and above what.
    pub fn enabled(&self) -> BTreeMap<PublicKey, Floor> {
        let parse = |row: &str| {
            let cells: Vec<_> = row.split(',').collect();
            let [slot, source, target] = [1, 2, 3].map(|column| cells[column].parse().unwrap());
            (
                cells[0].parse().unwrap(),
                Floor {
                    slot,
                    source,
                    target,
                },
            )
        };
        self.postgres
            .sql(DATABASE, ENABLED)
            .lines()
            .map(parse)
            .collect()
    }
}
