//! Tests that configuration and flags reach Azure and GCP. Their protocols are tested in `keys`.

use super::{Files, reloaded, secret, until_held};
use crate::common::{consigner, deployment, start_dev_with};
use consigner_testkit::ports::reserve_nodes;
use serde_json::json;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

/// Both services and their metadata servers, for as long as the process lives. GCP's one secret is
/// empty.
fn mock() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let body = match head
                .first()
                .and_then(|line| line.split([' ', '?']).nth(1))
                .unwrap_or_default()
            {
                "/secrets" => json!({"value": [
                    {"id": "/secrets/a", "tags": {"for": "node"}},
                    {"id": "/secrets/b", "tags": {"for": "import"}},
                ]}),
                "/secrets/a" => json!({"value": *secret(40).expose_hex()}),
                "/secrets/b" => json!({"value": *secret(41).expose_hex()}),
                "/v1/projects/p/secrets" => {
                    json!({"secrets": [{"name": "projects/1/secrets/blank"}]})
                }
                "/v1/projects/p/secrets/blank/versions/latest:access" => json!({"payload": {}}),
                _login => json!({"access_token": "token", "expires_in": 3599}),
            };
            let _ = stream.write_all(
                format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").as_bytes(),
            );
        }
    });

    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_and_the_import_read_azure_and_gcp() {
    let work = tempfile::tempdir().unwrap();
    let files = Files::new();
    let address = mock();
    let variables = [
        ("AZURE_AUTHORITY_HOST", address.as_str()),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &address),
        ("GCE_METADATA_HOST", &address),
        ("CLOUDSDK_CONFIG", files.dir.path().to_str().unwrap()),
        ("AZURE_FEDERATED_TOKEN_FILE", ""),
        ("IDENTITY_ENDPOINT", ""),
        ("GOOGLE_APPLICATION_CREDENTIALS", ""),
    ];

    let mode = "SYSTEM_ASSIGNED_MANAGED_IDENTITY";
    let sources = json!({
        "azure-vault": {"enabled": true, "name": "v", "auth-mode": mode, "tags": ["for=node"], "endpoint": address},
        "gcp-secrets": {"enabled": true, "project-id": "p", "endpoint": address},
    });
    let overlay = files.write("overlay.yaml", &format!("keys: {{source: {sources}}}\n"));

    let port = reserve_nodes(1).to_string();
    let arguments = [
        "--nodes",
        "1",
        "--base-port",
        &port,
        "--validators",
        "0",
        "--config-overlay",
        &overlay,
    ];
    let mut dev = start_dev_with(work.path(), &arguments, &variables);
    dev.until_ready();

    let deployment = deployment(work.path());
    let signer = deployment.signer(1).unwrap();
    until_held(&signer, &[&secret(40)]).await;

    let status = reloaded(&deployment, 1).await;
    assert!(
        status["lastError"]
            .as_str()
            .unwrap()
            .contains("blank: the secret is empty"),
        "{status}"
    );

    let health = signer
        .call(
            http::Method::GET,
            "/healthcheck",
            &[],
            bytes::Bytes::new(),
            crate::common::START,
        )
        .await;
    let health: serde_json::Value = serde_json::from_slice(&health.unwrap().response.body).unwrap();
    let loads = [
        json!({"id": "azure-bulk-loading", "status": "UP", "data": {"keys-loaded": 1, "error-count": 0}}),
        json!({"id": "gcp-bulk-loading", "status": "DOWN", "data": {"keys-loaded": 0, "error-count": 1}}),
    ];
    assert_eq!(
        health["checks"][2]["checks"].as_array().unwrap()[1..],
        loads,
        "{health}"
    );

    let mut import = consigner();
    import
        .envs(variables)
        .args(["keys", "import", "--dir"])
        .arg(work.path());
    import.args([
        "--azure-vault",
        "v",
        "--azure-auth-mode",
        mode,
        "--azure-tag",
        "for=import",
    ]);
    import.args([
        "--azure-endpoint",
        &address,
        "--gcp-secrets",
        "p",
        "--gcp-endpoint",
        &address,
    ]);

    let output = import.output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    until_held(&signer, &[&secret(40), &secret(41)]).await;
}
