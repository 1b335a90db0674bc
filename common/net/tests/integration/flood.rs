//! Callers without a certificate cannot keep those with one out.

use consigner_testkit::wait::{ignore_stalls, until};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::pki::{LONG, Pki};
use crate::support::{Open, config, logs, open};
use bytes::Bytes;
use consigner_net::ListenerLimits;
use http::{Method, StatusCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

/// Honest callers that come one after another while the flood goes on.
const HONEST: usize = 10;

/// Sockets that are opened again as soon as they are closed.
struct Flood {
    opened: Arc<AtomicU64>,
    _callers: Vec<AbortOnDropHandle<()>>,
}

impl Flood {
    fn new(addr: SocketAddr, callers: usize, says: &'static [u8]) -> Self {
        let opened = Arc::new(AtomicU64::new(0));
        let caller = |_| {
            let opened = opened.clone();
            AbortOnDropHandle::new(tokio::spawn(async move {
                loop {
                    let Ok(mut stream) = TcpStream::connect(addr).await else {
                        continue;
                    };
                    opened.fetch_add(1, Ordering::Relaxed);
                    let _closed = stream.write_all(says).await;
                    let _closed = stream.read_to_end(&mut Vec::new()).await;
                }
            }))
        };

        Self {
            _callers: (0..callers).map(caller).collect(),
            opened,
        }
    }

    fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }
}

async fn serves(server: &Open, pki: &Pki) {
    for round in 0..HONEST {
        let answer = pki
            .https("honest")
            .request(Method::GET, &server.url("/"), &[], Bytes::new(), LONG)
            .await
            .unwrap_or_else(|error| panic!("honest caller {round} was kept out: {error:?}"));
        assert_eq!(answer.status, StatusCode::OK);
    }
}

/// From one source, so that the honest callers compete for its share. All run on one thread, so
/// that the flood cannot go on while the machine holds an honest caller up.
async fn silent_flood(name: &str, limits: ListenerLimits) {
    let pki = Pki::new();
    let mut config = config(name, pki.server());
    let callers = limits.waiting_max / 4 + 30;
    config.limits = limits;
    let server = open(config).await;

    let flood = Flood::new(server.addr, callers, b"");
    until("the flood to be displaced", async || {
        server.counters.refused_full.get() > 0
    })
    .await;

    let before = flood.opened();
    serves(&server, &pki).await;
    until("the flood to come again", async || {
        flood.opened() > before + callers as u64
    })
    .await;

    let open = server.counters.open() as usize;
    assert!(open < callers + HONEST, "{open} are open");
    // Those that were not evicted ran into their deadline.
    let lines = logs::warnings(name);
    assert!(
        lines
            .iter()
            .any(|line| line
                .contains("evicted before its first byte: other connections were waiting")),
        "{lines:#?}"
    );
}

#[tokio::test]
async fn silent_callers_do_not_stop_the_listener_between_nodes() {
    ignore_stalls();
    silent_flood("silent-peer", ListenerLimits::peer()).await;
}

#[tokio::test]
async fn silent_callers_do_not_stop_the_listener_of_clients() {
    ignore_stalls();
    silent_flood("silent-api", ListenerLimits::default()).await;
}

#[tokio::test]
async fn silent_callers_below_the_cap_hold_no_handshake() {
    let pki = Pki::new();
    let mut config = config("below", pki.server());
    // None of them ends by itself before an honest caller gives up.
    (
        config.limits.handshakes_max,
        config.limits.first_byte_timeout,
    ) = (1, 4 * LONG);
    config.limits.handshake_timeout = 4 * LONG;
    let server = open(config).await;

    let mut silent = Vec::new();
    for _ in 0..60 {
        silent.push(TcpStream::connect(server.addr).await.unwrap());
    }
    until("all of them to be in", async || {
        server.counters.open() == 60
    })
    .await;

    serves(&server, &pki).await;
    assert_eq!(server.counters.refused_full.get(), 0);
}

#[tokio::test]
async fn who_stops_in_its_handshake_makes_room() {
    const HALF_A_HELLO: &[u8] = &[22, 3, 1, 2, 0, 1];
    let pki = Pki::new();
    let mut config = config("halfway", pki.server());
    (
        config.limits.handshakes_max,
        config.limits.handshake_timeout,
    ) = (4, 4 * LONG);
    let server = open(config).await;

    let mut halfway = TcpStream::connect(server.addr).await.unwrap();
    halfway.write_all(HALF_A_HELLO).await.unwrap();
    until("it to be in", async || server.counters.open() == 1).await;

    // One source may hold one of the four slots.
    let honest = pki.https("honest");
    let answer = honest
        .request(Method::GET, &server.url("/"), &[], Bytes::new(), LONG)
        .await;

    assert_eq!(answer.unwrap().status, StatusCode::OK);
    assert_eq!(server.counters.refused_full.get(), 1);
    assert!(
        logs::warnings("halfway")[0].contains("evicted during a slow handshake"),
        "{:?}",
        logs::warnings("halfway")
    );
}
