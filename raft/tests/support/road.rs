//! A simulated link in front of a node's listener: distance, low bandwidth, or a firewall.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The way into one node. Its own calls to others do not come by here.
#[derive(Clone)]
pub struct Road {
    delay_ms: Arc<AtomicU64>,
    /// Zero for no limit.
    bytes_per_ms: Arc<AtomicU64>,
    closed: Arc<watch::Sender<bool>>,
}

impl Road {
    /// Accepts at `outside` what is meant for `target`.
    pub async fn open(outside: SocketAddr, target: SocketAddr) -> Self {
        let listener = TcpListener::bind(outside).await.unwrap();
        let road = Self {
            delay_ms: Arc::default(),
            bytes_per_ms: Arc::default(),
            closed: Arc::new(watch::channel(false).0),
        };

        let served = road.clone();
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(served.clone().carry(caller, target));
            }
        });

        road
    }

    /// Everything takes so long from now on, each way.
    pub fn delay(&self, delay: Duration) {
        self.delay_ms
            .store(u64::try_from(delay.as_millis()).unwrap(), Ordering::Relaxed);
    }

    /// Each connection carries no more than this from now on, each way.
    pub fn throttle(&self, bytes_per_ms: u64) {
        self.bytes_per_ms.store(bytes_per_ms, Ordering::Relaxed);
    }

    /// Ends all connections and lets no new one through, or does again.
    pub fn close(&self, is_closed: bool) {
        self.closed.send_replace(is_closed);
    }

    async fn carry(self, caller: TcpStream, target: SocketAddr) {
        let mut closed = self.closed.subscribe();
        if *closed.borrow_and_update() {
            return;
        }
        let Ok(inside) = TcpStream::connect(target).await else {
            return;
        };

        caller.set_nodelay(true).unwrap();
        inside.set_nodelay(true).unwrap();
        let (from_caller, to_caller) = caller.into_split();
        let (from_target, to_target) = inside.into_split();

        tokio::select! {
            () = self.clone().one_way(from_caller, to_target) => {}
            () = self.one_way(from_target, to_caller) => {}
            _ = closed.changed() => {}
        }
    }

    async fn one_way(self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(1_024);
        let read = async {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(read @ 1..) = from.read(&mut buffer).await {
                let due =
                    Instant::now() + Duration::from_millis(self.delay_ms.load(Ordering::Relaxed));
                if sender.send((due, buffer[..read].to_vec())).await.is_err() {
                    return;
                }
            }
        };

        let write = async {
            while let Some((due, bytes)) = receiver.recv().await {
                tokio::time::sleep_until(due).await;
                if let Some(millis) =
                    (bytes.len() as u64).checked_div(self.bytes_per_ms.load(Ordering::Relaxed))
                {
                    tokio::time::sleep(Duration::from_millis(millis)).await;
                }
                if to.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };

        tokio::select! {
            () = read => {}
            () = write => {}
        }
    }
}
