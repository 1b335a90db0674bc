//! Tests that errors name the offending field, and that clients' variations are accepted.
//!
//! The bodies come from `tests/known-roots`. The full suite repeats some tests with the vectors.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::disallowed_methods,
    clippy::wildcard_enum_match_arm,
    reason = "tests read vectors"
)]

use crate::message_support;
use crate::message_support::{Kat, PUBLIC_KEY, field, kats, own_kats, parse, places};
use consigner_rules::{Moment, Network, ParseError, SignRequest, SigningType};
use serde_json::{Value, json};

fn mainnet() -> Network {
    Network::by_name("mainnet").unwrap()
}

fn kat(name: &str) -> Kat {
    own_kats()
        .into_iter()
        .find(|kat| kat.name == name)
        .unwrap_or_else(|| panic!("no known root {name}"))
}

/// The path of a JSON pointer as error messages write it: `a.b[0].c`.
fn path_of(pointer: &str) -> String {
    pointer
        .split('/')
        .skip(1)
        .fold(String::new(), |path, step| match step.parse::<usize>() {
            Ok(index) => format!("{path}[{index}]"),
            Err(_) if path.is_empty() => step.to_owned(),
            Err(_) => format!("{path}.{step}"),
        })
}

/// One body of every type and shape, from the repository and the vectors; the other known answers
/// differ in fork only.
fn one_of_each(vectors: Vec<Kat>) -> Vec<Kat> {
    let mut seen = std::collections::BTreeSet::new();
    let all = own_kats().into_iter().chain(vectors);
    all.filter(|kat| seen.insert((field(&kat.request, "type"), places(&kat.request))))
        .collect()
}

#[test]
fn every_required_field_is_named_when_it_is_missing_or_null() {
    assert!(remove_each_field(one_of_each(Vec::new())) > 100);
}

#[test]
#[ignore = "needs the test vectors"]
fn every_required_field_is_named_when_it_is_missing_or_null_in_every_fork() {
    let removed = remove_each_field(one_of_each(kats()));
    assert!(removed > 500, "only {removed} fields");
}

/// Checks the error for each missing field, and returns their number.
fn remove_each_field(kats: Vec<Kat>) -> usize {
    let network = mainnet();
    let mut removed = 0;

    for kat in &kats {
        for pointer in places(&kat.request) {
            let (parent, name) = pointer.rsplit_once('/').unwrap();
            // Without `version` the object is bare, which is a different request. List elements may
            // be omitted.
            let optional = name == "signingRoot" || name.parse::<usize>().is_ok();
            if optional || (name == "version" && pointer != "/beacon_block/version") {
                continue;
            }

            let mut without = kat.request.clone();
            without
                .pointer_mut(parent)
                .unwrap()
                .as_object_mut()
                .unwrap()
                .remove(name);
            let error = parse(&without, &network).unwrap_err();
            let path = path_of(&pointer);
            assert_eq!(
                error,
                ParseError::Field {
                    path,
                    problem: "missing".to_owned()
                },
                "{} without {pointer}",
                kat.name
            );

            let mut null = kat.request.clone();
            *null.pointer_mut(&pointer).unwrap() = Value::Null;
            assert_eq!(
                parse(&null, &network).unwrap_err(),
                error,
                "{} with null {pointer}",
                kat.name
            );
            removed += 1;
        }
    }

    removed
}

#[test]
fn every_wrong_value_is_named_with_its_field() {
    assert!(replace_each_value(one_of_each(Vec::new())) > 100);
}

#[test]
#[ignore = "needs the test vectors"]
fn every_wrong_value_is_named_with_its_field_in_every_fork() {
    let replaced = replace_each_value(one_of_each(kats()));
    assert!(replaced > 2000, "only {replaced} values");
}

/// Checks the error for each wrong value, and returns their number.
fn replace_each_value(kats: Vec<Kat>) -> usize {
    let network = mainnet();
    let mut replaced = 0;

    for kat in &kats {
        let pointers = places(&kat.request);
        for pointer in pointers.iter().filter(|pointer| *pointer != "/type") {
            let old = kat.request.pointer(pointer).unwrap();
            let wrong = match old {
                // One byte too many. Byte and bit lists accept any length, so they get invalid
                // digits instead.
                Value::String(text) if is_byte_or_bit_list(pointer) => {
                    vec![json!(text.replace("0x", "0xzz"))]
                }
                Value::String(text) if text.starts_with("0x") => {
                    vec![
                        json!(format!("{text}00")),
                        json!(text[..text.len() - 2]),
                        json!(text.replace("0x", "0xzz")),
                    ]
                }
                Value::String(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                    let wide = "9".repeat(80);
                    vec![
                        json!(wide),
                        json!("-1"),
                        json!("+1"),
                        json!("0x1"),
                        json!(""),
                        json!(1.5),
                        json!(-1),
                    ]
                }
                _ => vec![json!(17), json!("text")],
            };

            for wrong in wrong {
                let mut body = kat.request.clone();
                *body.pointer_mut(pointer).unwrap() = wrong.clone();
                let error = parse(&body, &network).unwrap_err();
                let ParseError::Field { path, .. } = &error else {
                    panic!("{} {pointer} {wrong}: {error}", kat.name)
                };
                assert_eq!(
                    *path,
                    path_of(pointer),
                    "{} with {wrong}: {error}",
                    kat.name
                );
                replaced += 1;
            }
        }
    }

    replaced
}

/// The slot or epoch fields of the types in the vectors.
const MOMENTS: &[(&str, &[&str])] = &[
    ("BLOCK", &["/block/slot"]),
    (
        "BLOCK_V2",
        &[
            "/beacon_block/block_header/slot",
            "/beacon_block/block/slot",
        ],
    ),
    ("AGGREGATION_SLOT", &["/aggregation_slot/slot"]),
    (
        "AGGREGATE_AND_PROOF",
        &[
            "/aggregate_and_proof/data/aggregate/data/slot",
            "/aggregate_and_proof/aggregate/data/slot",
        ],
    ),
    (
        "AGGREGATE_AND_PROOF_V2",
        &[
            "/aggregate_and_proof/data/aggregate/data/slot",
            "/aggregate_and_proof/aggregate/data/slot",
        ],
    ),
    ("SYNC_COMMITTEE_MESSAGE", &["/sync_committee_message/slot"]),
    (
        "SYNC_COMMITTEE_SELECTION_PROOF",
        &["/sync_aggregator_selection_data/slot"],
    ),
    (
        "SYNC_COMMITTEE_CONTRIBUTION_AND_PROOF",
        &["/contribution_and_proof/contribution/slot"],
    ),
    (
        "EXECUTION_PAYLOAD_BID",
        &[
            "/execution_payload_bid/data/slot",
            "/execution_payload_bid/slot",
        ],
    ),
    (
        "EXECUTION_PAYLOAD_ENVELOPE",
        &[
            "/execution_payload_envelope/data/payload/slot_number",
            "/execution_payload_envelope/payload/slot_number",
        ],
    ),
    (
        "PAYLOAD_ATTESTATION_MESSAGE",
        &[
            "/payload_attestation_message/data/slot",
            "/payload_attestation_message/slot",
        ],
    ),
    (
        "PROPOSER_PREFERENCES",
        &[
            "/proposer_preferences/data/proposal_slot",
            "/proposer_preferences/proposal_slot",
        ],
    ),
    (
        "BUILDER_REQUEST_AUTH",
        &[
            "/builder_request_auth/data/slot",
            "/builder_request_auth/slot",
        ],
    ),
    (
        "INCLUSION_LIST",
        &["/inclusion_list/data/slot", "/inclusion_list/slot"],
    ),
];

#[test]
fn the_particulars_of_a_request_are_those_of_its_body() {
    check_particulars(own_kats());
}

#[test]
#[ignore = "needs the test vectors"]
fn the_particulars_of_a_request_are_those_of_its_body_in_every_fork() {
    check_particulars(kats());
}

/// The future-slot bound and the fee recipient list must see the values in the body.
fn check_particulars(kats: Vec<Kat>) {
    let network = mainnet();
    let slots = network.slots_per_epoch();
    let mut seen = std::collections::BTreeSet::new();

    for kat in &kats {
        let number = |pointer: &str| {
            let value = kat.request.pointer(pointer)?;
            value
                .as_str()
                .map_or_else(|| value.as_u64(), |text| text.parse().ok())
        };

        let parsed = parse(&kat.request, &network).unwrap();
        let kind = parsed.signing_type.name();
        let at_epoch = |epoch: u64| {
            Some(Moment::Epoch {
                epoch,
                first_slot: epoch * slots,
            })
        };

        let expected = match kind {
            "ATTESTATION" => {
                let named = ["source", "target"]
                    .map(|end| number(&format!("/attestation/{end}/epoch")).unwrap());
                at_epoch(
                    named[0]
                        .max(named[1])
                        .max(number("/attestation/slot").unwrap() / slots),
                )
            }
            "RANDAO_REVEAL" => at_epoch(number("/randao_reveal/epoch").unwrap()),
            "VOLUNTARY_EXIT" => at_epoch(number("/voluntary_exit/epoch").unwrap()),
            "COMMIT_BOOST" | "DEPOSIT" | "VALIDATOR_REGISTRATION" => None,
            _ => {
                let (_, places) = MOMENTS
                    .iter()
                    .find(|(known, _)| *known == kind)
                    .unwrap_or_else(|| panic!("{kind}"));
                Some(Moment::Slot(
                    places
                        .iter()
                        .find_map(|place| number(place))
                        .unwrap_or_else(|| panic!("{kind}")),
                ))
            }
        };
        assert_eq!(parsed.particulars.moment, expected, "{}", kat.name);

        let recipient = [
            "/validator_registration/fee_recipient",
            "/proposer_preferences/data/fee_recipient",
        ]
        .iter()
        .chain(&["/proposer_preferences/fee_recipient"])
        .find_map(|place| kat.request.pointer(place)?.as_str()?.parse().ok());
        assert_eq!(parsed.particulars.fee_recipient, recipient, "{}", kat.name);
        assert_eq!(
            recipient.is_some(),
            ["VALIDATOR_REGISTRATION", "PROPOSER_PREFERENCES"].contains(&kind)
        );
        seen.insert(kind);
    }

    assert!(seen.len() >= 19, "{seen:?}");
}

/// An attestation cannot hide a future slot or epoch behind its other fields.
#[test]
fn the_furthest_number_of_an_attestation_counts() {
    let network = mainnet();
    let kat = kat("attestation");

    for (place, value, slot) in [
        ("/attestation/target/epoch", "9000000", 9_000_000 * 32),
        ("/attestation/source/epoch", "9000000", 9_000_000 * 32),
        ("/attestation/slot", "288000031", 9_000_000 * 32),
        (
            "/attestation/target/epoch",
            "18446744073709551615",
            u64::MAX,
        ),
    ] {
        let mut body = kat.request.clone();
        *body.pointer_mut(place).unwrap() = json!(value);
        body.as_object_mut().unwrap().remove("signingRoot");
        let parsed = parse(&body, &network).unwrap();
        assert_eq!(parsed.particulars.moment.unwrap().slot(), slot, "{place}");
    }
}

fn is_byte_or_bit_list(pointer: &str) -> bool {
    // Aggregation bits of sync committees are a vector.
    pointer.ends_with("/aggregation_bits") && !pointer.starts_with("/contribution")
        || pointer.ends_with("/extra_data")
        || pointer.ends_with("/block_access_list")
        || pointer.contains("/transactions/")
        || pointer.starts_with("/builder_request_auth/data/data")
}

#[test]
fn types_are_known_in_any_case_and_under_their_aliases() {
    check_spellings(one_of_each(Vec::new()));
}

#[test]
#[ignore = "needs the test vectors"]
fn types_are_known_in_any_case_and_under_their_aliases_in_every_fork() {
    check_spellings(one_of_each(kats()));
}

fn check_spellings(kats: Vec<Kat>) {
    let network = mainnet();
    for mut kat in kats {
        let name = field(&kat.request, "type");
        let aliases: &[&str] = match name.as_str() {
            "PAYLOAD_ATTESTATION_MESSAGE" => &["PAYLOAD_ATTESTATION", "payload_attestation_data"],
            "BUILDER_REQUEST_AUTH" => &["REQUEST_AUTH"],
            _ => &[],
        };
        let lower = name.to_lowercase();

        for spelling in aliases.iter().copied().chain([lower.as_str()]) {
            kat.request["type"] = json!(spelling);
            let request = parse(&kat.request, &network).unwrap();
            assert_eq!(request.signing_type.name(), name);
            assert_eq!(request.signing_root.to_string(), kat.signing_root);
        }
    }
}

#[test]
fn unknown_types_and_the_withdrawal_keys_type_are_refused() {
    for name in ["ATTESTATION2", "", "BLOCK ", &"A".repeat(10_000)] {
        let text = parse(&json!({ "type": name }), &mainnet())
            .unwrap_err()
            .to_string();
        assert!(text.contains("unknown signing type"), "{text}");
        assert!(
            SigningType::ALL
                .iter()
                .all(|known| text.contains(known.name())),
            "{text}"
        );
        assert!(text.len() < 1000);
    }

    let change = parse(&json!({ "type": "bls_to_execution_change" }), &mainnet()).unwrap_err();
    assert_eq!(change, ParseError::BlsToExecutionChange);

    assert_eq!(
        parse(&json!({}), &mainnet()).unwrap_err().to_string(),
        "type: missing"
    );
    assert_eq!(
        parse(&json!([]), &mainnet()).unwrap_err().to_string(),
        "body: expected an object, found an array"
    );
}

#[test]
fn gloas_objects_may_be_bare_and_under_lighthouses_names() {
    let network = mainnet();
    for (name, key, alias) in [
        (
            "payload_attestation_message",
            "payload_attestation_message",
            "payload_attestation_data",
        ),
        (
            "builder_request_auth",
            "builder_request_auth",
            "request_auth",
        ),
        (
            "proposer_preferences",
            "proposer_preferences",
            "proposer_preferences",
        ),
        (
            "execution_payload_envelope",
            "execution_payload_envelope",
            "execution_payload_envelope",
        ),
        (
            "execution_payload_bid",
            "execution_payload_bid",
            "execution_payload_bid",
        ),
        (
            "execution_payload_bid_heze",
            "execution_payload_bid",
            "execution_payload_bid",
        ),
    ] {
        let mut kat = kat(name);
        let body = kat.request.as_object_mut().unwrap();
        let data = body.remove(key).unwrap()["data"].take();
        body.insert(alias.to_owned(), data);
        assert_eq!(
            parse(&kat.request, &network)
                .unwrap()
                .signing_root
                .to_string(),
            kat.signing_root,
            "{name}"
        );
    }
}

#[test]
fn versions_of_blocks_are_upper_case_and_those_of_other_objects_in_any_case() {
    let mut block = kat("block_v2");
    block.request["beacon_block"]["version"] = json!("fulu");
    let error = parse(&block.request, &mainnet()).unwrap_err().to_string();
    assert!(
        error.starts_with("beacon_block.version: unknown version \"fulu\""),
        "{error}"
    );

    for name in ["aggregate_and_proof_v2", "aggregate_and_proof_v2_deneb"] {
        let mut aggregate = kat(name);
        let version = field(&aggregate.request["aggregate_and_proof"], "version").to_lowercase();
        aggregate.request["aggregate_and_proof"]["version"] = json!(version);
        assert!(parse(&aggregate.request, &mainnet()).is_ok());
    }

    let mut bid = kat("execution_payload_bid");
    bid.request["execution_payload_bid"]["version"] = json!("FULU");
    let error = parse(&bid.request, &mainnet()).unwrap_err().to_string();
    assert!(
        error.starts_with("execution_payload_bid.version:") && error.ends_with("GLOAS, HEZE"),
        "{error}"
    );
}

#[test]
fn the_version_of_an_aggregate_must_fit_its_fork_info_whatever_our_calendar_says() {
    let electra = kat("aggregate_and_proof_v2_electra");
    let mut wrong = electra.request.clone();
    wrong["aggregate_and_proof"]["version"] = json!("DENEB");
    let error = parse(&wrong, &mainnet()).unwrap_err().to_string();
    assert!(
        error.starts_with("aggregate_and_proof.version: DENEB is the wrong fork for slot"),
        "{error}"
    );

    // Electra and Fulu share a shape: the name alone may differ.
    let mut same_shape = electra.request.clone();
    same_shape["aggregate_and_proof"]["version"] = json!("FULU");
    assert_eq!(
        parse(&same_shape, &mainnet())
            .unwrap()
            .signing_root
            .to_string(),
        electra.signing_root
    );

    // In the first calendar the date of Gloas was withdrawn; in the last it was brought forward.
    for network in [411_392, 500_000, 500_008].map(mainnet_with_gloas) {
        for name in [
            "aggregate_and_proof_v2_gloas",
            "aggregate_and_proof_gloas",
            "aggregate_and_proof_v2",
        ] {
            let known = kat(name);
            assert_eq!(
                parse(&known.request, &network)
                    .unwrap()
                    .signing_root
                    .to_string(),
                known.signing_root,
                "{name}"
            );
        }
    }
}

fn mainnet_with_gloas(epoch: u64) -> Network {
    let mut text = "SECONDS_PER_SLOT: 12\nGENESIS_FORK_VERSION: 0x00000000\n".to_owned();
    let forks = [
        ("ALTAIR", 74_240),
        ("BELLATRIX", 144_896),
        ("CAPELLA", 194_048),
        ("DENEB", 269_568),
        ("ELECTRA", 364_032),
        ("FULU", 411_392),
        ("GLOAS", epoch),
    ];
    for (number, (fork, epoch)) in (1..).zip(forks) {
        text += &format!("{fork}_FORK_VERSION: 0x0{number}000000\n{fork}_FORK_EPOCH: {epoch}\n");
    }
    Network::from_yaml(&text, "mainnet").unwrap()
}

#[test]
fn a_block_is_a_header_or_for_the_first_two_forks_whole_but_not_both() {
    let altair = kat("block_v2_altair");
    let fulu = kat("block_v2");

    let mut header_of_altair = fulu.request.clone();
    header_of_altair["beacon_block"]["version"] = json!("ALTAIR");
    assert!(parse(&header_of_altair, &mainnet()).is_ok());

    let mut both = altair.request.clone();
    both["beacon_block"]["block_header"] = fulu.request["beacon_block"]["block_header"].clone();
    let error = parse(&both, &mainnet()).unwrap_err().to_string();
    assert_eq!(
        error,
        "beacon_block.block_header: given together with \"block\"; give one of them"
    );

    let mut whole_later = altair.request;
    whole_later["beacon_block"]["version"] = json!("CAPELLA");
    assert_eq!(
        parse(&whole_later, &mainnet()).unwrap_err().to_string(),
        "beacon_block.block_header: missing"
    );
}

#[test]
fn fork_info_is_not_read_where_no_chain_is_meant_and_must_be_whole_elsewhere() {
    for name in ["validator_registration", "deposit", "builder_request_auth"] {
        let mut kat = kat(name);
        for fork_info in [
            Value::Null,
            json!({ "fork": null, "genesis_validators_root": format!("0x{}", "00".repeat(32)) }),
            json!({ "fork": { "previous_version": "?" } }),
        ] {
            kat.request["fork_info"] = fork_info;
            let request = parse(&kat.request, &mainnet()).unwrap();
            assert_eq!(request.signing_root.to_string(), kat.signing_root);
            assert_eq!(request.genesis_validators_root, None);
        }
    }

    let mut attestation = kat("attestation");
    attestation.request["fork_info"]["fork"] = Value::Null;
    assert_eq!(
        parse(&attestation.request, &mainnet())
            .unwrap_err()
            .to_string(),
        "fork_info.fork: missing"
    );
}

/// EIP-7044: an exit may name an epoch before Deneb on a chain that is past it.
#[test]
fn an_old_exit_has_the_capella_domain_when_the_chain_is_past_deneb() {
    let mut kat = kat("voluntary_exit");
    let exit = json!({ "epoch": "100", "validator_index": "99" });
    let request = |mut body: Value| {
        body.as_object_mut().unwrap().remove("signingRoot");
        body["voluntary_exit"] = exit.clone();
        parse(&body, &mainnet()).unwrap().signing_root
    };

    let current = request(kat.request.clone());
    let capella =
        json!({ "previous_version": "0x03000000", "current_version": "0x03000000", "epoch": "0" });
    kat.request["fork_info"]["fork"] = capella;
    assert_eq!(current, request(kat.request));
}

#[test]
fn plain_numbers_unknown_fields_and_missing_prefixes_are_taken() {
    let kat = kat("attestation");
    let mut body = kat.request.clone();
    for pointer in [
        "/attestation/slot",
        "/attestation/source/epoch",
        "/fork_info/fork/epoch",
    ] {
        let value = body.pointer_mut(pointer).unwrap();
        *value = json!(value.as_str().unwrap().parse::<u64>().unwrap());
    }

    body["attestation"]["extra"] = json!({ "anything": [1, -2, 3.5, "text", null, true] });
    body["proofs"] = json!([]);
    let root = body["attestation"]["beacon_block_root"]
        .as_str()
        .unwrap()
        .trim_start_matches("0x")
        .to_owned();
    body["attestation"]["beacon_block_root"] = json!(root);

    assert_eq!(
        parse(&body, &mainnet()).unwrap().signing_root.to_string(),
        kat.signing_root
    );
}

/// Parsers disagree on which duplicate field wins, so what was checked and what is signed could
/// differ.
#[test]
fn a_field_given_twice_is_refused_wherever_it_stands() {
    let kat = kat("attestation");
    let text = kat.request.to_string();

    for (once, twice) in [
        ("\"target\":{", "\"target\":{\"epoch\":\"1\","),
        ("\"type\":", "\"type\":\"RANDAO_REVEAL\",\"type\":"),
        ("\"type\":", "\"attestation\":{},\"type\":"),
        // The same name, written with an escape.
        ("\"type\":", "\"\\u0074ype\":\"RANDAO_REVEAL\",\"type\":"),
    ] {
        let body = text.replace(once, twice);
        assert_ne!(body, text);
        let error = SignRequest::parse(PUBLIC_KEY, body.as_bytes(), &mainnet())
            .unwrap_err()
            .to_string();
        assert!(error.contains("is given twice"), "{error}");
    }
}

#[test]
fn a_registration_for_another_network_is_refused_with_the_name_of_ours() {
    let mut request = json!({"type": "VALIDATOR_REGISTRATION", "validator_registration": {
        "fee_recipient": format!("0x{}", "11".repeat(20)), "gas_limit": "60000000",
        "timestamp": "1700000000", "pubkey": PUBLIC_KEY,
    }});
    let hoodi = Network::by_name("hoodi").unwrap();
    request["signingRoot"] = json!(parse(&request, &hoodi).unwrap().signing_root);

    let error = parse(&request, &mainnet()).unwrap_err().to_string();
    assert!(
        error.ends_with("on this node's network, mainnet"),
        "{error}"
    );
}

#[test]
fn both_spellings_of_the_signing_root_must_be_right() {
    let mut kat = kat("attestation");
    kat.request["signing_root"] = json!(kat.signing_root);
    assert!(parse(&kat.request, &mainnet()).is_ok());

    kat.request["signing_root"] = json!(message_support::flip_last_digit(&kat.signing_root));
    assert!(matches!(
        parse(&kat.request, &mainnet()).unwrap_err(),
        ParseError::SigningRootMismatch { .. }
    ));
}

#[test]
fn bodies_made_to_exhaust_are_refused_early() {
    let network = mainnet();
    let refused = |body: String, reason: &str| {
        let error = SignRequest::parse(PUBLIC_KEY, body.as_bytes(), &network)
            .unwrap_err()
            .to_string();
        assert!(error.contains(reason), "{error}");
    };

    refused("[".repeat(1 << 20), "recursion limit");
    refused("{\"a\":".repeat(1 << 20), "recursion limit");
    refused(format!("[{}0]", "0,".repeat(8 << 20)), "values in one body");
    let fields: Vec<_> = (0..100).map(|index| format!("\"{index}\":0")).collect();
    refused(format!("{{{}}}", fields.join(",")), "fields in one object");
    refused(String::new(), "EOF");
    refused("{} {}".to_owned(), "trailing");
    assert!(SignRequest::parse(PUBLIC_KEY, b"{\"type\":\"\xff\xfe\"}", &network).is_err());
}

#[test]
fn lists_longer_than_their_limit_are_refused() {
    let mut kat = kat("block_v2_phase0");
    let slashing = kat.request["beacon_block"]["block"]["body"]["proposer_slashings"][0].clone();
    kat.request["beacon_block"]["block"]["body"]["proposer_slashings"] = json!(vec![slashing; 17]);
    let error = parse(&kat.request, &mainnet()).unwrap_err().to_string();
    assert_eq!(
        error,
        "beacon_block.block.body.proposer_slashings: expected at most 16 elements, found 17"
    );

    let mut aggregate = self::kat("aggregate_and_proof_v2_deneb");
    let bits = aggregate
        .request
        .pointer_mut("/aggregate_and_proof/data/aggregate/aggregation_bits")
        .unwrap();
    *bits = json!(format!("0x{}02", "00".repeat(256)));
    let error = parse(&aggregate.request, &mainnet())
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("aggregation_bits: expected at most 2048 bits, found 2049"),
        "{error}"
    );
}
