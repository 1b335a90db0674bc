//! Reads the chain through the beacon API.

use super::Error;
use super::chain::Chain;
use bytes::Bytes;
use consigner_base::error::one_line;
use consigner_net::HttpsClient;
use consigner_rules::{Epoch, Slot};
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(20);

/// What the canonical chain holds.
#[derive(Debug, Default)]
pub(super) struct ChainRecord {
    /// For each slot with a block: the seats of the sync committee whose messages it includes.
    pub blocks: BTreeMap<Slot, usize>,
    /// The included attestations: slot, committee, and position in it.
    pub attestations: BTreeSet<(Slot, u64, usize)>,
    /// One for each validator; `u64::MAX` unless it has exited.
    pub exit_epochs: Vec<Epoch>,
    pub finalized: Epoch,
}

/// The validators whose work in one epoch the canonical chain holds so far.
#[derive(Debug, Default)]
pub(super) struct Activity {
    pub attesters: BTreeSet<u64>,
    pub proposers: BTreeSet<u64>,
}

pub(super) struct Beacon {
    pub url: String,
    client: HttpsClient,
}

impl Beacon {
    pub fn new(url: String) -> Result<Self, Error> {
        Ok(Self {
            url,
            client: HttpsClient::plain(1).map_err(std::io::Error::other)?,
        })
    }

    pub async fn genesis_validators_root(&self) -> Result<String, Error> {
        text(&self.get("v1/beacon/genesis").await?["genesis_validators_root"]).map(str::to_owned)
    }

    pub async fn finalized_epoch(&self) -> Result<Epoch, Error> {
        let checkpoints = self
            .get("v1/beacon/states/head/finality_checkpoints")
            .await?;
        number(&checkpoints["finalized"]["epoch"])
    }

    pub async fn head_root(&self) -> Result<String, Error> {
        text(&self.get("v1/beacon/blocks/head/root").await?["root"]).map(str::to_owned)
    }

    pub async fn validator_status(&self, index: u64) -> Result<String, Error> {
        text(
            &self
                .get(&format!("v1/beacon/states/head/validators/{index}"))
                .await?["status"],
        )
        .map(str::to_owned)
    }

    pub async fn read_chain(&self) -> Result<ChainRecord, Error> {
        let mut chain = ChainRecord {
            finalized: self.finalized_epoch().await?,
            ..ChainRecord::default()
        };
        for validator in list(&self.get("v1/beacon/states/head/validators").await?) {
            chain
                .exit_epochs
                .push(number(&validator["validator"]["exit_epoch"])?);
        }

        self.visit_blocks(0, |block| chain.add(block)).await?;
        Ok(chain)
    }

    /// Only for the head's epoch and those next to it, whose committees the head state has.
    pub async fn activity(&self, chain: Chain, epoch: Epoch) -> Result<Activity, Error> {
        let committees = self
            .get(&format!("v1/beacon/states/head/committees?epoch={epoch}"))
            .await?;

        let mut activity = Activity::default();
        let mut record = ChainRecord::default();
        self.visit_blocks(chain.first_slot(epoch), |block| {
            if chain.epoch_of(number(&block["slot"])?) == epoch {
                activity.proposers.insert(number(&block["proposer_index"])?);
            }
            record.add(block)
        })
        .await?;

        // Lodestar 1.5.1 mixes up a committee's slot and index. Each slot has one, so the order tells.
        for (slot, committee) in (chain.first_slot(epoch)..).zip(list(&committees)) {
            for (position, validator) in list(&committee["validators"]).enumerate() {
                if record.attestations.contains(&(slot, 0, position)) {
                    activity.attesters.insert(number(validator)?);
                }
            }
        }
        Ok(activity)
    }

    /// Follows the parents from the head back to the slot `oldest`, so that orphaned blocks do not
    /// count. Nobody has proposed the genesis block, so it is left out.
    async fn visit_blocks(
        &self,
        oldest: Slot,
        mut visit: impl FnMut(&Value) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut block_id = "head".to_owned();
        loop {
            let block = &self.get(&format!("v2/beacon/blocks/{block_id}")).await?["message"];
            if number(&block["slot"])? < oldest.max(1) {
                return Ok(());
            }
            visit(block)?;
            text(&block["parent_root"])?.clone_into(&mut block_id);
        }
    }

    async fn get(&self, path: &str) -> Result<Value, Error> {
        let url = format!("{}/eth/{path}", self.url);
        let response = self
            .client
            .request(Method::GET, &url, &[], Bytes::new(), DEADLINE)
            .await;
        let response = response.map_err(|error| Error::Failed(one_line(&error)))?;

        match serde_json::from_slice::<Value>(&response.body) {
            Ok(mut body) if response.status.is_success() => Ok(body["data"].take()),
            _ => Err(Error::Failed(format!(
                "{url}: {}",
                String::from_utf8_lossy(&response.body)
            ))),
        }
    }
}

impl ChainRecord {
    fn add(&mut self, block: &Value) -> Result<(), Error> {
        let body = &block["body"];
        let sync_seats = match body.get("sync_aggregate") {
            Some(aggregate) => set_bits(&aggregate["sync_committee_bits"])?.len(),
            None => 0,
        };
        self.blocks.insert(number(&block["slot"])?, sync_seats);

        for attestation in list(&body["attestations"]) {
            let slot = number(&attestation["data"]["slot"])?;
            // From Electra on, this is always 0. That is right here, with one committee in a slot.
            let committee = number(&attestation["data"]["index"])?;
            let mut positions = set_bits(&attestation["aggregation_bits"])?;
            // The last bit of a bit list only marks its end.
            positions.pop();
            self.attestations.extend(
                positions
                    .into_iter()
                    .map(|position| (slot, committee, position)),
            );
        }

        Ok(())
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| unexpected(value))
}

fn number(value: &Value) -> Result<u64, Error> {
    text(value)?.parse().map_err(|_| unexpected(value))
}

fn set_bits(value: &Value) -> Result<Vec<usize>, Error> {
    let bytes =
        hex::decode(text(value)?.trim_start_matches("0x")).map_err(|_| unexpected(value))?;
    Ok((0..8 * bytes.len())
        .filter(|bit| bytes[bit / 8] & (1 << (bit % 8)) != 0)
        .collect())
}

fn unexpected(value: &Value) -> Error {
    Error::Failed(format!("the beacon node sent an unexpected value: {value}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_attestation_counts_once_however_often_it_is_included() {
        let attestation =
            |bits| json!({"aggregation_bits": bits, "data": {"slot": "4", "index": "0"}});
        let phase0 = json!({"slot": "5", "body": {"attestations": [attestation("0x09")]}});
        let altair = json!({"slot": "6", "body": {
            "attestations": [attestation("0x0d")],
            "sync_aggregate": {"sync_committee_bits": "0xff000001"},
        }});

        let mut chain = ChainRecord::default();
        chain.add(&phase0).unwrap();
        chain.add(&altair).unwrap();

        assert_eq!(chain.attestations, [(4, 0, 0), (4, 0, 2)].into());
        assert_eq!(chain.blocks, [(5, 0), (6, 9)].into());
    }
}
