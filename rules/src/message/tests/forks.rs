//! Requests of Gloas, and of forks that the table lacks.

use crate::message::{ParseError, SignRequest};
use crate::network::{Network, Version};
use crate::primitives::{PublicKey, Root, Signature};
use serde_json::{Value, json};

const FULU: &str = "0x90000075";
const GLOAS: &str = "0x90000076";
const UNKNOWN: &str = "0x90000077";
const GLOAS_EPOCH: u64 = 353_024;

fn sepolia() -> Network {
    Network::by_name("sepolia").unwrap()
}

/// A request on Sepolia whose `fork_info` changes versions at [`GLOAS_EPOCH`].
fn request(kind: &str, key: &str, object: &Value, [previous, current]: [&str; 2]) -> Value {
    json!({"type": kind, key: object, "fork_info": {
        "fork": {"previous_version": previous, "current_version": current, "epoch": GLOAS_EPOCH},
        "genesis_validators_root": sepolia().genesis_validators_root(),
    }})
}

fn root_on(network: &Network, body: &Value) -> Result<Root, ParseError> {
    SignRequest::parse(PublicKey([1; 48]), body.to_string().as_bytes(), network)
        .map(|request| request.signing_root)
}

fn root(body: &Value) -> Result<Root, ParseError> {
    root_on(&sepolia(), body)
}

fn claiming(body: &Value, root: Root) -> Value {
    let mut body = body.clone();
    body["signingRoot"] = json!(root);
    body
}

/// The root computed by a client that knows [`UNKNOWN`], assuming that fork changes no container.
fn clients_root(body: &Value) -> Root {
    let text = format!(
        "SECONDS_PER_SLOT: 12\nGENESIS_FORK_VERSION: 0x90000069\nHEZE_FORK_VERSION: {UNKNOWN}\n"
    );
    root_on(&Network::from_yaml(&text, "newer").unwrap(), body).unwrap()
}

fn unknown() -> Result<Root, ParseError> {
    Err(ParseError::UnknownFork {
        network: "sepolia".to_owned(),
        version: Version([0x90, 0, 0, 0x77]),
    })
}

fn vote(epoch: u64) -> Value {
    json!({"slot": epoch * 32, "index": "0", "beacon_block_root": Root([1; 32]),
        "source": {"epoch": epoch - 1, "root": Root([2; 32])}, "target": {"epoch": epoch, "root": Root([3; 32])}})
}

fn aggregate(epoch: u64) -> Value {
    let signature = Signature([0xc0; 96]).to_string();
    json!({"aggregator_index": "7", "selection_proof": signature, "aggregate": {
        "aggregation_bits": "0x2d", "data": vote(epoch), "signature": signature, "committee_bits": "0x0100000000000000",
    }})
}

fn aggregation(object: &Value, versions: [&str; 2]) -> Value {
    request(
        "AGGREGATE_AND_PROOF",
        "aggregate_and_proof",
        object,
        versions,
    )
}

#[test]
fn a_bare_aggregate_on_sepolia_has_the_shape_of_gloas_from_its_first_slot() {
    // Computed from the definitions of EIP-7495 and EIP-7916 by another program.
    let expected = "0xe4505ff4884f7a1155cecafa5da0e0a2a1aa5e70225a9efda610e7d402f9263a";
    let root_of = |object: Value| root(&aggregation(&object, [FULU, GLOAS])).unwrap();

    assert_eq!(root_of(aggregate(GLOAS_EPOCH)).to_string(), expected);
    for (version, epoch) in [("GLOAS", GLOAS_EPOCH), ("FULU", GLOAS_EPOCH - 1)] {
        assert_eq!(
            root_of(aggregate(epoch)),
            root_of(json!({"version": version, "data": aggregate(epoch)}))
        );
    }
}

#[test]
fn a_bare_aggregate_of_an_unknown_fork_is_refused_whatever_root_it_claims() {
    let body = aggregation(&aggregate(GLOAS_EPOCH), [GLOAS, UNKNOWN]);
    for body in [
        claiming(&body, clients_root(&body)),
        claiming(&body, Root([9; 32])),
        body,
    ] {
        assert_eq!(root(&body), unknown());
    }
}

#[test]
fn other_duties_of_an_unknown_fork_need_the_clients_root() {
    for (kind, key, object) in [
        ("ATTESTATION", "attestation", vote(GLOAS_EPOCH)),
        (
            "RANDAO_REVEAL",
            "randao_reveal",
            json!({"epoch": GLOAS_EPOCH}),
        ),
        (
            "AGGREGATE_AND_PROOF_V2",
            "aggregate_and_proof",
            json!({"version": "GLOAS", "data": aggregate(GLOAS_EPOCH)}),
        ),
    ] {
        let body = request(kind, key, &object, [GLOAS, UNKNOWN]);
        let expected = clients_root(&body);
        assert_eq!(root(&body), unknown(), "{kind}");
        assert_eq!(root(&claiming(&body, Root([9; 32]))), unknown(), "{kind}");
        assert_eq!(root(&claiming(&body, expected)), Ok(expected), "{kind}");
    }

    let block = request(
        "BLOCK_V2",
        "beacon_block",
        &json!({"version": "NEXT"}),
        [GLOAS, UNKNOWN],
    );
    assert_eq!(root(&block), unknown());
}

#[test]
fn only_the_version_that_is_signed_under_must_be_known() {
    let attestation = |epoch, versions| {
        root(&request(
            "ATTESTATION",
            "attestation",
            &vote(epoch),
            versions,
        ))
    };
    let before = GLOAS_EPOCH - 1;

    assert_eq!(
        attestation(before, [FULU, UNKNOWN]),
        Ok(attestation(before, [FULU, GLOAS]).unwrap())
    );
    assert_eq!(
        attestation(GLOAS_EPOCH, [UNKNOWN, GLOAS]),
        Ok(attestation(GLOAS_EPOCH, [FULU, GLOAS]).unwrap())
    );
    assert_eq!(attestation(before, [UNKNOWN, GLOAS]), unknown());
}

#[test]
fn an_exit_keeps_the_capella_domain_or_is_refused() {
    let exit = |epoch: u64, versions| {
        root(&request(
            "VOLUNTARY_EXIT",
            "voluntary_exit",
            &json!({"epoch": epoch, "validator_index": 1}),
            versions,
        ))
    };
    let capella = ["0x90000072"; 2];

    assert_eq!(
        exit(GLOAS_EPOCH, [GLOAS, UNKNOWN]),
        Ok(exit(GLOAS_EPOCH, capella).unwrap())
    );
    assert_eq!(exit(5, [FULU, GLOAS]), Ok(exit(5, capella).unwrap()));
    assert_eq!(exit(5, [GLOAS, UNKNOWN]), unknown());
}

#[test]
fn a_payload_vote_is_found_under_each_of_its_keys() {
    let vote = json!({"beacon_block_root": Root([1; 32]), "slot": GLOAS_EPOCH * 32, "payload_present": true,
        "blob_data_available": false});
    let under = |key| root(&request("PAYLOAD_ATTESTATION", key, &vote, [FULU, GLOAS]));
    let expected = under("payload_attestation_message").unwrap();

    assert_eq!(under("payload_attestation"), Ok(expected));
    assert_eq!(under("payload_attestation_data"), Ok(expected));
    assert_eq!(
        under("payload").unwrap_err().to_string(),
        "payload_attestation_message: missing"
    );
}

#[test]
fn a_request_to_a_builder_has_data() {
    let auth = |data| {
        root(
            &json!({"type": "BUILDER_REQUEST_AUTH", "builder_request_auth": {"data": data, "slot": 1}}),
        )
    };

    assert!(auth("0x00").is_ok());
    assert_eq!(
        auth("0x").unwrap_err().to_string(),
        "builder_request_auth.data: expected at least 1 byte, found none"
    );
}
