//! Warns about the content of Web3Signer's database. An old copy of it looks valid, but lacks the newest
//! signing records.

use consigner_base::time;
use consigner_node::archive::list_first_keys;
use consigner_postgres::web3signer::SignerRecords;
use consigner_rules::{Network, PublicKey};

/// Warnings about the database itself, for every command that reads it.
pub fn database_warnings(records: &SignerRecords, epochs_max: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    if records.unowned_attestations {
        warnings.push("the database has attestations that belong to no known validator".to_owned());
    }

    if let Some(epochs) =
        epochs_behind(records, time::now_secs()).filter(|epochs| *epochs > epochs_max)
    {
        warnings.push(format!(
            "the newest attestation in the database is {epochs} epochs old: if this is a copy or \
             a restored backup, it lacks everything signed since then"
        ));
    }

    warnings
}

/// The age in epochs of the newest attestation of any validator; `None` if there is no attestation,
/// or if the chain's genesis time is unknown.
fn epochs_behind(records: &SignerRecords, now_s: u64) -> Option<u64> {
    let network = Network::by_root(&records.genesis_validators_root?)?;
    let attestations = records
        .validators
        .iter()
        .filter_map(|validator| validator.history.as_ref()?.attestation);
    let current_epoch = network.epoch_at_time(now_s.saturating_mul(1000))?;

    // Ignore attestations in the future: a single one would hide how old all the others are.
    let newest_target = attestations
        .map(|attestation| attestation.max_target_epoch)
        .filter(|target| *target <= current_epoch + 1)
        .max()?;
    Some(current_epoch.saturating_sub(newest_target))
}

/// Describes validators for a message: their number and the first few keys.
pub fn describe_validators(keys: &[PublicKey]) -> String {
    format!("{} validators ({})", keys.len(), list_first_keys(keys))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_postgres::web3signer::SignerValidator;
    use consigner_rules::command::ImportedAttestation;
    use consigner_rules::{HistoryImport, Root};

    #[test]
    fn the_newest_of_all_attestations_tells_how_old_a_database_is() {
        let mainnet = Network::by_name("mainnet").unwrap();
        let now_s = mainnet.genesis_time().unwrap() + 1060 * 32 * 12;
        let validator = |target: u64| {
            let votes = ImportedAttestation {
                max_source_epoch: 0,
                max_target_epoch: target,
                at_max_target: None,
            };
            let public_key = PublicKey([1; 48]);
            let history = Some(HistoryImport {
                public_key,
                block: None,
                attestation: Some(votes),
            });
            SignerValidator {
                public_key,
                enabled: true,
                blocks: 0,
                attestations: 1,
                history,
            }
        };

        let mut found = SignerRecords {
            genesis_validators_root: mainnet.genesis_validators_root(),
            high_watermark: None,
            validators: vec![validator(7), validator(1000), validator(42_000_001)],
            unreadable: Vec::new(),
            unowned_attestations: false,
            other_sessions: 0,
        };

        assert_eq!(epochs_behind(&found, now_s), Some(60));
        found.genesis_validators_root = Some(Root([1; 32]));
        assert_eq!(
            epochs_behind(&found, now_s),
            None,
            "nobody knows the clock of this chain"
        );
    }
}
