//! The manual's setup for tools that manage keys, with the calls that SSV makes.

use super::site::{Site, assert_says};
use crate::common::{START, binary, mainnet};
use consigner_base::time::now_ms;
use consigner_dev::signing::Vote;
use consigner_keys::development::interop_secret;
use consigner_keys::keystore::{Kdf, Keystore, Password};
use consigner_net::HttpsClient;
use http::{Method, StatusCode};
use serde_json::{Value, json};

const KEY_MANAGER: &str = "--keymanager-listen ADDRESS --keymanager-cert \
    cluster/admins/key-tool/cert.pem --keymanager-key cluster/admins/key-tool/key.pem";

pub async fn call(method: Method, url: String, body: Vec<u8>) -> (StatusCode, String) {
    let http = HttpsClient::plain(1).unwrap();
    let answer = http.request(method, &url, &[], body.into(), START).await;
    let answer = answer.unwrap();
    (answer.status, String::from_utf8_lossy(&answer.body).into())
}

/// The status and the message of the only key in a call.
pub async fn manage(method: Method, sidecar: &str, body: &Value) -> String {
    let url = format!("{sidecar}/eth/v1/keystores");
    let (status, answer) = call(method, url, body.to_string().into()).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    serde_json::from_str::<Value>(&answer).unwrap()["data"][0].to_string()
}

/// The commands of the manual that come before the sidecar's.
fn setup_of_the_manual() -> String {
    let manual = include_str!("../../../../docs/getting-started/validator-clients.md");
    let (_, section) = manual.split_once("### Key manager tools").unwrap();
    let (_, example) = section.split_once("```sh\n").unwrap();
    let (commands, _) = example.split_once("consigner connect").unwrap();
    commands.replace("consigner ", &format!("'{}' ", binary()))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs bash"]
async fn a_deleted_key_comes_back_only_if_the_operator_says_so_and_gets_a_floor() {
    let mut site = Site::new();
    site.init_three("");
    site.write("cluster/shared.yaml", "keymanager: {enabled: true}\n");
    site.ends(0, "init update --dir cluster");
    site.form_three();
    site.shell(&setup_of_the_manual());
    site.ends(
        1,
        "keys list --profile cluster/admins/key-tool/profile.yaml",
    );

    let (chain, secret) = (mainnet(), interop_secret(0));
    let key = secret.public_key();
    let keystore = Keystore::encrypt(&secret, &Password::new("secret"), "", Kdf::Pbkdf2 { c: 2 });
    let import = json!({"keystores": [keystore.unwrap().to_json()], "passwords": ["secret"]});

    // The cluster knows that the key has not voted in this epoch, until it is deleted.
    let slot = chain.network().slot_at_time(now_ms()).unwrap();
    let target = chain.network().epoch_at_slot(slot);
    site.take_over(&secret, target).await;
    site.ends(0, &format!("keys tag --dir cluster {key} --to managed"));

    let strict = site.sidecar("managed", 1, KEY_MANAGER);
    let deleted = manage(Method::DELETE, &strict, &json!({"pubkeys": [key]})).await;
    assert_says(&deleted, &["deleted"]);
    let repeated = manage(Method::DELETE, &strict, &json!({"pubkeys": [key]})).await;
    assert_says(&repeated, &["not_active"]);
    let refused = manage(Method::POST, &strict, &import).await;
    assert_says(&refused, &["error", "--keymanager-accept-deleted"]);

    site.kill("managed");
    let flags = format!("{KEY_MANAGER} --keymanager-accept-deleted");
    let lenient = site.sidecar("managed", 1, &flags);
    let repeated = manage(Method::DELETE, &lenient, &json!({"pubkeys": [key]})).await;
    assert_eq!(repeated, deleted);
    assert_says(
        &manage(Method::POST, &lenient, &import).await,
        &["imported"],
    );

    let url = format!("{lenient}/api/v1/eth2/sign/{key}");
    let vote = chain.attestation(&Vote {
        slot,
        source: target - 1,
        target,
        head: 1,
    });
    let (status, answer) = call(Method::POST, url.clone(), vote.to_vec()).await;
    assert_eq!(status, StatusCode::PRECONDITION_FAILED, "{answer}");

    let (status, answer) = call(Method::POST, url, chain.randao(slot).to_vec()).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
}
