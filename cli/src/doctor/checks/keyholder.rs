//! Checks of the keyholder: what a configuration asks for, and what a running node can prove.

use crate::doctor::report::CheckResult;
use consigner_client::keyholder::KeyholderEvidence;
use consigner_node::config::Config;
use consigner_node::config::keyholder::{KeyholderAddress, Measurements};
use consigner_node::config::sealer::SealerKind;
use consigner_operator_keys::trust::{Accepted, Trust, TrustError, format_measurements};
use consigner_wire::KeyholderStatus;

const IN_THE_NODE: &str = "keys are decrypted in the memory of the node; set keys.keyholder.address to move them into \
     a keyholder";
const HOST_HAS_KEY: &str = "its host has the key file or passphrase, so root on that host can decrypt the keys without \
     the enclave";
const REMOVE_HOST_KEY: &str =
    "remove keys.sealer.local.* and the files from the host, and use `consigner keyholder unlock`";

/// The enclave that a configuration accepts.
fn accepted_measurements(config: &Config) -> Option<&Measurements> {
    config.keys.keyholder.as_ref()?.enclave.as_ref()
}

/// Whether the configuration asks for an enclave.
pub fn check_enclave(config: &Config) -> CheckResult {
    match (accepted_measurements(config), &config.keys.keyholder) {
        (Some(_), _) => {
            CheckResult::pass("the node accepts only a keyholder that attests an enclave")
        }
        (None, Some(_)) => {
            CheckResult::skip("the keyholder is a process, whose memory root can read")
        }
        (None, None) => CheckResult::skip(IN_THE_NODE),
    }
}

/// Checks the keyholder settings of a configuration against the enclave measurements that the
/// operator `expected`.
pub fn check_configured(config: &Config, expected: &Measurements) -> CheckResult {
    let expects_enclave = *expected != Measurements::default();
    let (keyholder, accepted) = match (&config.keys.keyholder, accepted_measurements(config)) {
        (Some(keyholder), Some(accepted)) => (keyholder, accepted),
        _ if expects_enclave => {
            let fix = "set keys.keyholder.address, and keys.keyholder.pcr0 or keys.keyholder.pcr8";
            return CheckResult::fail(
                "an enclave is expected, but the configuration does not require one",
                fix,
            );
        }
        (None, _) => return CheckResult::skip(IN_THE_NODE),
        (Some(keyholder), None) if keyholder.address == KeyholderAddress::Child => {
            return CheckResult::pass("the keys are in a sandboxed child process");
        }
        (Some(keyholder), None) => {
            return CheckResult::pass(format!(
                "the keys are in a process at {}",
                keyholder.address
            ));
        }
    };

    let mut results = Vec::new();
    let accepts_other_image = accepted.pcr0.is_empty()
        || accepted
            .pcr0
            .iter()
            .any(|pcr0| !expected.pcr0.contains(pcr0));
    let accepts_other_signer = expected
        .pcr8
        .is_some_and(|pcr8| accepted.pcr8 != Some(pcr8));
    if (!expected.pcr0.is_empty() && accepts_other_image) || accepts_other_signer {
        let fix = "set keys.keyholder.pcr0 and keys.keyholder.pcr8 to the same values as --pcr0 and \
             --pcr8";
        results.push(CheckResult::fail(
            "the configuration accepts enclaves other than those given with --pcr0 and --pcr8",
            fix,
        ));
    }

    if config.keys.sealer.local.is_some() {
        results.push(CheckResult::warn(HOST_HAS_KEY, REMOVE_HOST_KEY));
    }

    if config.keys.sealer.in_use == SealerKind::VaultTransit {
        let reason = "Vault gives the data keys to the node, so root on that host can decrypt the keys \
             without the enclave";
        results.push(CheckResult::warn(
            reason,
            "use aws-kms, or a key file that only `consigner keyholder unlock` reads",
        ));
    }

    CheckResult::worst_of(
        results,
        format!(
            "the keys are in an enclave at {}, whose expected measurements are configured",
            keyholder.address
        ),
    )
}

/// Checks the keyholder of a running node against an attestation document made for this run.
pub fn check_running(trust: &Trust, evidence: &KeyholderEvidence) -> CheckResult {
    let status = evidence.report.status.as_ref();

    let mut weaknesses = Vec::new();
    let (kind_text, is_enclave) = match trust.verify_evidence(evidence) {
        Ok(Accepted::Node) => return CheckResult::skip(IN_THE_NODE),
        Ok(Accepted::Process(_)) => ("a process, not attested".to_owned(), false),
        Ok(Accepted::Enclave(_, document)) => (
            format!(
                "an enclave with {}, verified",
                format_measurements(&document)
            ),
            true,
        ),
        Err(TrustError::NoExpectedMeasurement(document)) => {
            let fix = "specify your image with --pcr0, or its signer with --pcr8";
            weaknesses.push(CheckResult::warn(
                "no expected measurements were given to compare with the reported ones",
                fix,
            ));
            (
                format!(
                    "an enclave with {}, not verified",
                    format_measurements(&document)
                ),
                true,
            )
        }
        Err(TrustError::Down(reason)) => {
            return CheckResult::fail(
                reason,
                "start the keyholder, or fix the reason why the node rejects it",
            );
        }
        Err(rejection @ (TrustError::NoKeyholder | TrustError::Distrusted(_))) => {
            return CheckResult::fail(
                rejection.to_string(),
                "send this node no secret until it runs the expected enclave",
            );
        }
    };

    weaknesses.extend(
        status
            .into_iter()
            .flat_map(|status| weaknesses_of(status, is_enclave)),
    );

    let keys = status
        .map(|status| format!(", holds {} keys", status.keys))
        .unwrap_or_default();
    let sandbox = if status.is_some_and(|status| status.landlock) {
        "seccomp, Landlock"
    } else {
        "seccomp"
    };
    let may_have_own_file = !is_enclave && status.is_some_and(|status| !status.node_has_master_key);
    let caveat = if may_have_own_file {
        "; cannot check whether the keyholder's --key-file still exists"
    } else {
        ""
    };

    let result = CheckResult::worst_of(weaknesses, format!("{sandbox}, locked memory{caveat}"));
    CheckResult {
        reason: format!("{kind_text}{keys}: {}", result.reason),
        ..result
    }
}

fn weaknesses_of(status: &KeyholderStatus, is_enclave: bool) -> Vec<CheckResult> {
    let unlock = "`consigner keyholder unlock`, or fix the sealer";
    let weaknesses = [
        status
            .why_closed
            .as_ref()
            .map(|reason| CheckResult::fail(reason, unlock)),
        (is_enclave && status.node_has_master_key)
            .then(|| CheckResult::warn(HOST_HAS_KEY, REMOVE_HOST_KEY)),
        (!status.memory_locked).then(|| {
            CheckResult::warn(
                "its memory is not locked, so keys may reach swap",
                "raise its LimitMEMLOCK (ulimit -l)",
            )
        }),
        // An enclave has no files to protect.
        (!status.landlock && !is_enclave).then(|| {
            CheckResult::warn(
                "its kernel has no Landlock, only seccomp",
                "run it on Linux 5.13 or later, with Landlock on",
            )
        }),
    ];
    weaknesses.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Status::{Fail, Warn};

    #[test]
    fn each_weakness_of_a_running_keyholder_is_named() {
        let sound = KeyholderStatus {
            keys: 1,
            closed_keys: 0,
            why_closed: None,
            memory_locked: true,
            landlock: true,
            master_keys: Vec::new(),
            own_master_key: None,
            needed_master_keys: Vec::new(),
            node_has_master_key: false,
        };
        let with_file = KeyholderStatus {
            node_has_master_key: true,
            ..sound.clone()
        };

        assert_eq!(weaknesses_of(&sound, true), []);
        assert_eq!(weaknesses_of(&with_file, false), []);

        let old_kernel = KeyholderStatus {
            landlock: false,
            ..sound.clone()
        };
        assert_eq!(weaknesses_of(&old_kernel, true), []);
        assert!(
            matches!(&weaknesses_of(&old_kernel, false)[..], [one] if one.status == Warn && one.reason.contains("Landlock"))
        );

        for (status, expected, words) in [
            (with_file, Warn, "key file"),
            (
                KeyholderStatus {
                    memory_locked: false,
                    ..sound.clone()
                },
                Warn,
                "not locked",
            ),
            (
                KeyholderStatus {
                    why_closed: Some("2 keys wait".to_owned()),
                    ..sound
                },
                Fail,
                "2 keys wait",
            ),
        ] {
            let found = weaknesses_of(&status, true);
            assert!(
                matches!(&found[..], [one] if one.status == expected && one.reason.contains(words)),
                "{found:?}"
            );
        }
    }
}
