//! The metrics, under the names that dashboards know.

use crate::support::messages::{EPOCH, attestation, mainnet, randao};
use crate::support::{Node, certificate, post, sign_path};
use consigner_keys::development::interop_secret;
use consigner_rules::{PublicKey, Root};
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn sign_requests_are_counted_by_what_became_of_them() {
    let (network, root) = mainnet();
    let secret = interop_secret(0);
    let key = secret.public_key();
    let node = Node::with_keys(network, root, &[secret]).await;

    // The handlers run on this thread, since this task polls them.
    let recorder = PrometheusBuilder::new().build_recorder();
    let exported = recorder.handle();
    let guard = metrics::set_default_local_recorder(&recorder);
    consigner_api::describe_metrics();
    consigner_api::record_gauges(&node.app);

    let mut foreign = attestation(EPOCH + 9, EPOCH + 10, 9);
    foreign["fork_info"]["genesis_validators_root"] = json!(Root([0xee; 32]));
    for (key, body, status) in [
        (key, attestation(EPOCH, EPOCH + 1, 9), 200),
        (key, attestation(EPOCH, EPOCH + 1, 9), 200),
        (key, attestation(EPOCH, EPOCH + 1, 8), 412),
        (key, foreign, 412),
        (key, randao(EPOCH), 200),
        (key, json!({"type": "NONSENSE"}), 400),
        (PublicKey([0xab; 48]), randao(EPOCH), 404),
    ] {
        let answer = post(&sign_path(&key), body.to_string()).of(&node).await;
        assert_eq!(answer.status, status, "{}", answer.body);
    }

    let foreign_host = post(&sign_path(&key), randao(EPOCH).to_string())
        .header(http::header::HOST, "evil.example");
    assert_eq!(foreign_host.of(&node).await.status, 403);
    let stranger = post(&sign_path(&key), randao(EPOCH).to_string()).by("nobody");
    assert_eq!(stranger.of(&node).await.status, 403);

    // The cluster is ready, the process is not.
    let importing: consigner_api::NodeReadiness =
        std::sync::Arc::new(|| Err("keys are being imported".to_owned()));
    consigner_api::record_ready(&node.app, &importing);
    drop(guard);

    let text = exported.render();
    for line in [
        "signing_signers_loaded_count 1",
        "signing_bls_signing_duration_count 7",
        "eth2_slashingprotection_database_duration_count{signingOperation=\"attestation\"} 3",
        "eth2_slashingprotection_database_duration_count{signingOperation=\"block\"} 0",
        "signing_bls_missing_identifier_count_total 1",
        "http_bls_malformed_request_count_total 1",
        "eth2_slashingprotection_permitted_signings_total 3",
        "eth2_slashingprotection_prevented_signings_total 2",
        "consigner_refusals_total{reason=\"double_vote\"} 1",
        "consigner_refusals_total{reason=\"other_chain\"} 1",
        "consigner_sign_requests_total{type=\"ATTESTATION\",outcome=\"signed\"} 2",
        "consigner_sign_requests_total{type=\"ATTESTATION\",outcome=\"refused\"} 2",
        "consigner_sign_requests_total{type=\"RANDAO_REVEAL\",outcome=\"signed\"} 1",
        "consigner_sign_requests_total{type=\"RANDAO_REVEAL\",outcome=\"unknown_key\"} 1",
        "consigner_sign_requests_total{type=\"unknown\",outcome=\"malformed\"} 1",
        "consigner_sign_requests_total{type=\"unknown\",outcome=\"forbidden\"} 2",
        "consigner_sign_requests_total{type=\"BLOCK_V2\",outcome=\"unavailable\"} 0",
        "consigner_refusals_total{reason=\"double_block\"} 0",
        "consigner_ready 0",
        "consigner_sign_duration_seconds_count{type=\"ATTESTATION\"} 4",
    ] {
        assert!(
            text.lines().any(|found| found == line),
            "{line} is not in:\n{text}"
        );
    }

    let seconds = |name: &str| -> f64 {
        let sums = text
            .lines()
            .filter(|line| line.starts_with(&format!("{name}_sum")));
        sums.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    };
    let agreement = seconds("eth2_slashingprotection_database_duration");
    assert!(
        0.0 < agreement && agreement < seconds("signing_bls_signing_duration"),
        "a part of the whole:\n{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_expiry_among_the_callers_certificates_is_exported() {
    let (network, root) = mainnet();
    let key = interop_secret(0).public_key();
    let node = Node::with_keys(network, root, &[interop_secret(0)]).await;
    let exported = || {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || consigner_api::record_gauges(&node.app));
        let series = "consigner_tls_certificate_expiry_seconds{door=\"api\",what=\"client\"} ";
        recorder
            .handle()
            .render()
            .lines()
            .find_map(|line| line.strip_prefix(series).map(str::to_owned))
            .unwrap()
    };
    assert_eq!(exported(), "NaN");

    for (name, not_after_unix) in [("client", 4_000_000_000), ("admin", 5_000_000_000)] {
        let certificate = consigner_net::PeerCertificate {
            not_after_unix,
            ..certificate(name)
        };
        let request =
            post(&sign_path(&key), randao(EPOCH).to_string()).with_certificate(certificate);
        assert_eq!(request.of(&node).await.status, 200);
    }

    assert_eq!(exported(), "4000000000");
}
