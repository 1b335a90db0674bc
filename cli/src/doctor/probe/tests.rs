use super::*;
use crate::doctor::report::Status::{self, Fail, Pass, Skip, Warn};
use consigner_directory::certs::CertificateDir;
use consigner_net::tls::{ALPN_API, ClientAuth, ListenerTls};
use consigner_net::{HttpListener, ListenerLimits, ListenerOptions, ReloadableTls, ServerTls};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Starts a listener that serves nothing, until the token is cancelled. Returns its address.
async fn listener(
    dir: &std::path::Path,
    change: impl FnOnce(&mut ListenerTls),
    stop: &CancellationToken,
) -> String {
    let certificates = CertificateDir::new(dir.to_owned());
    certificates.ensure(std::iter::once("node1")).unwrap();
    let (cert, key, client_ca) = (
        certificates.cert("node1"),
        certificates.key("node1"),
        certificates.cert("ca"),
    );
    let mut tls: ListenerTls = ServerTls {
        cert,
        key,
        client_ca,
    }
    .into();
    change(&mut tls);

    let listener = HttpListener::bind(ListenerOptions {
        name: "looked-at".to_owned(),
        addr: "127.0.0.1:0".parse().unwrap(),
        tls: Some(ReloadableTls::load(tls, ALPN_API).unwrap()),
        limits: ListenerLimits::default(),
    })
    .await
    .unwrap();
    let address = listener.local_addr().to_string();

    let service = tower::service_fn(async |_request| {
        Ok::<_, !>(http::Response::new(http_body_util::Full::new(
            bytes::Bytes::new(),
        )))
    });
    tokio::spawn(listener.serve(service, stop.clone()));
    address
}

#[tokio::test]
async fn a_strict_listener_is_seen_to_be_strict_and_a_lax_one_lax() {
    let (dir, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
    type Change = fn(&mut ListenerTls);
    let cases: [(Change, Status, Status); 3] = [
        (|_| (), Pass, Pass),
        (|tls| tls.client_auth = ClientAuth::Optional, Fail, Pass),
        (|tls| tls.versions.min = TlsVersion::Tls13, Skip, Pass),
    ];

    for (number, (change, certificate, versions)) in cases.into_iter().enumerate() {
        let address = listener(dir.path(), change, &stop).await;
        let probe = probe_address(&address, "localhost").await.unwrap();

        assert_eq!(
            judge::check_mutual_tls("d", &probe).status,
            certificate,
            "{number}: {probe:?}"
        );
        assert_eq!(
            judge::check_tls_versions("d", &probe).status,
            versions,
            "{number}: {probe:?}"
        );
        assert_eq!(
            judge::check_plain_http("d", &probe).status,
            Pass,
            "{number}: {probe:?}"
        );
        assert!(probe.tls13, "{probe:?}");
        let name = probe.certificate.map(|certificate| certificate.name);
        assert_eq!(name.as_deref(), (certificate != Skip).then_some("node1"));
    }

    stop.cancel();
}

/// Answers every connection with the same bytes.
async fn parrot(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut buffer = [0; 1024];
                let _anything = stream.read(&mut buffer).await;
                let _sent = stream.write_all(bytes).await;
                // A graceful close, so that unread input does not cause a reset that loses the
                // answer.
                let _closed = stream.shutdown().await;
                while matches!(stream.read(&mut buffer).await, Ok(1..)) {}
            });
        }
    });
    address
}

#[tokio::test]
async fn plain_http_is_noticed() {
    for (answer, status) in [
        (
            b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n" as &'static [u8],
            Fail,
        ),
        (
            b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n",
            Pass,
        ),
        (b"", Pass),
    ] {
        let address = parrot(answer).await;
        let probe = probe_address(&address, "127.0.0.1").await.unwrap();

        assert_eq!(judge::check_plain_http("d", &probe).status, status);
        assert_eq!(
            judge::check_mutual_tls("d", &probe).status,
            Fail,
            "it speaks no TLS"
        );
        assert_eq!(judge::check_tls_versions("d", &probe).status, Fail);
    }
}

/// An outdated server that accepts any offer: TLS 1.0, RSA key exchange, no client certificate.
const OLD: &[u8] = &{
    let mut flight = [0; 5 + 42 + 4];
    let head = [0x16, 3, 1, 0, 46, 2, 0, 0, 38, 3, 1];
    let mut i = 0;
    while i < head.len() {
        flight[i] = head[i];
        i += 1;
    }
    // Random (zero), no session, TLS_RSA_WITH_AES_128_CBC_SHA, no compression; then
    // ServerHelloDone.
    flight[11 + 32 + 2] = 0x2f;
    flight[11 + 32 + 4] = 14;
    flight
};

#[tokio::test]
async fn old_versions_and_weak_suites_are_noticed() {
    let probe = probe_address(&parrot(OLD).await, "old.example")
        .await
        .unwrap();
    let verdict = judge::check_tls_versions("d", &probe);
    assert_eq!(verdict.status, Fail);
    assert!(
        verdict
            .reason
            .contains("TLS 1.0, TLS 1.1, a weak cipher suite"),
        "{}",
        verdict.reason
    );
    assert_eq!(judge::check_mutual_tls("d", &probe).status, Fail);
}

#[tokio::test]
async fn where_nobody_listens_is_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);

    assert!(probe_address(&address, "localhost").await.is_err());
}

#[test]
fn what_is_said_of_what_was_seen() {
    let good = ProbeResult {
        tls13: true,
        certificate: Some(CertificateInfo::default()),
        ..ProbeResult::default()
    };

    for (probe, versions) in [
        (good.clone(), Pass),
        (
            ProbeResult {
                certificate: None,
                ..good.clone()
            },
            Pass,
        ),
        (
            ProbeResult {
                tls13: false,
                ..good.clone()
            },
            Warn,
        ),
        (ProbeResult::default(), Fail),
        (
            ProbeResult {
                weak: vec!["a weak cipher suite"],
                ..good.clone()
            },
            Fail,
        ),
    ] {
        assert_eq!(
            judge::check_tls_versions("d", &probe).status,
            versions,
            "{probe:?}"
        );
    }
}
