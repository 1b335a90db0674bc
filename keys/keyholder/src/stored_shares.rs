//! Reads the sealed shares in a holder's file, for root on its host. No request to a keyholder leads here.

use crate::share_records::{Entry, ShareRecords};
use crate::slot_file::{SlotFile, records_of_holder};
use consigner_base::bail;
use consigner_base::error::Result;
use consigner_keys::keyholder::shares::OwnKey;
use consigner_rules::threshold::ShareId;
use consigner_rules::threshold::census::LastStop;
use consigner_rules::{PublicKey, SealedKey, codec};

/// The shares that a holder has accepted, and the keys under which they are sealed.
pub struct StoredShares {
    pub own_keys: Vec<OwnKey>,
    pub shares: Vec<(ShareId, SealedKey)>,
    pub last_stops: Vec<(PublicKey, LastStop)>,
}

impl StoredShares {
    /// Parses the content of a holder's file. Any other file has no shares.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        let entries = records_of_holder(bytes)
            .filter_map(|(slot, record)| Some((slot, codec::decode::<Entry>(record).ok()?)));
        let Ok(records) = ShareRecords::load(&SlotFile::default(), entries.collect(), |_| true)
        else {
            bail!("the file is damaged");
        };

        let shares = records.all().filter_map(|(key, record)| {
            Some((
                record.for_signing().share?,
                records.sealed_share(key)?.clone(),
            ))
        });
        let last_stops = records
            .all()
            .filter_map(|(key, record)| Some((*key, record.last_stop()?)));
        Ok(Self {
            last_stops: last_stops.collect(),
            own_keys: records.own_keys().cloned().collect(),
            shares: shares.collect(),
        })
    }
}
