//! Signing roots of real and specified requests: the known-answer tests of the executable
//! specification, requests that Lodestar sent, the examples of Web3Signer's OpenAPI file, and
//! Teku's bodies.
//!
//! Signatures are checked where keys live; here the root is the answer.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::disallowed_methods,
    clippy::wildcard_enum_match_arm,
    reason = "tests read vectors and print what they measured"
)]

use crate::message_support;
use crate::message_support::{field, files, kats, known_roots, network_file, parse};
use consigner_rules::message::SignPath;
use consigner_rules::threshold::limits::Purpose;
use consigner_rules::{AgreedDuty, Moment, Network, ParseError, SignRequest, SigningType};
use consigner_testkit::need;
use serde_json::{Value, json};

#[test]
fn every_type_has_a_known_root() {
    let network = Network::by_name("mainnet").unwrap();
    let mut missing = SigningType::ALL.to_vec();

    for (name, known) in known_roots() {
        let body = &known["request"];
        let request = parse(body, &network).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(
            request.signing_root.to_string(),
            field(body, "signingRoot"),
            "{name}"
        );
        assert_eq!(
            agreed_duty(&request),
            expected_duty(body, request.signing_type),
            "{name}"
        );

        let epoch = known["epoch"].as_u64().map(|epoch| Moment::Epoch {
            epoch,
            first_slot: epoch * 32,
        });
        assert_eq!(
            request.particulars.moment,
            known["slot"].as_u64().map(Moment::Slot).or(epoch),
            "{name}"
        );

        let fee_recipient = known["fee_recipient"]
            .as_str()
            .map(|address| address.parse().unwrap());
        assert_eq!(request.particulars.fee_recipient, fee_recipient, "{name}");
        assert_eq!(
            request.signing_type.names_fee_recipient(),
            fee_recipient.is_some(),
            "{name}"
        );

        // Holders of threshold keys refuse any domain that they do not know.
        let purpose = match request.signing_type {
            SigningType::Deposit => Purpose::Other,
            SigningType::VoluntaryExit => Purpose::Exit,
            SigningType::CommitBoost => Purpose::Commitment,
            SigningType::ValidatorRegistration => Purpose::Registration {
                timestamp: request.particulars.timestamp.unwrap(),
            },
            _ => Purpose::Duty,
        };
        assert_eq!(request.signable.purpose(), purpose, "{name}");
        missing.retain(|signing_type| *signing_type != request.signing_type);
    }

    assert!(
        missing.is_empty(),
        "rules/tests/known-roots has no request of {missing:?}"
    );
}

#[test]
#[ignore = "needs the test vectors"]
fn every_known_answer_is_met() {
    let kats = kats();
    assert!(kats.len() >= 118, "only {} vectors", kats.len());

    let network = Network::by_name("mainnet").unwrap();
    for kat in &kats {
        let request =
            parse(&kat.request, &network).unwrap_or_else(|error| panic!("{}: {error}", kat.name));
        assert_eq!(
            request.signing_root.to_string(),
            kat.signing_root,
            "{}",
            kat.name
        );
        assert_eq!(
            request.signing_type.name(),
            field(&kat.request, "type"),
            "{}",
            kat.name
        );
        assert_eq!(
            agreed_duty(&request),
            expected_duty(&kat.request, request.signing_type),
            "{}",
            kat.name
        );

        let claimed = kat
            .request
            .pointer("/fork_info/genesis_validators_root")
            .and_then(Value::as_str);
        assert_eq!(
            request
                .genesis_validators_root
                .map(|root| root.to_string())
                .as_deref(),
            claimed,
            "{}",
            kat.name
        );
    }
}

#[test]
#[ignore = "needs the test vectors"]
fn every_known_answer_is_met_without_the_clients_root() {
    let kats = kats();
    let network = Network::by_name("mainnet").unwrap();
    for mut kat in kats {
        kat.request.as_object_mut().unwrap().remove("signingRoot");
        assert_eq!(
            parse(&kat.request, &network)
                .unwrap()
                .signing_root
                .to_string(),
            kat.signing_root,
            "{}",
            kat.name
        );
    }
}

#[test]
#[ignore = "needs the test vectors"]
fn another_root_than_the_payloads_is_refused_with_both() {
    let kats = kats();
    let network = Network::by_name("mainnet").unwrap();
    for mut kat in kats {
        let flipped = message_support::flip_last_digit(&kat.signing_root);
        for name in ["signingRoot", "signing_root"] {
            let body = kat.request.as_object_mut().unwrap();
            body.remove("signingRoot");
            body.insert(name.to_owned(), json!(flipped));

            let error = parse(&kat.request, &network).unwrap_err();
            assert!(
                matches!(error, ParseError::SigningRootMismatch { .. }),
                "{}: {error}",
                kat.name
            );
            let text = error.to_string();
            assert!(
                text.contains(&flipped) && text.contains(&kat.signing_root),
                "{}: {text}",
                kat.name
            );
        }
    }
}

#[test]
#[ignore = "needs the test vectors"]
fn requests_that_lodestar_sent_have_its_roots() {
    let minimal = std::fs::read_to_string(need::vectors("networks/minimal.yaml")).unwrap();
    let mut checked = 0;

    for (file, epochs) in [
        (
            "lodestar-1.5.1-phase0-altair-bellatrix.samples.jsonl",
            [1, 2, u64::MAX],
        ),
        ("lodestar-1.5.1-capella-builder.samples.jsonl", [0, 0, 0]),
    ] {
        let mut text = minimal.clone();
        for (fork, epoch) in ["ALTAIR", "BELLATRIX", "CAPELLA"].into_iter().zip(epochs) {
            text = text.replace(
                &format!("{fork}_FORK_EPOCH: {}", u64::MAX),
                &format!("{fork}_FORK_EPOCH: {epoch}"),
            );
        }
        let network = Network::from_yaml(&text, "lodestar").unwrap();

        for line in std::fs::read_to_string(need::vectors("clients/lodestar").join(file))
            .unwrap()
            .lines()
        {
            let sample: Value = serde_json::from_str(line).unwrap();
            let body = &sample["body"];
            if body.is_null() {
                // GET /api/v1/eth2/publicKeys
                continue;
            }

            let request =
                parse(body, &network).unwrap_or_else(|error| panic!("{}: {error}", sample["kind"]));
            assert_eq!(request.signing_root.to_string(), field(body, "signingRoot"));

            let mut rootless = body.clone();
            rootless.as_object_mut().unwrap().remove("signingRoot");
            assert_eq!(parse(&rootless, &network).unwrap(), request);
            checked += 1;
        }
    }

    assert!(checked > 20, "only {checked} samples");
}

/// Uses the examples of Web3Signer's OpenAPI file that are internally consistent.
#[test]
#[ignore = "needs the test vectors"]
fn openapi_examples_have_their_roots() {
    let path = need::vectors("openapi/web3signer/signing/paths/sign.yaml");
    let description: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let examples = &description["post"]["requestBody"]["content"]["application/json"]["examples"];
    let network = network_file("minimal");

    let mut equal = 0;
    let mut different = Vec::new();
    for (name, example) in examples.as_object().unwrap() {
        let mut body = example["value"].clone();
        // The file writes these two in camel case in two examples; no client does.
        if let Some(fork) = body
            .pointer_mut("/fork_info/fork")
            .and_then(Value::as_object_mut)
        {
            for (wrong, right) in [
                ("previousVersion", "previous_version"),
                ("currentVersion", "current_version"),
            ] {
                if let Some(version) = fork.remove(wrong) {
                    fork.insert(right.to_owned(), version);
                }
            }
        }

        match parse(&body, &network) {
            Ok(request) => {
                assert_eq!(
                    request.signing_root.to_string(),
                    field(&body, "signingRoot"),
                    "{name}"
                );
                equal += 1;
            }
            Err(error) => different.push((name.as_str(), error.to_string())),
        }
    }

    assert_eq!(equal, 22);

    // Two examples fit no preset, and one is in camel case throughout.
    let committee_bits =
        "aggregate_and_proof.data.aggregate.committee_bits: expected 1 bytes, found 8";
    let known = [
        (
            "AGGREGATE_AND_PROOF_V2 (ELECTRA)",
            committee_bits.to_owned(),
        ),
        ("AGGREGATE_AND_PROOF_V2 (FULU)", committee_bits.to_owned()),
        (
            "BLOCK (DEPRECATED)",
            "block.proposer_index: missing".to_owned(),
        ),
    ];
    different.sort();
    assert_eq!(different, known);
}

/// Teku's bodies carry mock roots and fork versions, so only their shape is tested: they fail at
/// the root and nowhere else.
#[test]
#[ignore = "needs the test vectors"]
fn bodies_of_teku_have_a_known_shape() {
    let files = files("clients/teku");
    let network = network_file("minimal");
    for (name, mut body) in files {
        for place in [
            "/fork_info/fork/previous_version",
            "/fork_info/fork/current_version",
        ] {
            if let Some(version) = body.pointer_mut(place) {
                *version = json!(network.genesis_fork_version().to_string());
            }
        }

        let expected_missing = match name.as_str() {
            // Teku's mocks of these two were stored without their payload.
            "altairSyncCommitteeContributionAndProofExternalSignerMessage" => {
                Some("contribution_and_proof: missing")
            }
            "altairSyncCommitteeSelectionProofExternalSignerMessage" => {
                Some("sync_aggregator_selection_data: missing")
            }
            _ => None,
        };

        match (parse(&body, &network), expected_missing) {
            (Err(error), Some(missing)) => assert_eq!(error.to_string(), missing, "{name}"),
            (Err(ParseError::SigningRootMismatch { .. }) | Ok(_), None) => {}
            (result, _) => panic!("{name}: {result:?}"),
        }
    }
}

/// Every attestation is parsed and hashed, so print the cost. The bound is loose, for debug builds
/// on busy machines.
#[test]
#[ignore = "needs the test vectors"]
fn an_attestation_is_understood_quickly() {
    let kats = kats();
    let network = Network::by_name("mainnet").unwrap();
    let kat = kats
        .iter()
        .find(|kat| kat.name == "fulu_attestation")
        .unwrap();
    let body = serde_json::to_vec(&kat.request).unwrap();
    let key = message_support::PUBLIC_KEY;
    let rounds = 2000;

    let start = std::time::Instant::now();
    for _ in 0..rounds {
        SignRequest::parse(key, std::hint::black_box(&body), &network).unwrap();
    }

    let each = start.elapsed() / rounds;
    eprintln!("one attestation: {each:?}");
    assert!(each < std::time::Duration::from_millis(2), "{each:?}");
}

fn agreed_duty(request: &SignRequest) -> Option<AgreedDuty> {
    match &request.path {
        SignPath::Agreed(duty) => Some(*duty),
        SignPath::Local(kind) => {
            assert_eq!(SigningType::from(*kind), request.signing_type);
            None
        }
    }
}

fn expected_duty(body: &Value, signing_type: SigningType) -> Option<AgreedDuty> {
    let number = |pointer: &str| {
        body.pointer(pointer)
            .unwrap()
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    };
    let block = |name: &str| {
        ["block", "block_header"]
            .iter()
            .find_map(|kind| body.pointer(&format!("{name}/{kind}/slot")))
            .or_else(|| body.pointer("/block/slot"))
            .unwrap()
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    };

    match signing_type {
        SigningType::Block | SigningType::BlockV2 => Some(AgreedDuty::Block {
            slot: block("/beacon_block"),
        }),
        SigningType::Attestation => Some(AgreedDuty::Attestation {
            source_epoch: number("/attestation/source/epoch"),
            target_epoch: number("/attestation/target/epoch"),
        }),
        SigningType::VoluntaryExit => Some(AgreedDuty::VoluntaryExit {
            epoch: number("/voluntary_exit/epoch"),
            validator_index: number("/voluntary_exit/validator_index"),
        }),
        _ => None,
    }
}
