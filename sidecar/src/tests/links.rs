//! Real connections over links that freeze or are thin.

use super::harness::{FakeNode, SIGN, SIGNED, World, is_signed};
use crate::{ConnectOptions, Sidecar};
use http::Method;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Relays connections to a node.
struct Link {
    url: String,
    /// A change freezes the connections that are open.
    freezes: watch::Sender<()>,
    bytes_sent: Arc<AtomicUsize>,
}

impl Link {
    /// Each byte towards the node takes `time_per_byte`.
    async fn to(node: &FakeNode, time_per_byte: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Self {
            url: format!("https://{}", listener.local_addr().unwrap()),
            freezes: watch::Sender::default(),
            bytes_sent: Arc::default(),
        };

        let target = node.url.trim_start_matches("https://").to_owned();
        let freezes = link.freezes.clone();
        let bytes_sent = link.bytes_sent.clone();
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let far = TcpStream::connect(&target).await.unwrap();
                let relaying = relay(
                    [near, far],
                    time_per_byte,
                    bytes_sent.clone(),
                    freezes.subscribe(),
                );
                tokio::spawn(relaying);
            }
        });
        link
    }
}

async fn relay(
    [mut near, mut far]: [TcpStream; 2],
    time_per_byte: Duration,
    bytes_sent: Arc<AtomicUsize>,
    mut freezes: watch::Receiver<()>,
) {
    near.set_nodelay(true).unwrap();
    far.set_nodelay(true).unwrap();
    let (mut from_sidecar, mut to_sidecar) = near.split();
    let (mut from_node, mut to_node) = far.split();
    let upload = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from_sidecar.read(&mut buffer).await {
            bytes_sent.fetch_add(count, Ordering::Relaxed);
            // The time that these bytes take on the link.
            sleep(time_per_byte * u32::try_from(count).unwrap()).await;
            drop(to_node.write_all(&buffer[..count]).await);
        }
    };
    tokio::select! {
        () = upload => {}
        _ = tokio::io::copy(&mut from_node, &mut to_sidecar) => {}
        _ = freezes.changed() => std::future::pending().await,
    }
}

async fn sidecar_over(
    world: &World,
    count: usize,
    time_per_byte: Duration,
    try_timeout: Duration,
) -> (Sidecar, Vec<Link>) {
    let mut nodes = Vec::new();
    let mut links = Vec::new();
    for position in 0..count {
        nodes.push(FakeNode::start(world, SIGNED).await);
        links.push(Link::to(&nodes[position], time_per_byte).await);
    }

    let urls: Vec<&str> = links.iter().map(|link| link.url.as_str()).collect();
    let options = ConnectOptions {
        try_timeout,
        ..world.options(&urls)
    };
    let sidecar = Sidecar::start(options).await.unwrap();
    for node in &nodes {
        node.until_connected().await;
    }
    (sidecar, links)
}

#[tokio::test]
async fn pings_find_a_new_connection_before_a_scout_is_due() {
    const TRY_TIMEOUT: Duration = Duration::from_secs(4);
    let world = World::new();
    for count in 1..=2 {
        let (sidecar, links) = sidecar_over(&world, count, Duration::ZERO, TRY_TIMEOUT).await;
        // A request waits for the first probes, so their answers must have arrived before the links freeze.
        assert!(is_signed(&world.sign(&sidecar).await));
        for link in &links {
            link.freezes.send_replace(());
        }

        let began = Instant::now();
        assert!(is_signed(&world.sign(&sidecar).await));
        assert!(began.elapsed() < TRY_TIMEOUT * 3 / 4, "{count} nodes");
    }
}

#[tokio::test]
async fn an_upload_that_takes_several_timeouts_is_sent_once() {
    const BYTES: usize = 4 << 20;
    const TRY_TIMEOUT: Duration = Duration::from_secs(1);
    let world = World::new();
    let (sidecar, links) = sidecar_over(&world, 2, Duration::from_nanos(600), TRY_TIMEOUT).await;

    let began = Instant::now();
    let body = vec![b' '; BYTES];
    assert!(is_signed(
        &world.send(&sidecar, Method::POST, SIGN, &[], body).await
    ));
    assert!(began.elapsed() > 2 * TRY_TIMEOUT);
    let sent: usize = links
        .iter()
        .map(|link| link.bytes_sent.load(Ordering::Relaxed))
        .sum();
    assert!(sent < BYTES + BYTES / 20, "{sent}");
}
