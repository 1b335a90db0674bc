//! Address allowlists, directly and behind a balancer.

use consigner_testkit::need;
use consigner_testkit::wait::PATIENCE;
use consigner_testkit::wait::{ignore_stalls, until};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::pki::{LONG, Pki};
use crate::support::{Open, config, echo, logs, open_built, visit, visit_over};
use bytes::Bytes;
use consigner_net::{
    AddressRules, Balancers, IpAllowlist, ListenerOptions, RefusalKind, RefusedConnection,
};
use http::Method;
use rustls::version::TLS13;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

const SHORT: Duration = Duration::from_millis(200);

fn list(entries: &[&str]) -> IpAllowlist {
    IpAllowlist::parse(entries).unwrap()
}

fn rules(entries: &[&str]) -> Arc<AddressRules> {
    AddressRules::new(list(entries))
}

/// The reported refusals: kind, address, reason.
type Told = Arc<Mutex<Vec<(RefusalKind, SocketAddr, String)>>>;

async fn open(
    config: ListenerOptions,
    rules: Arc<AddressRules>,
    balancers: &[&str],
) -> (Open, Told) {
    let refusals = Told::default();
    let listener = {
        let refusals = refusals.clone();
        Arc::new(move |refusal: &RefusedConnection<'_>| {
            refusals
                .lock()
                .unwrap()
                .push((refusal.kind, refusal.addr, refusal.reason.to_owned()));
        })
    };

    let balancers = (!balancers.is_empty()).then(|| Balancers::parse(balancers).unwrap());
    let build = |server: consigner_net::HttpListener| {
        server
            .with_addresses(rules)
            .on_refusal(listener)
            .with_balancers(balancers)
    };

    (open_built(config, build, echo).await, refusals)
}

/// Connects from another address of this machine.
async fn connect_from(source: [u8; 4], addr: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::from(source), 0).into()).unwrap();
    socket.connect(addr).await.unwrap()
}

const BALANCER: [u8; 4] = [127, 0, 0, 9];

/// A header that names a client, port 443 at both ends.
fn header(client: [u8; 4]) -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c".to_vec();
    header.extend(client);
    header.extend([10, 0, 0, 1, 1, 187, 1, 187]);
    header
}

/// Sends bytes and reads until the listener closes the connection, which it must do by itself.
async fn closed_after(mut stream: TcpStream, bytes: &[u8]) -> Vec<u8> {
    // A listener that has closed already may answer with a reset.
    let _closed = stream.write_all(bytes).await;
    let mut received = Vec::new();
    let _reset = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut received))
        .await
        .expect("left open");
    received
}

#[tokio::test]
async fn a_stranger_is_closed_before_the_handshake_counted_logged_and_told() {
    let pki = Pki::new();
    let (server, refusals) = open(
        config("strangers", pki.server()),
        rules(&["127.0.0.2", "10.0.0.0/8"]),
        &[],
    )
    .await;

    let stranger = TcpStream::connect(server.addr).await.unwrap();
    let from = stranger.local_addr().unwrap();
    assert!(
        closed_after(stranger, b"\x16\x03\x01").await.is_empty(),
        "not even a TLS alert"
    );

    assert_eq!(
        refusals.lock().unwrap().clone(),
        [(RefusalKind::Address, from, "address not allowed".to_owned())]
    );
    assert_eq!(
        (
            server.counters.address_refused.get(),
            server.counters.handshakes_failed.get()
        ),
        (1, 0)
    );
    assert!(logs::warnings("strangers")[0].contains("address not allowed"));

    let client = pki.raw_client(Some(&pki.issue("alice")), &[&TLS13]);
    let (answer, ..) = visit_over(connect_from([127, 0, 0, 2], server.addr).await, client)
        .await
        .unwrap();
    assert!(answer.contains("address: 127.0.0.2:"), "{answer}");

    until("both to be gone", async || server.counters.open() == 0).await;
}

#[tokio::test]
#[ignore = "needs IPv6"]
async fn an_ipv4_client_of_an_ipv6_socket_is_told_as_ipv4() {
    let pki = Pki::new();
    let config = ListenerOptions {
        addr: (Ipv6Addr::UNSPECIFIED, 0).into(),
        ..config("dual-stack", pki.server())
    };
    if let Err(error) = std::net::TcpListener::bind(config.addr) {
        need::missing("ipv6", error);
    }

    let (server, refusals) = open(config, rules(&["::1"]), &[]).await;
    let stranger = match TcpStream::connect((Ipv4Addr::LOCALHOST, server.addr.port())).await {
        Ok(stranger) => stranger,
        Err(error) => need::missing(
            "ipv6",
            format!("an IPv6 socket takes no IPv4 here: {error}"),
        ),
    };
    let from = stranger.local_addr().unwrap();
    closed_after(stranger, b"").await;

    assert_eq!(
        refusals.lock().unwrap().clone(),
        [(RefusalKind::Address, from, "address not allowed".to_owned())]
    );
}

#[tokio::test]
async fn a_flood_of_strangers_writes_few_lines() {
    const FLOOD: usize = 200;
    let pki = Pki::new();
    let (server, refusals) = open(config("stranger-flood", pki.server()), rules(&[]), &[]).await;

    for _ in 0..FLOOD {
        closed_after(TcpStream::connect(server.addr).await.unwrap(), b"").await;
    }

    assert_eq!(
        (
            server.counters.address_refused.get(),
            refusals.lock().unwrap().len()
        ),
        (FLOOD as u64, FLOOD)
    );

    let single = || {
        logs::warnings("stranger-flood")
            .iter()
            .filter(|line| !line.contains("count="))
            .count()
    };
    assert!(single() < FLOOD, "{} lines", single());
}

#[tokio::test]
async fn a_policy_narrows_and_cuts_those_it_no_longer_allows() {
    let pki = Pki::new();
    let rules = rules(&["127.0.0.0/8"]);
    let (server, refusals) = open(config("policy", pki.server()), rules.clone(), &[]).await;
    let client = pki.https("client");
    let ask = || {
        let client = client.clone();
        let url = server.url("/");
        async move {
            client
                .request(Method::GET, &url, &[], Bytes::new(), LONG)
                .await
        }
    };

    ask().await.unwrap();

    rules.set_policy(list(&["127.0.0.0/8", "192.0.2.0/24"]));
    ask().await.unwrap();
    assert_eq!(
        (
            server.counters.accepted.get(),
            server.counters.expelled.get()
        ),
        (1, 0),
        "still the first connection"
    );

    rules.set_policy(list(&["192.0.2.0/24"]));
    until("the connection to be cut", async || {
        server.counters.expelled.get() == 1 && server.counters.open() == 0
    })
    .await;
    ask().await.expect_err("not from here");
    let kinds: Vec<RefusalKind> = refusals
        .lock()
        .unwrap()
        .iter()
        .map(|(kind, ..)| *kind)
        .collect();
    assert_eq!(kinds, [RefusalKind::Expelled, RefusalKind::Address]);

    rules.set_policy(IpAllowlist::default());
    ask().await.unwrap();
}

#[tokio::test]
async fn a_balancer_names_its_client() {
    ignore_stalls();
    let pki = Pki::new();
    let allowed = rules(&["192.0.2.0/24", "127.0.0.3"]);
    let (server, refusals) = open(config("behind", pki.server()), allowed, &["127.0.0.9"]).await;
    let client = || pki.raw_client(Some(&pki.issue("alice")), &[&TLS13]);

    let mut stream = connect_from(BALANCER, server.addr).await;
    stream.write_all(&header([192, 0, 2, 7])).await.unwrap();
    let (answer, ..) = visit_over(stream, client()).await.unwrap();
    assert!(answer.contains("address: 192.0.2.7:443\r\n"), "{answer}");

    let mut stream = connect_from(BALANCER, server.addr).await;
    for byte in header([192, 0, 2, 8]) {
        stream.write_all(&[byte]).await.unwrap();
        stream.flush().await.unwrap();
        tokio::task::yield_now().await;
    }
    let (answer, ..) = visit_over(stream, client()).await.unwrap();
    assert!(answer.contains("address: 192.0.2.8:443\r\n"), "{answer}");

    let (answer, ..) = visit_over(connect_from([127, 0, 0, 3], server.addr).await, client())
        .await
        .unwrap();
    assert!(
        answer.contains("address: 127.0.0.3:"),
        "who comes directly needs no header: {answer}"
    );

    assert!(
        closed_after(
            connect_from(BALANCER, server.addr).await,
            &header([198, 51, 100, 1])
        )
        .await
        .is_empty()
    );
    let outside = (
        "198.51.100.1:443".parse().unwrap(),
        "address not allowed".to_owned(),
    );
    until("the refusal", async || !refusals.lock().unwrap().is_empty()).await;
    assert_eq!(
        refusals.lock().unwrap().clone(),
        [(RefusalKind::Address, outside.0, outside.1)]
    );
    assert!(
        logs::warnings("behind")[0].contains("peer=198.51.100.1:443"),
        "{:?}",
        logs::warnings("behind")
    );
    visit(server.addr, client())
        .await
        .expect_err("127.0.0.1 is neither allowed nor a balancer");
}

#[tokio::test]
async fn headers_are_required_of_balancers_and_refused_from_others() {
    ignore_stalls();
    let pki = Pki::new();
    let mut config = config("headers", pki.server());
    config.limits.first_byte_timeout = SHORT;
    config.limits.handshake_timeout = SHORT;
    let (server, refusals) = open(config, rules(&["*"]), &["127.0.0.9"]).await;
    let mut twice = header([192, 0, 2, 7]);
    twice.extend(header([192, 0, 2, 7]));
    let whole = header([192, 0, 2, 7]);
    let long = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff".to_vec();

    for (source, bytes, reason) in [
        (BALANCER, b"\x16\x03\x01\x02\0".to_vec(), "no PROXY header"),
        (
            BALANCER,
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            "no PROXY header",
        ),
        (
            BALANCER,
            b"PROXY TCP4 192.0.2.7 10.0.0.1 1 2\r\n".to_vec(),
            "no PROXY header",
        ),
        (
            BALANCER,
            whole[..20].to_vec(),
            "no complete PROXY header within",
        ),
        (BALANCER, Vec::new(), "no complete PROXY header within"),
        (BALANCER, long, "longer than 2048 bytes"),
        (BALANCER, twice, "unexpected PROXY header"),
        (BALANCER, whole.clone(), "the client sent no data within"),
        ([127, 0, 0, 1], whole, "unexpected PROXY header"),
    ] {
        let before = refusals.lock().unwrap().len();
        closed_after(connect_from(source, server.addr).await, &bytes).await;
        until("the refusal", async || {
            refusals.lock().unwrap().len() > before
        })
        .await;
        let (kind, _, reported) = refusals.lock().unwrap().last().unwrap().clone();
        assert!(
            kind == RefusalKind::Unproved && reported.contains(reason),
            "{reason:?} is missing in {reported:?}"
        );
    }

    let failed = server.counters.handshakes_failed.get();
    drop(connect_from(BALANCER, server.addr).await);
    until("the health check to be gone", async || {
        server.counters.open() == 0
    })
    .await;
    assert_eq!(
        server.counters.handshakes_failed.get(),
        failed,
        "a balancer that only looks is no refusal"
    );
}

#[tokio::test]
async fn no_list_shuts_out_the_health_checks_of_a_balancer() {
    const LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    ignore_stalls();
    let pki = Pki::new();
    let rules = rules(&["*"]);
    let (server, refusals) =
        open(config("local", pki.server()), rules.clone(), &["127.0.0.9"]).await;
    let answer_to = async |header: &[u8]| {
        let mut stream = connect_from(BALANCER, server.addr).await;
        stream.write_all(header).await.unwrap();
        visit_over(
            stream,
            pki.raw_client(Some(&pki.issue("checker")), &[&TLS13]),
        )
        .await
        .unwrap()
        .0
    };

    let answer = answer_to(LOCAL).await;
    assert!(
        answer.contains("address: 127.0.0.9:") && !answer.contains("health-only"),
        "{answer}"
    );

    rules.set_policy(list(&["192.0.2.0/24"]));
    // Some balancers name themselves as the client of a check.
    for header in [LOCAL, &header(BALANCER)] {
        let answer = answer_to(header).await;
        assert!(
            answer.contains("address: 127.0.0.9:") && answer.contains("health-only"),
            "{answer}"
        );
    }

    assert!(
        !answer_to(&header([192, 0, 2, 7]))
            .await
            .contains("health-only")
    );

    assert!(
        closed_after(
            connect_from(BALANCER, server.addr).await,
            &header([198, 51, 100, 1])
        )
        .await
        .is_empty()
    );
    until("the refusal", async || {
        refusals
            .lock()
            .unwrap()
            .iter()
            .any(|(kind, ..)| *kind == RefusalKind::Address)
    })
    .await;
}
