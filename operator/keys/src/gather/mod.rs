//! Gets threshold keys back from their shares, so that a repair needs no keystores.
//!
//! Root on each host reads the holder's file, and encrypts the shares to a key that exists only in this process.
//! Any one host may lie, so a key counts only if it has the validator's public key.

mod batch_file;
mod host;
mod stops;
#[cfg(test)]
mod tests;

pub use batch_file::BatchFile;
pub use host::send_shares;
pub use stops::{LastStops, send_stops};

use consigner_base::bail;
use consigner_base::error::{Context as _, Result};
use consigner_keys::SecretKey;
use consigner_keys::keyholder::{Parcel, ParcelKey, Recipient};
use consigner_keys::memory::scrubbed;
use consigner_keys::threshold::join;
use consigner_rules::PublicKey;
use consigner_rules::threshold::{ShareId, threshold};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What begins the line with a host's shares. A login script may print other lines.
const ANSWER_MARK: &str = "consigner-shares: ";

/// How many dealings of one key a host may offer. It has several only in the folders of its former nodes.
const DEALINGS_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
struct SentShare {
    pubkey: PublicKey,
    id: ShareId,
    parcel: Parcel,
}

/// The keys that the hosts' shares have made.
pub struct Gathered {
    pub secrets: BTreeMap<PublicKey, SecretKey>,
    pub batch_file: BatchFile,
}

/// Collects the hosts' shares of some keys.
pub struct Gatherer {
    parcel_key: ParcelKey,
    shares: BTreeMap<PublicKey, Vec<Share>>,
}

struct Share {
    host: String,
    id: ShareId,
    secret: SecretKey,
}

impl Gatherer {
    pub fn new(wanted: &BTreeSet<PublicKey>) -> Result<Self> {
        Ok(Self {
            parcel_key: ParcelKey::generate()?,
            shares: wanted.iter().map(|key| (*key, Vec::new())).collect(),
        })
    }

    pub const fn recipient(&self) -> Recipient {
        self.parcel_key.recipient()
    }

    /// Takes what [`send_shares`] has printed on this host.
    pub fn add(&mut self, host: &str, output: &str) -> Result<()> {
        let sent: Vec<SentShare> = read_answer(output, ANSWER_MARK)?;
        for SentShare { pubkey, id, parcel } in sent {
            let Some(shares) = self.shares.get_mut(&pubkey) else {
                continue;
            };
            let earlier = || shares.iter().filter(|share| share.host == host);
            if earlier().count() >= DEALINGS_MAX
                || earlier().any(|share| share.id.dealing == id.dealing)
            {
                continue;
            }
            let secret = scrubbed(|| self.parcel_key.open_secret(&pubkey, &parcel))
                .with_context(|| format!("its share of {pubkey} cannot be decrypted"))?;
            let host = host.to_owned();
            shares.push(Share { host, id, secret });
        }
        Ok(())
    }

    /// Takes each key from the batch of an interrupted repair, or else joins it if it has enough shares. Fails if one
    /// of those is wrong, unless its host is among the `distrusted` and the others' shares are enough.
    pub fn finish(self, batch_file: BatchFile, distrusted: &[&str]) -> Result<Gathered> {
        let mut secrets = batch_file.secrets()?;
        for (key, shares) in &self.shares {
            if !secrets.contains_key(key)
                && let Some(secret) = join_any_dealing(key, shares, distrusted)?
            {
                secrets.insert(*key, secret);
            }
        }
        batch_file.check_may_replace(&secrets)?;
        secrets.retain(|key, _| self.shares.contains_key(key));
        Ok(Gathered {
            secrets,
            batch_file,
        })
    }
}

/// Reads the JSON that follows the last `mark` in a host's output.
fn read_answer<T: DeserializeOwned>(output: &str, mark: &str) -> Result<T> {
    let (_, answer) = output
        .rsplit_once(mark)
        .context("its answer has no shares")?;
    serde_json::from_str(answer.lines().next().unwrap_or_default())
        .context("its answer cannot be read")
}

/// Returns `None` if no dealing has enough shares.
fn join_any_dealing(
    key: &PublicKey,
    shares: &[Share],
    distrusted: &[&str],
) -> Result<Option<SecretKey>> {
    let mut dealings: BTreeMap<_, Vec<&Share>> = BTreeMap::new();
    for share in shares {
        let dealing = (share.id.dealing, share.id.holders);
        dealings.entry(dealing).or_default().push(share);
    }

    // A share that has no other beside it is no dealing, whatever threshold its host claims.
    dealings.retain(|(_, holders), shares| shares.len() >= threshold((*holders).into()).max(2));

    let mut result = Ok(None);
    for ((_, holders), shares) in dealings {
        result = join_dealing(key, holders, &shares, distrusted).map(Some);
        // A distrusted host must not hide a good dealing by completing an old one with a wrong share.
        let is_distrusted = |share: &&Share| distrusted.contains(&share.host.as_str());
        if result.is_ok() || !shares.iter().any(is_distrusted) {
            break;
        }
    }
    result
}

fn join_dealing(
    key: &PublicKey,
    holders: u8,
    shares: &[&Share],
    distrusted: &[&str],
) -> Result<SecretKey> {
    let join_all = |subset: &[&Share]| {
        let subset = subset
            .iter()
            .map(|share| (share.id.position, &share.secret));
        let secret = join(holders, &subset.collect::<Vec<_>>())?;
        (scrubbed(|| secret.public_key()) == *key).then_some(secret)
    };

    // At most one share is wrong. So either the first shares fit, or they do once one of them is swapped for
    // the next.
    let needed = threshold(holders.into());
    let first = &shares[..shares.len().min(needed + 1)];
    let fitting = (0..=needed).rev().find_map(|left_out| {
        let mut subset = first.to_vec();
        if left_out < subset.len() {
            subset.remove(left_out);
        }
        Some((join_all(&subset)?, subset))
    });
    let Some((secret, right)) = fitting else {
        let hosts: Vec<_> = shares.iter().map(|share| share.host.as_str()).collect();
        bail!(
            "the shares of {key} on {} do not make that key, so one of these hosts is faulty or was broken into",
            hosts.join(", ")
        );
    };

    let is_wrong = |share: &&&Share| {
        !distrusted.contains(&share.host.as_str())
            && right.iter().all(|other| other.host != share.host)
            && join_all(&[&right[1..], &[**share]].concat()).is_none()
    };
    if let Some(Share { host, .. }) = shares.iter().find(is_wrong) {
        bail!(
            "{host} has sent a wrong share of {key}, so it is faulty or was broken into. Replace that host"
        );
    }
    Ok(secret)
}
