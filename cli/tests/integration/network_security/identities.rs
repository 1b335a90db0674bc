//! A listener's certificate, its known clients, and its TLS versions.

use super::site::{Authority, CALL, Site, ran, upcheck};
use consigner_net::ClientTls;
use consigner_testkit::need;
use consigner_testkit::wait::until;
use http::{Method, StatusCode};
use std::path::Path;

const PASSWORD: &str = "a password of a test";

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// `COMMON-NAME AA:BB:..`, as Web3Signer's file has it.
fn known(openssl: &Path, name: &str, cert: &Path) -> String {
    let (succeeded, fingerprint, stderr) = ran(
        openssl,
        &[
            "x509",
            "-in",
            text(cert),
            "-noout",
            "-fingerprint",
            "-sha256",
        ],
    );
    assert!(succeeded, "{stderr}");
    format!("{name} {}\n", fingerprint.trim().split_once('=').unwrap().1)
}

fn key_store(openssl: &Path, site: &Site) {
    let (cert, key) = (
        site.certificates().cert("node1"),
        site.certificates().key("node1"),
    );
    let (file, password) = (site.path("node1.p12"), format!("pass:{PASSWORD}"));
    let mut arguments = vec![
        "pkcs12",
        "-export",
        "-in",
        text(&cert),
        "-inkey",
        text(&key),
        "-out",
        text(&file),
    ];
    arguments.extend(["-passout", &password]);

    let (succeeded, _, stderr) = ran(openssl, &arguments);
    assert!(succeeded, "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn a_key_store_and_known_clients_as_web3signer_has_them() {
    let openssl = need::program("openssl");
    let mut site = Site::new();
    key_store(&openssl, &site);
    site.write("password", format!("{PASSWORD}\n"));

    let strangers = Authority::new(&site, "strangers");
    let (named, unnamed) = (
        strangers.client("named", "vc-1", 1),
        strangers.client("unnamed", "vc-1", 2),
    );

    let certificates = site.certificates();
    let own = known(&openssl, "dev-client", &certificates.cert("client"))
        + &known(&openssl, "dev-admin", &certificates.cert("admin"));
    let all = format!("{own}{}", known(&openssl, "vc-1", &named.cert));
    site.write("known-clients", &all);

    site.start(
        "api: {clients: [dev-client, vc-1], tls: {cert: null, key: null, client-ca: null, pkcs12: ../node1.p12, \
         pkcs12-password-file: ../password, known-clients: ../known-clients}}\n",
    );

    assert_eq!(
        upcheck(&site.api_client(&named)).await,
        Some(StatusCode::OK),
        "whoever issued it"
    );
    assert_eq!(
        upcheck(&site.api_client(&unnamed)).await,
        None,
        "the same name is not the same certificate"
    );

    // For each kind of file: a bad one changes nothing and is reported.
    for (name, good) in [
        ("known-clients", all.clone().into_bytes()),
        ("node1.p12", std::fs::read(site.path("node1.p12")).unwrap()),
    ] {
        site.write(name, "neither nor");
        until("the bad file is refused", async || {
            !site
                .lines_with(&["TLS files not reloaded", name])
                .is_empty()
        })
        .await;
        assert_eq!(
            upcheck(&site.api_client(&named)).await,
            Some(StatusCode::OK),
            "{name}: the old one stays in use"
        );

        site.write(name, good);
        let gauge = "consigner_tls_reload_failed{door=\"api\"}";
        until("it is mended", async || {
            site.metric(gauge).await.as_deref() == Some("0")
        })
        .await;
    }

    let kept = site.api_client(&named);
    assert_eq!(upcheck(&kept).await, Some(StatusCode::OK));

    site.write("known-clients", own);
    until("who is known no more is out", async || {
        upcheck(&site.api_client(&named)).await.is_none()
    })
    .await;
    // The new list applies to new connections at once; open ones are checked just afterwards.
    until("the connection that it had is closed", async || {
        upcheck(&kept).await.is_none()
    })
    .await;

    assert_eq!(
        upcheck(&site.api_client(&site.identity("client"))).await,
        Some(StatusCode::OK)
    );
}

async fn status_of_cluster(site: &Site, identity: &ClientTls) -> Option<StatusCode> {
    let client = site.api_client(identity);
    let answer = client
        .call(
            Method::GET,
            "/admin/v1/cluster/status",
            &[],
            bytes::Bytes::new(),
            CALL,
        )
        .await;
    answer.ok().map(|answer| answer.response.status)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn administrators_have_a_ca_of_their_own_and_clients_speak_tls_1_3_only() {
    let mut site = Site::new();
    let operators = Authority::new(&site, "operators");
    let (admin, guest) = (
        operators.client("op", "dev-admin", 1),
        operators.client("guest", "somebody", 2),
    );

    site.start("{}\n");
    assert_eq!(
        status_of_cluster(&site, &site.identity("admin")).await,
        Some(StatusCode::OK)
    );

    site.stop();
    site.start("api: {tls: {admin-ca: ../certs/operators.pem, min-version: \"1.3\"}}\n");

    let forbidden = Some(StatusCode::FORBIDDEN);
    assert_eq!(
        status_of_cluster(&site, &site.identity("admin")).await,
        forbidden,
        "its name is not enough"
    );
    assert_eq!(status_of_cluster(&site, &admin).await, Some(StatusCode::OK));
    assert_eq!(
        status_of_cluster(&site, &guest).await,
        forbidden,
        "the CA is not enough"
    );
    assert_eq!(
        upcheck(&site.api_client(&site.identity("client"))).await,
        Some(StatusCode::OK)
    );

    let openssl = need::program("openssl");
    let identity = site.identity("client");
    let speaks = |version: &str| {
        let (address, cert, key) = (site.api(), text(&identity.cert), text(&identity.key));
        let arguments = [
            "s_client", "-connect", &address, version, "-cert", cert, "-key", key,
        ];
        let (_, stdout, _) = ran(&openssl, &arguments);
        stdout.contains("Cipher is TLS_") || stdout.contains("Cipher is ECDHE")
    };

    assert!(speaks("-tls1_3") && !speaks("-tls1_2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_common_name_with_spaces_is_listed_like_any_other() {
    let mut site = Site::new();
    let authority = Authority::of_dev(&site);
    let admin = authority.client("zoe", "Zoë Miller (ops), Inc.", 1);
    let other = authority.client("other", "Zoë Miller", 2);
    site.start("api: {clients: [dev-client, Zoë Miller], admins: [dev-admin, \"Zoë Miller (ops), Inc.\"]}\n");

    assert_eq!(status_of_cluster(&site, &admin).await, Some(StatusCode::OK));
    assert_eq!(
        status_of_cluster(&site, &other).await,
        Some(StatusCode::FORBIDDEN)
    );
}
