//! The key manager API: who is asked, how often, and with what.

use super::harness::{FakeNode, Manner, NOT_NOW, SIGNED, World, error_of, is_signed};
use crate::{CredentialFiles, KeyManagerOptions, Listen, Sidecar};
use consigner_testkit::ports::reserve_port;
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use std::time::Duration;

const KEYSTORES: &str = "/eth/v1/keystores";
const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const DONE: Manner = Manner::Answer(200, "application/json", r#"{"data":[]}"#);

/// Stands in for the program's reader, which also refuses an empty file.
fn read_token(path: &std::path::Path) -> consigner_base::error::Result<consigner_base::text::Text> {
    let token = consigner_base::text::read(path, 1024)?;
    if token.is_empty() {
        consigner_base::bail!("no token");
    }
    Ok(token)
}

/// Both sides on one address; keys are managed by `managing`.
async fn sidecar(world: &World, signing: &FakeNode, managing: &[&str]) -> Sidecar {
    let token = world.dir.path().join("token");
    std::fs::write(&token, TOKEN).unwrap();
    let admin = world.pki.issue("dev-admin");
    let identity = Some((admin.cert, admin.key));
    let credential = CredentialFiles {
        ca: world.pki.ca_file.clone(),
        identity,
        token: Some(token),
        read_token,
    };
    let endpoints: Vec<String> = managing.iter().map(|url| (*url).to_owned()).collect();

    let address = ([127, 0, 0, 1], reserve_port()).into();
    let mut options = world.options(&[&signing.url]);
    options.listen = Listen::Tcp(address);
    options.key_manager = Some(KeyManagerOptions {
        listen: Listen::Tcp(address),
        endpoints,
        credential,
        accept_deleted: false,
        import_refusal: None,
    });
    Sidecar::start(options).await.unwrap()
}

#[tokio::test]
async fn on_one_address_each_side_shows_its_own_credential() {
    let world = World::new();
    let node = FakeNode::start(&world, SIGNED).await;
    let sidecar = sidecar(&world, &node, &[&node.url]).await;
    let nil = [("authorization", "Bearer NIL")];
    let large = vec![b' '; 25 << 20];

    assert_eq!(
        world
            .send(&sidecar, Method::POST, KEYSTORES, &nil, large.clone())
            .await
            .status,
        StatusCode::OK
    );
    assert!(is_signed(&world.sign(&sidecar).await));

    let seen = node.seen();
    assert_eq!(
        (seen[0].caller.as_deref(), seen[0].body.len()),
        (Some("dev-admin"), large.len())
    );
    assert_eq!(
        seen[0]
            .headers
            .get_all("authorization")
            .iter()
            .collect::<Vec<_>>(),
        [&format!("Bearer {TOKEN}")]
    );
    assert_eq!(
        (
            seen[1].caller.as_deref(),
            seen[1].headers.get("authorization")
        ),
        (Some("dev-client"), None)
    );

    for header in [("origin", "https://evil.example"), ("host", "evil.example")] {
        let answer = world
            .send(&sidecar, Method::DELETE, KEYSTORES, &[header], "")
            .await;
        assert_eq!(
            answer.status,
            StatusCode::FORBIDDEN,
            "{}",
            error_of(&answer)
        );
    }

    let fresh = TOKEN.replace('0', "f");
    std::fs::write(world.dir.path().join("token"), &fresh).unwrap();
    until("the new token, without a signal", async || {
        world.get(&sidecar, KEYSTORES).await;
        node.seen().iter().any(|seen| {
            seen.headers
                .get("authorization")
                .is_some_and(|sent| *sent == format!("Bearer {fresh}"))
        })
    })
    .await;

    std::fs::write(world.dir.path().join("token"), "").unwrap();
    sidecar.reload().await.unwrap_err();
    world.get(&sidecar, KEYSTORES).await;
    assert_eq!(
        node.seen().last().unwrap().headers["authorization"],
        format!("Bearer {fresh}")
    );
}

#[tokio::test]
async fn a_change_is_sent_once_and_the_callers_repetition_goes_elsewhere() {
    let world = World::new();
    for (manner, expected_error) in [
        (Manner::Dies, "may or may not have been carried out"),
        (NOT_NOW, "no leader"),
    ] {
        let first = FakeNode::start(&world, manner).await;
        let second = FakeNode::start(&world, DONE).await;
        let sidecar = sidecar(&world, &second, &[&first.url, &second.url]).await;

        let answer = world
            .send(&sidecar, Method::DELETE, KEYSTORES, &[], "{}")
            .await;
        assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(
            error_of(&answer).contains(expected_error),
            "{}",
            error_of(&answer)
        );
        assert_eq!((first.count(), second.count()), (1, 0));

        assert_eq!(
            world
                .send(&sidecar, Method::DELETE, KEYSTORES, &[], "{}")
                .await
                .status,
            StatusCode::OK
        );
        assert_eq!((first.count(), second.count()), (1, 1));
    }
}

#[tokio::test]
async fn keys_go_past_a_node_that_is_gone_and_never_to_another_cluster() {
    let world = World::new();
    let ours = FakeNode::start(&world, DONE).await;
    let theirs = FakeNode::start(&world, DONE).await;
    ours.join("0x0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a");
    theirs.join("0x0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b");
    let gone = super::routing::nobody();
    let sidecar = sidecar(&world, &ours, &[&gone, &theirs.url, &ours.url]).await;

    assert_eq!(
        world
            .send(&sidecar, Method::POST, KEYSTORES, &[], "{}")
            .await
            .status,
        StatusCode::OK
    );
    assert_eq!((ours.count(), theirs.count()), (1, 0));
    assert_eq!(
        ours.seen()[0].headers["x-consigner-instance"],
        "0x0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a"
    );
}

#[tokio::test]
async fn a_stop_waits_for_the_answer_of_a_deletion() {
    let world = World::new();
    let go = std::sync::Arc::new(tokio::sync::Notify::new());
    let node = FakeNode::start(&world, Manner::Held(go.clone())).await;
    let mut options = world.impatient_options(&[&node.url], Duration::from_millis(200));

    let admin = world.pki.issue("dev-admin");
    let identity = Some((admin.cert, admin.key));
    let credential = CredentialFiles {
        ca: world.pki.ca_file.clone(),
        identity,
        token: None,
        read_token,
    };
    let endpoints = vec![node.url.clone()];
    options.key_manager = Some(KeyManagerOptions {
        listen: options.listen.clone(),
        endpoints,
        credential,
        accept_deleted: false,
        import_refusal: None,
    });

    let sidecar = Sidecar::start(options).await.unwrap();
    let url = format!(
        "{}{KEYSTORES}",
        sidecar.key_manager_listen.as_ref().unwrap()
    );

    let stop = async {
        node.asked().await;
        let stopping = tokio::spawn(sidecar.stop());
        // Time itself is the condition: the call must outlast the wait that a request to sign gets.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        go.notify_one();
        stopping.await.unwrap();
    };

    assert_eq!(
        tokio::join!(world.call(Method::DELETE, &url), stop).0,
        "signed"
    );
}
