//! Which of several revocation lists counts: the newest of the key that issued the certificate.

use std::path::PathBuf;

use crate::support::crl::List;
use crate::support::pki::{Identity, LONG, Pki};
use crate::support::{Open, config, open_with, status, visit};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use consigner_net::tls::{ALPN_API, ALPN_PEER, ClientTrust, ListenerTls, OutgoingTls, StaleCrl};
use consigner_net::{ClientTls, HttpsClient, Peer, ReloadableClientTls, ReloadableTls, ServerTls};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use rcgen::CrlDistributionPoint;
use rustls::version::TLS13;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use sha2::{Digest as _, Sha256};

fn listener_tls(pki: &Pki, crls: Vec<PathBuf>) -> ListenerTls {
    ListenerTls {
        crls,
        ..pki.server_files().into()
    }
}

async fn open(tls: ListenerTls) -> Open {
    let tls = ReloadableTls::load(tls, ALPN_API).unwrap();
    open_with(config("lists", Some(tls)), for_admins).await
}

async fn for_admins(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let peer = request.extensions().get::<Peer>().unwrap();
    let is_admin = peer
        .certificate
        .as_ref()
        .is_some_and(|certificate| certificate.from_admin_ca);
    status(if is_admin {
        StatusCode::OK
    } else {
        StatusCode::FORBIDDEN
    })
}

/// The status that this client of a server of `pki` gets; `None`: refused in the handshake.
async fn enter(server: &Open, pki: &Pki, client: &Identity) -> Option<StatusCode> {
    let (answer, ..) = visit(server.addr, pki.raw_client(Some(client), &[&TLS13]))
        .await
        .ok()?;
    Some(answer.split(' ').nth(1).unwrap().parse().unwrap())
}

/// A CA and its successor under the same name, with another key. Whoever trusts the first trusts
/// both.
fn renewed() -> (Pki, Pki) {
    let old = Pki::new();
    let new = Pki::new();
    let both = [&old, &new]
        .map(|pki| std::fs::read_to_string(&pki.ca_file).unwrap())
        .concat();
    std::fs::write(&old.ca_file, both).unwrap();
    (old, new)
}

#[tokio::test]
async fn of_two_lists_of_one_ca_the_newer_counts_wherever_it_stands() {
    let pki = Pki::new();
    let one = pki.issue_numbered("one", 1);
    let two = pki.issue_numbered("two", 2);
    // The older has ended, which is no reason to refuse anybody.
    let older = List::of(&[1]).until(2022);
    let by_date = List::of(&[2]).since(2021);
    let by_number = List {
        number: 256,
        ..List::of(&[2])
    };

    for newer in [by_date, by_number] {
        let older_file = pki.crl("older.pem", &older);
        let newer_file = pki.crl("newer.pem", &newer);
        let older_first = pki.dir.path().join("older-first.pem");
        std::fs::write(&older_first, pki.crl_pem(&older) + &pki.crl_pem(&newer)).unwrap();
        let newer_first = pki.dir.path().join("newer-first.pem");
        std::fs::write(&newer_first, pki.crl_pem(&newer) + &pki.crl_pem(&older)).unwrap();
        let in_two_files = vec![older_file.clone(), newer_file.clone()];

        for crls in [
            in_two_files,
            vec![newer_file, older_file],
            vec![older_first],
            vec![newer_first],
        ] {
            let server = open(ListenerTls {
                stale_crl: StaleCrl::Refuse,
                ..listener_tls(&pki, crls.clone())
            })
            .await;

            assert!(
                enter(&server, &pki, &one).await.is_some(),
                "{crls:?}: only the older list names it"
            );
            assert_eq!(
                enter(&server, &pki, &two).await,
                None,
                "{crls:?}: the newer list names it"
            );
        }
    }
}

#[tokio::test]
async fn of_two_lists_of_the_same_age_the_later_in_the_files_counts() {
    let pki = Pki::new();
    let crls = vec![
        pki.crl("1.pem", &List::of(&[1])),
        pki.crl("2.pem", &List::of(&[2])),
    ];
    let server = open(listener_tls(&pki, crls)).await;

    assert!(
        enter(&server, &pki, &pki.issue_numbered("one", 1))
            .await
            .is_some()
    );
    assert_eq!(
        enter(&server, &pki, &pki.issue_numbered("two", 2)).await,
        None
    );
}

#[tokio::test]
async fn lists_of_other_distribution_points_speak_of_other_certificates() {
    const FIRST: &str = "http://ca.test/1.crl";
    const SECOND: &str = "http://ca.test/2.crl";
    let pki = Pki::new();
    let first = pki.crl(
        "1.pem",
        &List {
            scope: Some(FIRST),
            ..List::of(&[1])
        },
    );
    let second = pki.crl(
        "2.pem",
        &List {
            scope: Some(SECOND),
            ..List::of(&[2]).since(2021)
        },
    );
    let server = open(listener_tls(&pki, vec![first, second])).await;

    for (serial, uri, is_good) in [
        (1_u64, FIRST, false),
        (2, FIRST, true),
        (1, SECOND, true),
        (2, SECOND, false),
    ] {
        let client = pki.issue_with("scoped", |params| {
            params.serial_number = Some(serial.into());
            params.crl_distribution_points = vec![CrlDistributionPoint {
                uris: vec![uri.to_owned()],
            }];
        });
        assert_eq!(
            enter(&server, &pki, &client).await.is_some(),
            is_good,
            "{serial} of {uri}"
        );
    }
}

#[tokio::test]
async fn what_a_list_of_all_certificates_revokes_no_other_list_lets_in() {
    let pki = Pki::new();
    let full = pki.crl("full.pem", &List::of(&[1]));
    let of_some = pki.crl(
        "some.pem",
        &List {
            scope: Some("http://ca.test/1.crl"),
            ..List::of(&[]).since(2021)
        },
    );
    let of_the_future = pki.crl("future.pem", &List::of(&[]).since(2300));

    for other in [of_some, of_the_future] {
        for crls in [
            vec![full.clone(), other.clone()],
            vec![other.clone(), full.clone()],
        ] {
            let server = open(listener_tls(&pki, crls.clone())).await;
            assert_eq!(
                enter(&server, &pki, &pki.issue_numbered("one", 1)).await,
                None,
                "{crls:?}"
            );
            assert!(
                enter(&server, &pki, &pki.issue_numbered("two", 2))
                    .await
                    .is_some(),
                "{crls:?}"
            );
        }
    }
}

#[tokio::test]
async fn no_list_is_passed_over_because_of_how_it_was_saved() {
    let pki = Pki::new();
    let one = pki.issue_numbered("one", 1);
    let older = pki.crl_pem(&List::of(&[]));
    let newer = pki.crl_pem(&List::of(&[1]).since(2021));
    let joined = format!("{}{newer}", older.trim_end());
    let marked = format!("\u{feff}{newer}{older}");
    let indented: String = newer.lines().map(|line| format!("  {line}\r\n")).collect();
    let file = pki.dir.path().join("saved.pem");

    for text in [joined, marked, format!("{older}{indented}")] {
        std::fs::write(&file, &text).unwrap();
        let server = open(listener_tls(&pki, vec![file.clone()])).await;
        assert_eq!(enter(&server, &pki, &one).await, None, "{text}");
    }

    // Nor does one count again that somebody has commented out.
    let commented: String = newer.lines().map(|line| format!("# {line}\n")).collect();
    std::fs::write(&file, commented + &older).unwrap();
    let server = open(listener_tls(&pki, vec![file.clone()])).await;
    assert!(enter(&server, &pki, &one).await.is_some());

    let der = CertificateRevocationListDer::from_pem_slice(newer.as_bytes()).unwrap();
    std::fs::write(&file, [older.as_bytes(), &der].concat()).unwrap();
    let error = ReloadableTls::load(listener_tls(&pki, vec![file]), ALPN_API)
        .unwrap_err()
        .to_string();
    assert!(error.contains("is DER, not PEM"), "{error}");
}

#[tokio::test]
async fn a_ca_that_was_renewed_under_its_old_name_has_a_list_for_each_key() {
    let (old, new) = renewed();
    let of_old = old.crl("old.pem", &List::of(&[1]));
    let of_new = new.crl("new.pem", &List::of(&[2]).since(2021));
    let nobody = old.dir.path().join("nobody.txt");
    std::fs::write(&nobody, "").unwrap();

    for crls in [vec![of_old.clone(), of_new.clone()], vec![of_new, of_old]] {
        let tls = listener_tls(&old, crls.clone());
        let server = open(tls.clone()).await;
        let trust = ClientTrust::KnownClients(nobody.clone());
        let admin_server = open(ListenerTls {
            trust,
            admin_ca: Some(old.ca_file.clone()),
            ..tls
        })
        .await;

        let Identity { cert, key } = old.issue("outgoing");
        let outgoing = OutgoingTls {
            crls,
            ..ClientTls {
                cert,
                key,
                ca: old.ca_file.clone(),
            }
            .into()
        };
        let outgoing = ReloadableClientTls::load(outgoing, ALPN_PEER).unwrap();

        for (pki, serial, is_good) in [
            (&old, 1, false),
            (&old, 2, true),
            (&new, 1, true),
            (&new, 2, false),
        ] {
            let identity = pki.issue_numbered("numbered", serial);
            assert_eq!(
                enter(&server, &old, &identity).await,
                is_good.then_some(StatusCode::FORBIDDEN),
                "{serial}"
            );
            assert_eq!(
                enter(&admin_server, &old, &identity).await,
                is_good.then_some(StatusCode::OK),
                "{serial}"
            );

            let Identity { cert, key } = identity;
            let server = open(
                ServerTls {
                    cert,
                    key,
                    client_ca: old.ca_file.clone(),
                }
                .into(),
            )
            .await;
            let client = HttpsClient::new(outgoing.config(), 1);
            let answer = client
                .request(Method::GET, &server.url("/"), &[], Bytes::new(), LONG)
                .await;
            assert_eq!(answer.is_ok(), is_good, "server {serial}");
        }
    }
}

#[tokio::test]
async fn intermediate_cas_may_be_renewed_together_with_their_root() {
    let (old, new) = renewed();
    let below_old = old.below("issuing ca");
    let below_new = new.below("issuing ca");
    // By age, each root's list stands beside that of the other's intermediate CA.
    let crls = vec![
        old.crl("old.pem", &List::of(&[])),
        new.crl("new.pem", &List::of(&[]).since(2021)),
        below_old.crl("below-old.pem", &List::of(&[1]).since(2021)),
        below_new.crl("below-new.pem", &List::of(&[2])),
    ];
    let server = open(listener_tls(&old, crls)).await;

    for (pki, serial, is_good) in [
        (&below_old, 1, false),
        (&below_old, 2, true),
        (&below_new, 1, true),
        (&below_new, 2, false),
    ] {
        let client = pki.issue_numbered("numbered", serial);
        assert_eq!(
            enter(&server, &old, &client).await.is_some(),
            is_good,
            "{serial}"
        );
    }
}

#[tokio::test]
async fn a_list_of_a_key_that_left_the_bundle_does_no_harm_beside_a_sound_one() {
    let left = Pki::new();
    let pki = Pki::new();
    let stale = left.crl("left.pem", &List::of(&[2]).since(2021));
    let sound = pki.crl("sound.pem", &List::of(&[1]));
    let server = open(listener_tls(&pki, vec![stale.clone(), sound.clone()])).await;

    assert_eq!(
        enter(&server, &pki, &pki.issue_numbered("one", 1)).await,
        None
    );
    assert!(
        enter(&server, &pki, &pki.issue_numbered("two", 2))
            .await
            .is_some()
    );

    // A damaged list of the CA itself must not be skipped: the older one would admit the clients
    // that it revokes.
    let newest = pki.crl_pem(&List::of(&[1, 2]).since(2021));
    let mut der = CertificateRevocationListDer::from_pem_slice(newest.as_bytes())
        .unwrap()
        .to_vec();
    *der.last_mut().unwrap() ^= 1;
    let damaged = pki.dir.path().join("damaged.pem");
    let text = format!(
        "-----BEGIN X509 CRL-----\n{}\n-----END X509 CRL-----\n",
        STANDARD.encode(der)
    );
    std::fs::write(&damaged, text).unwrap();

    for crls in [vec![stale], vec![sound, damaged]] {
        let error = ReloadableTls::load(listener_tls(&pki, crls), ALPN_API)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("the signature is not that of CN=test ca"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_pin_is_judged_by_the_newest_list() {
    let pki = Pki::new();
    // Clients bring no chain to a trusted CA: only the pin can let them in.
    let elsewhere = Pki::named("issuing ca");
    let one = elsewhere.issue_numbered("one", 1);
    let two = elsewhere.issue_numbered("two", 2);
    let pin = |name: &str, identity: &Identity| {
        let der = CertificateDer::from_pem_file(&identity.cert).unwrap();
        format!("{name} {}\n", hex::encode(Sha256::digest(&der)))
    };
    let known_clients = pki.dir.path().join("known.txt");
    std::fs::write(&known_clients, pin("one", &one) + &pin("two", &two)).unwrap();

    let newer = elsewhere.crl("newer.pem", &List::of(&[2]).since(2021));
    let older = elsewhere.crl("older.pem", &List::of(&[1]));
    let trust = ClientTrust::Both {
        ca: pki.ca_file.clone(),
        known_clients,
    };
    let crls = vec![newer, older, pki.crl("crl.pem", &List::of(&[]))];
    let server = open(ListenerTls {
        trust,
        ..listener_tls(&pki, crls)
    })
    .await;

    assert!(
        enter(&server, &pki, &one).await.is_some(),
        "only the older list names it"
    );
    assert_eq!(
        enter(&server, &pki, &two).await,
        None,
        "the newer list names it"
    );
}
