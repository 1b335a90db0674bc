//! Checks of validator keys and their sealers.

use crate::doctor::report::CheckResult;
use crate::doctor::setup::NodeSetup;
use consigner_base::tpm;
use consigner_node::config::Config;
use consigner_node::config::sealer::{LocalSecret, SealerKind};
use consigner_wire::cluster_health::{ClusterHealth, failed_sealers};
use consigner_wire::{DataKeyEntry, InSources, KeyEntry};

/// An older master key should be rotated. Cryptoperiods of key-wrapping keys are one to two years
/// (NIST SP 800-57 part 1, 5.3.6).
const MASTER_KEY_DAYS_MAX: u64 = 365;

/// Further keys are only counted.
const NAMED_KEYS_MAX: usize = 20;

/// Checks the sealer that wraps the data keys.
pub fn check_sealer(config: &Config) -> CheckResult {
    let sealer = &config.keys.sealer;
    if sealer.in_use != SealerKind::Local {
        return CheckResult::pass(format!(
            "{} wraps the data keys; a copied disk is useless without that sealer",
            sealer.in_use.word()
        ));
    }
    if sealer.local.is_none() && config.keys.keyholder.is_some() {
        return CheckResult::pass(
            "the node has no key file: only its keyholder gets the master key",
        );
    }

    let secret = sealer.local.as_ref().map(|local| &local.secret);
    if let Some(LocalSecret::KeyFile(file) | LocalSecret::PassphraseFile(file)) = secret
        && tpm::sealed_file(file).is_some()
    {
        return CheckResult::pass("the master key is sealed with this host's TPM");
    }

    let is_passphrase = matches!(secret, Some(LocalSecret::PassphraseFile(_)));
    CheckResult::warn(
        format!(
            "a {} file on the node is enough to decrypt all keys on a copied disk",
            if is_passphrase { "passphrase" } else { "key" }
        ),
        "give the host a TPM and run `consigner apply`. Or set up keys.sealer.aws-kms or \
         keys.sealer.vault-transit in addition to the local sealer, set keys.sealer.use, then run \
         `consigner keys rewrap`",
    )
}

/// Checks that the master key is stored outside the data directory, so that a copy of the directory
/// cannot be decrypted.
pub fn check_at_rest(node: &NodeSetup) -> CheckResult {
    let Some(data_dir) = node.data_dir() else {
        return CheckResult::skip("node.data-dir is not set");
    };

    let secrets = node.secrets();
    if let Some(file) = secrets
        .iter()
        .find(|file| file.is_master_key && file.path.starts_with(data_dir))
    {
        return CheckResult::fail(
            format!(
                "{} is inside the data directory, so every copy of that directory contains the key",
                file.path.display()
            ),
            "move the key file to other media and keep it out of the backup of the data directory",
        );
    }

    let kind = node.config.keys.sealer.in_use.word();
    CheckResult::pass(format!(
        "keys are stored in the data directory only encrypted with AES-256-GCM, wrapped by {kind}"
    ))
}

/// Reports publicly known keys, and keys stored in the clear.
pub fn check_development_keys(config: &Config) -> CheckResult {
    let fix = "remove keys.import; import real keys with `consigner keys import`";
    let is_local = config
        .addresses()
        .iter()
        .all(|(_, address)| address.ip().is_loopback());

    match (
        config.keys.import.interop_count,
        &config.keys.import.raw_keys_file,
    ) {
        (_, Some(file)) => CheckResult::fail(
            format!("{} holds validator keys in the clear", file.display()),
            fix,
        ),
        (0, None) => CheckResult::pass("keys.import provides no keys"),
        (count, None) if is_local => CheckResult::warn(
            format!("{count} interop keys, which everybody knows (on loopback only)"),
            fix,
        ),
        (count, None) => {
            CheckResult::fail(format!("{count} interop keys, which everybody knows"), fix)
        }
    }
}

/// How keys were generated.
pub fn check_generation(config: &Config) -> CheckResult {
    if config.keys.import.interop_count > 0 || config.keys.import.raw_keys_file.is_some() {
        let fix = "generate keys offline with `consigner keys generate`";
        return CheckResult::warn("keys.import is meant for test keys only", fix);
    }
    CheckResult::skip(
        "cannot check how existing keys were generated; `consigner keys generate` uses the \
         system's randomness",
    )
}

/// Earlier master keys that are still configured, and the age of the key file.
pub fn check_rotation(node: &NodeSetup) -> CheckResult {
    let sealer = &node.config.keys.sealer;
    let local = sealer.local.as_ref();
    let count_entries = |key: &str| node.settings.texts(key).len();
    let previous = count_entries("keys.sealer.local.previous-key-files")
        + count_entries("keys.sealer.local.previous-passphrase-files");

    if previous > 0 {
        return CheckResult::warn(
            format!("{previous} earlier key files or passphrases can still decrypt keys"),
            "finish with `consigner keys rewrap`, then remove keys.sealer.local.previous-*",
        );
    }

    if sealer.in_use != SealerKind::Local {
        return CheckResult::skip(format!(
            "{} rotates its master key by its own rules",
            sealer.in_use.word()
        ));
    }
    if local.is_none() && node.config.keys.keyholder.is_some() {
        return CheckResult::skip(
            "the node has no key file of its own, so the age of the master key is unknown",
        );
    }

    let age = local.and_then(|local| {
        let (LocalSecret::KeyFile(file) | LocalSecret::PassphraseFile(file)) = &local.secret;
        let modified_at = file.metadata().ok()?.modified().ok()?;
        modified_at.elapsed().ok()
    });
    match age.map(|age| age.as_secs() / 86_400) {
        Some(days) if days > MASTER_KEY_DAYS_MAX => CheckResult::warn(
            format!("the local key file is {days} days old"),
            "set a new key-file, list the old one in previous-key-files, restart the nodes, then \
             run `consigner keys rewrap`",
        ),
        Some(days) => CheckResult::pass(format!(
            "the local key file is {days} days old, and no earlier one is left"
        )),
        None => CheckResult::skip("the age of the local key is unknown"),
    }
}

/// Checks that the queried node can unwrap every data key, and that each is wrapped by the sealer
/// in use. Age is not checked, because the cluster does not record it.
pub fn check_data_keys(in_use: &str, keys: &[DataKeyEntry]) -> CheckResult {
    let fix = "`consigner keys rewrap`";
    let check_key = |key: &DataKeyEntry| {
        let id: String = key.id.chars().take(8).collect();
        if !key.open {
            let error = key.error.as_deref().unwrap_or("no reason given");
            return CheckResult::fail(
                format!("data key {id} is not decrypted: {error}"),
                "fix the sealer named in the error",
            );
        }
        if let Some(error) = &key.error {
            let reason = format!(
                "the node would be unable to decrypt data key {id} after a restart: {error}"
            );
            return CheckResult::fail(reason, "fix the sealer named in the error");
        }
        if key.sealer != in_use {
            let reason = format!(
                "data key {id} is wrapped by {}, but {in_use} is in use",
                key.sealer
            );
            return CheckResult::warn(reason, fix);
        }
        if !key.current {
            return CheckResult::warn(
                format!("data key {id} is not wrapped by the current master key of {in_use}"),
                fix,
            );
        }
        CheckResult::pass("")
    };

    let count = keys.len();
    let pass_reason = format!(
        "{count} data key(s), all under the current master key of {in_use}; their age is not recorded"
    );
    CheckResult::worst_of(keys.iter().map(check_key), pass_reason)
}

/// Names the keys that an operator may take for stopped although they sign, or the reverse.
pub fn check_key_sources(keys: &[KeyEntry]) -> CheckResult {
    if keys.iter().all(|key| key.sources.is_none()) {
        return CheckResult::skip("no key of the cluster is compared with a key source");
    }

    let warn = |presence, problem: &str, fix: &str| {
        let found: Vec<_> = keys
            .iter()
            .filter(|key| key.sources == Some(presence))
            .collect();
        let named = found.iter().take(NAMED_KEYS_MAX);
        let mut names = named
            .map(|key| key.pubkey.to_string())
            .collect::<Vec<_>>()
            .join(", ");
        if found.len() > NAMED_KEYS_MAX {
            names += " (`consigner keys list --json` has the others)";
        }
        let reason = format!("{} key(s) {problem}: {names}", found.len());
        (!found.is_empty()).then(|| CheckResult::warn(reason, fix))
    };

    let delete = "if a validator is to sign elsewhere, run `consigner keys delete` for it";
    let warnings = [
        warn(
            InSources::Absent,
            "sign, although no key source offers them",
            delete,
        ),
        warn(
            InSources::Leaving,
            "have left a source, but sign because another one offers them",
            delete,
        ),
        warn(
            InSources::Withheld,
            "have left their sources, and sign nothing",
            "put a withheld key back only if no other signer has it, or else delete it",
        ),
    ];
    CheckResult::worst_of(
        warnings.into_iter().flatten(),
        "a key source offers every key",
    )
}

/// Checks that each node has unsealed all keys, and that its sealers worked when it last tried
/// them.
pub fn check_unsealing(health: &ClusterHealth<'_>) -> CheckResult {
    let mut results = Vec::new();
    for node in health.reports() {
        let id = node.id;
        let keys = node.keys;
        let description = &node.description;
        for (kind, error) in failed_sealers(node) {
            results.push(CheckResult::fail(
                format!("node {id}, sealer {kind}: {error}"),
                "fix the sealer before a node restarts",
            ));
        }
        if description.keys_waiting > 0 {
            let reason = format!(
                "node {id}: {} of {keys} keys are not decrypted",
                description.keys_waiting
            );
            results.push(CheckResult::fail(reason, "see the log of that node"));
        }
    }

    CheckResult::worst_of(
        results,
        "all keys are decrypted, and the sealers worked when each node last tested them",
    )
}

/// Whether all nodes wrap under the same master key.
pub fn check_same_master_key(health: &ClusterHealth<'_>) -> CheckResult {
    if let Some(mismatch) = &health.master_key_mismatch {
        return CheckResult::fail(
            mismatch,
            "configure the same keys.sealer on all nodes and restart the nodes that you changed; \
             then `consigner keys rewrap`",
        );
    }

    let master_keys = health.reports().filter_map(|node| {
        let sealing = node.description.sealing.as_ref()?;
        Some(format!("{} {}", sealing.in_use, sealing.master.as_ref()?))
    });
    match master_keys.collect::<Vec<_>>().as_slice() {
        all @ [master, ..] if all.len() == health.reports().count() => {
            CheckResult::pass(format!("{master} on all"))
        }
        _ => CheckResult::skip("not every node reports its master key"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{self, Fail, Pass, Warn};

    #[test]
    fn data_keys_that_are_closed_or_left_behind() {
        let key = |sealer: &str, current, open| DataKeyEntry {
            id: "0011223344556677".into(),
            sealer: sealer.into(),
            current,
            open,
            keys: 1,
            waiting_keys: 0,
            error: None,
        };
        let cases: [(&[DataKeyEntry], Status); 5] = [
            (&[], Pass),
            (&[key("local", true, true)], Pass),
            (&[key("local", true, true), key("local", false, true)], Warn),
            (&[key("aws-kms", true, true)], Warn),
            (
                &[key("local", false, true), key("local", true, false)],
                Fail,
            ),
        ];
        for (keys, status) in cases {
            assert_eq!(check_data_keys("local", keys).status, status, "{keys:?}");
        }
    }
}
