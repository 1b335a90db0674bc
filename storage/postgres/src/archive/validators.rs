//! The ids under which the database knows validators.
//!
//! They are looked up for each batch and never cached: behind a pooler the server can be replaced
//! by a restored one that has numbered them differently.

use std::collections::{BTreeSet, HashMap};

use consigner_rules::PublicKey;
use tokio_postgres::types::Type;

use super::ArchiveError;
use super::session::{Transaction, column, fixed_bytes_column};

const KNOWN: &str = "SELECT public_key, id FROM consigner.validators WHERE public_key = ANY ($1)";

/// Inserts in key order, so that two clusters that add the same validators cannot deadlock.
const ADD: &str =
    "INSERT INTO consigner.validators (public_key) SELECT key FROM unnest($1::bytea[]) AS new (key)
    ORDER BY key ON CONFLICT (public_key) DO NOTHING";

/// The id of every one of these validators; unknown ones are added.
pub(super) async fn validator_ids(
    transaction: &Transaction<'_>,
    mut missing: BTreeSet<&PublicKey>,
) -> Result<HashMap<PublicKey, i32>, ArchiveError> {
    let mut ids = HashMap::new();
    // The first pass only looks the keys up. The second inserts the missing ones and looks them up
    // again.
    for insert_missing in [false, true] {
        let keys: Vec<&[u8]> = missing.iter().map(|key| key.0.as_slice()).collect();
        if insert_missing {
            transaction
                .query(ADD, &[(&keys, Type::BYTEA_ARRAY)])
                .await?;
        }

        for row in transaction
            .query(KNOWN, &[(&keys, Type::BYTEA_ARRAY)])
            .await?
        {
            ids.insert(PublicKey(fixed_bytes_column(&row, 0)?), column(&row, 1)?);
        }

        missing.retain(|key| !ids.contains_key(*key));
        if missing.is_empty() {
            return Ok(ids);
        }
    }

    Err(ArchiveError::content("a validator has no number"))
}
