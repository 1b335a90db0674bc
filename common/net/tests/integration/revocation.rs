//! Certificates that must not get in, and connections that must not stay.

use crate::support;
use consigner_testkit::wait::{ignore_stalls, until};
use std::path::PathBuf;
use std::sync::Arc;

use crate::support::crl::List;
use crate::support::pki::{Identity, LONG, Pki};
use crate::support::{Open, config, echo, logs, open, open_with, visit};
use bytes::Bytes;
use consigner_net::tls::{ALPN_API, ClientAuth, ClientTrust, ListenerTls, StaleCrl};
use consigner_net::tls::{ALPN_PEER, OutgoingTls};
use consigner_net::{
    ClientTls, HttpsClient, PeerChannel, ReloadableClientTls, ReloadableTls, TlsError,
};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use rcgen::ExtendedKeyUsagePurpose;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

const REVOKED: u64 = 4711;

fn listener_tls(pki: &Pki, crls: Vec<PathBuf>) -> ListenerTls {
    ListenerTls {
        crls,
        ..pki.server_files().into()
    }
}

fn trust_in_both(one: &Pki, two: &Pki) -> ClientTrust {
    let file = one.dir.path().join("both.pem");
    let bundle = [one, two].map(|pki| std::fs::read_to_string(&pki.ca_file).unwrap());
    std::fs::write(&file, bundle.concat()).unwrap();
    ClientTrust::Ca(file)
}

fn load(tls: ListenerTls) -> Result<Arc<ReloadableTls>, TlsError> {
    ReloadableTls::load(tls, ALPN_API)
}

async fn get(
    client: &HttpsClient,
    server: &Open,
) -> Result<StatusCode, consigner_net::ClientError> {
    client
        .request(Method::GET, &server.url("/"), &[], Bytes::new(), LONG)
        .await
        .map(|response| response.status)
}

#[tokio::test]
async fn revoked_expired_early_and_misused_certificates_are_refused_in_the_handshake() {
    let pki = Pki::new();
    let crl = pki.crl("crl.pem", &List::of(&[REVOKED]));
    let server = open(config(
        "unwanted",
        Some(load(listener_tls(&pki, vec![crl])).unwrap()),
    ))
    .await;

    let early = pki.issue_with("early", |params| {
        params.not_before = rcgen::date_time_ymd(2400, 1, 1)
    });
    let misused = pki.issue_with("misused", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    let unwanted = [
        (pki.issue_numbered("revoked", REVOKED), "Revoked"),
        (pki.expired("expired"), "expired"),
        (early, "not valid yet"),
        (misused, "does not allow extended key usage"),
    ];

    for only in [&TLS12, &TLS13] {
        for (identity, reason) in &unwanted {
            let before = logs::warnings("unwanted").len();
            visit(server.addr, pki.raw_client(Some(identity), &[only]))
                .await
                .expect_err(reason);

            until("a WARN line", async || {
                logs::warnings("unwanted").len() > before
            })
            .await;
            let line = logs::warnings("unwanted").pop().unwrap();
            assert!(line.contains(reason), "{reason:?} is missing in {line}");
        }

        let good = pki.issue_numbered("good", REVOKED + 1);
        visit(server.addr, pki.raw_client(Some(&good), &[only]))
            .await
            .expect("not on the list");
    }

    assert_eq!(server.counters.handshakes_failed.get(), 8);
}

#[tokio::test]
async fn an_optional_certificate_that_is_revoked_is_refused_and_none_is_not() {
    let pki = Pki::new();
    let crl = pki.crl("crl.pem", &List::of(&[REVOKED]));
    let tls = load(ListenerTls {
        client_auth: ClientAuth::Optional,
        ..listener_tls(&pki, vec![crl])
    })
    .unwrap();
    let server = open(config("optional-revoked", Some(tls))).await;

    visit(server.addr, pki.raw_client(None, &[&TLS13]))
        .await
        .expect("nobody in particular");

    let revoked = pki.issue_numbered("revoked", REVOKED);
    visit(server.addr, pki.raw_client(Some(&revoked), &[&TLS13]))
        .await
        .expect_err("revoked");
}

#[tokio::test]
async fn lists_of_several_cas_come_in_several_files_or_in_one() {
    let (one, two) = (Pki::named("one"), Pki::named("two"));
    let mut tls = listener_tls(&one, Vec::new());
    tls.trust = trust_in_both(&one, &two);

    let lists = [one.crl_pem(&List::of(&[1])), two.crl_pem(&List::of(&[2]))];
    let joined = one.dir.path().join("joined.pem");
    std::fs::write(&joined, lists.concat()).unwrap();
    let split = vec![
        one.crl("one.pem", &List::of(&[1])),
        two.crl("two.pem", &List::of(&[2])),
    ];

    let identities = [
        (one.issue_numbered("a", 1), false),
        (one.issue_numbered("b", 2), true),
    ]
    .into_iter()
    .chain([
        (two.issue_numbered("c", 1), true),
        (two.issue_numbered("d", 2), false),
    ])
    .collect::<Vec<_>>();

    for crls in [vec![joined], split] {
        let server = open(config(
            "lists",
            Some(
                load(ListenerTls {
                    crls,
                    ..tls.clone()
                })
                .unwrap(),
            ),
        ))
        .await;

        for (identity, is_good) in &identities {
            let visited = visit(server.addr, one.raw_client(Some(identity), &[&TLS13])).await;
            assert_eq!(visited.is_ok(), *is_good, "{:?}", identity.cert);
        }
    }
}

#[tokio::test]
async fn the_clients_of_a_ca_without_a_list_are_refused_if_another_ca_has_one() {
    let (listed, unlisted) = (Pki::named("listed"), Pki::named("unlisted"));
    let mut tls = listener_tls(&listed, vec![listed.crl("crl.pem", &List::of(&[]))]);
    tls.trust = trust_in_both(&listed, &unlisted);
    let server = open(config("list-missing", Some(load(tls).unwrap()))).await;

    let enter = async |pki: &Pki| {
        let identity = pki.issue("visitor");
        visit(server.addr, listed.raw_client(Some(&identity), &[&TLS13])).await
    };
    enter(&listed).await.expect("its list revokes nothing");
    enter(&unlisted).await.expect_err("it may be revoked");

    until("the advice", async || {
        let warnings = logs::warnings("list-missing");
        warnings.concat().contains("no revocation list of")
    })
    .await;
}

#[tokio::test]
async fn an_expired_list_still_refuses_whom_it_names_or_everybody_as_chosen() {
    let pki = Pki::new();
    let crl = pki.crl("stale.pem", &List::of(&[REVOKED]).until(2021));
    let tls = listener_tls(&pki, vec![crl]);
    let server = open(config("stale", Some(load(tls.clone()).unwrap()))).await;
    let (revoked, good) = (pki.issue_numbered("revoked", REVOKED), pki.issue("good"));

    visit(server.addr, pki.raw_client(Some(&revoked), &[&TLS13]))
        .await
        .expect_err("revoked");
    visit(server.addr, pki.raw_client(Some(&good), &[&TLS13]))
        .await
        .expect("tolerated");

    let error = load(ListenerTls {
        stale_crl: StaleCrl::Refuse,
        ..tls
    })
    .unwrap_err();
    assert!(
        error.is_outside_validity() && error.to_string().contains("the revocation list of"),
        "{error}"
    );
}

#[test]
fn bad_lists_are_named_with_the_reason() {
    let (pki, namesake) = (Pki::new(), Pki::new());
    let file = |name: &str, text: &str| {
        let path = pki.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let good = pki.crl_pem(&List::of(&[]));
    let binary = pki.dir.path().join("list.crl");
    std::fs::write(&binary, [0x30, 0x82, 1, 0, 0xff]).unwrap();
    let garbage = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";

    for (path, words) in [
        (file("empty.pem", ""), "no revocation list in "),
        (pki.ca_file.clone(), "no revocation list in "),
        (pki.dir.path().join("missing.pem"), "cannot read "),
        (
            file("cut.pem", &good[..good.len() / 2]),
            "cut.pem is not valid PEM",
        ),
        (binary, "list.crl is DER, not PEM: convert it"),
        (
            file("garbage.pem", garbage),
            "garbage.pem is not valid PEM: a section is damaged",
        ),
        (
            file("forged.pem", &namesake.crl_pem(&List::of(&[]))),
            "the signature is not that of CN=test ca",
        ),
    ] {
        let error = load(listener_tls(&pki, vec![path]))
            .expect_err("should be refused")
            .to_string();
        assert!(error.contains(words), "{words:?} is missing in {error:?}");
    }
}

/// A listener where `/slow` waits for a notification.
async fn open_slow(name: &str, tls: Arc<ReloadableTls>) -> (Open, Arc<Notify>, Arc<Notify>) {
    let (entered, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let signals = (entered.clone(), go_on.clone());
    let service = move |request: Request<Incoming>| {
        let (entered, go_on) = signals.clone();
        async move {
            if request.uri().path() == "/slow" {
                entered.notify_one();
                go_on.notified().await;
            }
            let answer: Response<Full<Bytes>> = echo(request).await;
            answer
        }
    };

    (
        open_with(config(name, Some(tls)), service).await,
        entered,
        go_on,
    )
}

fn https(pki: &Pki, Identity { cert, key }: Identity) -> HttpsClient {
    let files = consigner_net::ClientTls {
        cert,
        key,
        ca: pki.ca_file.clone(),
    };
    HttpsClient::new(
        consigner_net::tls::client_config(&files, ALPN_API).unwrap(),
        4,
    )
}

#[tokio::test]
async fn a_reload_cuts_the_connections_of_the_revoked_and_no_others() {
    let pki = Pki::new();
    let crl = pki.crl("crl.pem", &List::of(&[]));
    let tls = load(listener_tls(&pki, vec![crl.clone()])).unwrap();
    let (server, entered, go_on) = open_slow("cut-revoked", tls.clone()).await;
    let revoked = https(&pki, pki.issue_numbered("revoked", REVOKED));
    let good = https(&pki, pki.issue_numbered("good", REVOKED + 1));
    let slow = |client: &HttpsClient| {
        let client = client.clone();
        let url = server.url("/slow");
        tokio::spawn(async move {
            client
                .request(Method::GET, &url, &[], Bytes::new(), LONG)
                .await
        })
    };

    get(&revoked, &server).await.unwrap();
    let of_revoked = slow(&revoked);
    entered.notified().await;
    let of_good = slow(&good);
    entered.notified().await;

    tls.reload().unwrap();
    assert_eq!(server.counters.expelled.get(), 0, "nobody is revoked yet");

    pki.crl("crl.pem", &List::of(&[REVOKED]));
    tls.reload().unwrap();

    of_revoked
        .await
        .unwrap()
        .expect_err("cut in the middle of its request");
    assert_eq!(server.counters.expelled.get(), 1);
    get(&revoked, &server).await.expect_err("cannot come back");

    go_on.notify_waiters();
    assert_eq!(
        of_good.await.unwrap().unwrap().status,
        StatusCode::OK,
        "others notice nothing"
    );

    let accepted = server.counters.accepted.get();
    get(&good, &server).await.unwrap();
    assert_eq!(
        server.counters.accepted.get(),
        accepted,
        "on the same connection"
    );

    let line = &logs::warnings("cut-revoked")[0];
    assert!(
        line.contains("connection cut")
            && line.contains("Revoked")
            && line.contains("revoked sha256:"),
        "{line}"
    );
}

#[tokio::test]
async fn a_reload_cuts_the_connections_of_a_ca_that_left_also_over_http2() {
    ignore_stalls();
    let (old, new) = (Pki::named("old"), Pki::named("new"));
    let tls = load(listener_tls(&old, Vec::new())).unwrap();
    let server = open(config("ca-left", Some(tls.clone()))).await;
    let channel = old.channel("node2", &server.host_port());
    channel
        .call("/", &[], Bytes::new(), LONG, 1000)
        .await
        .unwrap();

    std::fs::copy(&new.ca_file, &old.ca_file).unwrap();
    tls.reload().unwrap();

    until("the connection to be cut", async || {
        server.counters.open() == 0
    })
    .await;
    assert_eq!(server.counters.expelled.get(), 1);
    channel
        .call("/", &[], Bytes::new(), LONG, 1000)
        .await
        .expect_err("the old CA is out");
}

fn outgoing(pki: &Pki, crls: Vec<PathBuf>) -> Arc<ReloadableClientTls> {
    let Identity { cert, key } = pki.issue("client");
    let tls = OutgoingTls {
        crls,
        ..ClientTls {
            cert,
            key,
            ca: pki.ca_file.clone(),
        }
        .into()
    };
    ReloadableClientTls::load(tls, ALPN_PEER).unwrap()
}

#[tokio::test]
async fn a_revoked_server_is_refused_by_those_who_connect_to_it() {
    let pki = Pki::new();
    let server = open(config("revoked-server", pki.server())).await;
    let outgoing = outgoing(&pki, vec![pki.crl("crl.pem", &List::of(&[]))]);

    get(&HttpsClient::new(outgoing.config(), 1), &server)
        .await
        .unwrap();

    pki.crl("crl.pem", &List::of(&[support::pki::SERVER_SERIAL]));
    outgoing.reload().unwrap();

    let error = get(&HttpsClient::new(outgoing.config(), 1), &server)
        .await
        .expect_err("revoked");
    assert!(
        consigner_base::error::one_line(&error).contains("Revoked"),
        "{error:?}"
    );
}

/// Shows any certificate, also an expired one, which a listener would not load.
fn acceptor_showing(pki: &Pki, identity: &Identity) -> TlsAcceptor {
    let mut config = Arc::unwrap_or_clone(pki.server().unwrap().current());
    let chain = vec![CertificateDer::from_pem_file(&identity.cert).unwrap()];
    let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
    let shown = CertifiedKey::from_der(chain, key, config.crypto_provider()).unwrap();

    config.cert_resolver = Arc::new(SingleCertAndKey::from(shown));
    Arc::new(config).into()
}

#[tokio::test]
async fn unfit_server_certificates_are_refused_by_those_who_connect() {
    ignore_stalls();
    let pki = Pki::new();
    let outgoing = outgoing(&pki, Vec::new());
    let with =
        |name: &str, change: &dyn Fn(&mut rcgen::CertificateParams)| pki.issue_with(name, change);

    for (identity, reason) in [
        (
            with("misused", &|params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
            }),
            "extended key usage",
        ),
        (
            with("nameless", &|params| params.subject_alt_names.clear()),
            "not valid for",
        ),
        (pki.expired("expired"), "expired"),
    ] {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = server.local_addr().unwrap().to_string();
        let acceptor = acceptor_showing(&pki, &identity);
        let handshake = async { acceptor.accept(server.accept().await?.0).await };

        let channel = PeerChannel::new(addr, "localhost".to_owned(), outgoing.config()).unwrap();
        let (answer, _refused) =
            tokio::join!(channel.call("/", &[], Bytes::new(), LONG, 1000), handshake);
        let error = answer.expect_err(reason);

        assert!(
            consigner_base::error::one_line(&error).contains(reason),
            "{reason:?} is missing in {error:?}"
        );
    }
}

#[tokio::test]
async fn open_connections_to_a_server_that_is_revoked_are_cut_and_others_are_not() {
    ignore_stalls();
    let pki = Pki::new();
    let bad = open(config("revoked-later", pki.server())).await;
    let good_files = pki.issue_numbered("good-server", 5);
    let files = consigner_net::ServerTls {
        cert: good_files.cert,
        key: good_files.key,
        client_ca: pki.ca_file.clone(),
    };
    let good = open(config("never-revoked", Some(load(files.into()).unwrap()))).await;

    let outgoing = outgoing(&pki, vec![pki.crl("crl.pem", &List::of(&[]))]);
    let channel = |server: &Open| {
        PeerChannel::new(
            server.host_port(),
            "localhost".to_owned(),
            outgoing.config(),
        )
        .unwrap()
    };
    let (to_bad, to_good, client) = (
        channel(&bad),
        channel(&good),
        HttpsClient::new(outgoing.config(), 1),
    );
    let call = async |channel: &PeerChannel| channel.call("/", &[], Bytes::new(), LONG, 1000).await;

    call(&to_bad).await.unwrap();
    call(&to_good).await.unwrap();
    get(&client, &bad).await.unwrap();
    get(&client, &good).await.unwrap();
    assert_eq!((bad.counters.open(), good.counters.open()), (2, 2));

    // A reload alone cuts nobody.
    outgoing.reload().unwrap();
    call(&to_bad).await.unwrap();
    assert_eq!(bad.counters.accepted.get(), 2);

    pki.crl("crl.pem", &List::of(&[support::pki::SERVER_SERIAL]));
    outgoing.reload().unwrap();

    until("both connections to be cut", async || {
        bad.counters.open() == 0 && !to_bad.is_connected()
    })
    .await;
    let error = call(&to_bad).await.expect_err("revoked");
    assert!(
        error.is_unreachable() && consigner_base::error::one_line(&error).contains("Revoked"),
        "{error:?}"
    );
    get(&client, &bad).await.expect_err("revoked");

    call(&to_good).await.unwrap();
    get(&client, &good).await.unwrap();
    assert_eq!(
        (good.counters.open(), good.counters.accepted.get()),
        (2, 2),
        "the same connections"
    );
}
