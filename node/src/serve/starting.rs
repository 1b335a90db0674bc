//! Reports the progress of startup, and aborts a startup that hangs.
//!
//! The watchdog covers the time until the listeners open, which is all local work. After that the
//! node waits for peers and sealers indefinitely, because restarting would not make them available.

use super::parts::OnFatal;
use super::readiness::Readiness;
use crate::config::{Config, ListenerName, MetricsConfig};
use consigner_api::App;
use consigner_base::error::{Context as _, Result};
use consigner_net::{AddressRules, HttpListener, ListenerLimits, ListenerOptions, prometheus};
use consigner_storage::progress::{Phase, Progress};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How often progress is checked.
const TICK: Duration = Duration::from_millis(100);

/// The pause before the first progress line, and between lines while startup advances.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// The pause before an unchanged line is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// How long open probe connections may delay the opening of the real listeners.
const PROBES_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Monitors the progress of startup until it is dropped.
pub struct Watchdog {
    _running: mpsc::Sender<!>,
}

impl Watchdog {
    /// Starts the watchdog on its own thread, because the thread that hangs may belong to the async
    /// runtime.
    pub(super) fn start(config: &Config, on_fatal: OnFatal) -> Result<Self> {
        let (running, startup_ended) = mpsc::channel();
        let mut stall = Stall {
            progress: Progress::now(),
            length: Duration::ZERO,
        };
        let timeout = config.node.start_timeout;
        let data_dir = config.node.data_dir.clone();

        let watch = move || {
            let mut throttle = Throttle::new(Instant::now());
            while startup_ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let progress = Progress::now();
                if stall.record_tick(progress) >= timeout {
                    let advice = stall_advice(progress.phase, &data_dir);
                    return on_fatal(&format!(
                        "startup has made no progress for {timeout:?} while {progress}; {advice}. \
                         If the disk is only slow, raise node.start-timeout"
                    ));
                }
                if throttle.record_if_due(progress, Instant::now()) {
                    tracing::info!("starting: {progress}");
                }
            }
        };

        std::thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(watch)
            .context("the watchdog cannot start")?;
        Ok(Self { _running: running })
    }
}

/// How long there has been no progress. Counts ticks instead of reading a clock, so that the time
/// during which the process or machine was frozen does not count.
struct Stall {
    progress: Progress,
    length: Duration,
}

impl Stall {
    fn record_tick(&mut self, progress: Progress) -> Duration {
        self.length = if progress == self.progress {
            self.length + TICK
        } else {
            Duration::ZERO
        };
        self.progress = progress;
        self.length
    }
}

fn stall_advice(phase: Phase, data_dir: &Path) -> String {
    let advise_checking = |dir: &Path| {
        format!(
            "check the files, the mount and the disk of {}",
            dir.display()
        )
    };
    match phase {
        Phase::Files => format!(
            "check the mounts of certificates, secrets and {}",
            data_dir.display()
        ),
        Phase::Audit => {
            "check the files, the mount and the disk of the audit log (audit.dir)".to_owned()
        }
        Phase::Log => advise_checking(&data_dir.join("log")),
        Phase::Snapshots | Phase::Rebuild => advise_checking(&data_dir.join("snapshots")),
        Phase::StateStore => format!(
            "{}. If all of these are intact and the node hangs here again after a restart, move \
             that directory away and keep it. The node then rebuilds its state. Its newest \
             archive rows can then be recovered only from other members",
            advise_checking(&data_dir.join("state"))
        ),
        Phase::Outbox | Phase::Replay | Phase::Listeners => advise_checking(data_dir),
    }
}

/// Limits progress lines: a quick startup logs none, and an unchanged line is repeated only rarely.
struct Throttle<T> {
    last_logged: Option<T>,
    last_logged_at: Instant,
}

impl<T: PartialEq> Throttle<T> {
    const fn new(now: Instant) -> Self {
        Self {
            last_logged: None,
            last_logged_at: now,
        }
    }

    fn record_if_due(&mut self, message: T, now: Instant) -> bool {
        let pause = if self.last_logged.as_ref() == Some(&message) {
            REPEAT_INTERVAL
        } else {
            REPORT_INTERVAL
        };
        let is_due = now.duration_since(self.last_logged_at) >= pause;

        if is_due {
            *self = Self {
                last_logged: Some(message),
                last_logged_at: now,
            };
        }
        is_due
    }
}

/// Answers health probes on the metrics port with the current progress while startup is slow.
///
/// It listens on loopback only, because the policy, which may restrict access to the metrics
/// listener, is not loaded yet. A bind failure is ignored here, because the real listener will
/// report it.
pub(super) struct Probes {
    serving: JoinHandle<()>,
    stop: DropGuard,
}

impl Probes {
    /// Opens the port only if startup is slow, because scripts treat an open port as a sign that
    /// the node is serving.
    pub(super) fn start(metrics: Option<MetricsConfig>) -> Self {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let serving = tokio::spawn(async move {
            if let Some(metrics) = metrics
                && tokio::time::timeout(REPORT_INTERVAL, stopped.cancelled())
                    .await
                    .is_err()
            {
                answer_probes(metrics, stopped).await;
            }
        });

        Self {
            serving,
            stop: stop.drop_guard(),
        }
    }

    /// Frees the port and closes the connections: a scraper that kept one would be told forever
    /// that the node is starting.
    pub(super) async fn stop(self) {
        drop(self.stop);
        let _panicked = self.serving.await;
    }
}

async fn answer_probes(metrics: MetricsConfig, stop: CancellationToken) {
    let MetricsConfig {
        listen: mut addr,
        host_allowlist,
        ip_allowlist,
    } = metrics;

    if addr.ip().is_unspecified() {
        addr.set_ip(if addr.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }

    let limits = ListenerLimits {
        drain_timeout: PROBES_DRAIN_TIMEOUT,
        ..ListenerLimits::default()
    };
    let options = ListenerOptions {
        name: ListenerName::Metrics.to_string(),
        addr,
        tls: None,
        limits,
    };

    if addr.ip().is_loopback()
        && let Ok(socket) = HttpListener::bind(options).await
    {
        let reason = || format!("the node is starting: {}", Progress::now());
        let service = prometheus::unavailable(host_allowlist, reason);
        socket
            .with_addresses(AddressRules::new(ip_allowlist))
            .serve(service, stop)
            .await;
    }
}

/// Once the listeners are open, logs what the node is waiting for until it first becomes ready.
pub(super) async fn report_until_ready(app: Arc<App>, readiness: Readiness, started: Instant) {
    let keys = app.signer.keys().clone();
    let node_ready = readiness.for_api(move || keys.not_ready_reason());

    let mut throttle = Throttle::new(Instant::now());
    while let Err(reason) = consigner_api::check_ready(&app, &node_ready) {
        let keys = app.signer.keys().open_count();
        if throttle.record_if_due((reason.clone(), keys), Instant::now()) {
            tracing::info!(
                keys,
                applied = app.cluster.status().applied_index,
                "not ready yet: {reason}"
            );
        }
        tokio::time::sleep(TICK).await;
    }

    tracing::info!(
        keys = app.signer.keys().open_count(),
        milliseconds = started.elapsed().as_millis(),
        "node ready"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_net::{HostAllowlist, IpAllowlist};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpSocket, TcpStream};

    #[tokio::test]
    async fn the_connection_of_a_probe_ends_with_the_start() {
        // Bound but not listening: the port stays ours, and the listener can share it.
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let listen = reserved.local_addr().unwrap();
        let host_allowlist = HostAllowlist::parse(&["localhost"]).unwrap();
        let metrics = MetricsConfig {
            listen,
            host_allowlist,
            ip_allowlist: IpAllowlist::default(),
        };
        let probes = Probes::start(Some(metrics));

        let scrape = async {
            let mut stream = loop {
                match TcpStream::connect(listen).await {
                    Ok(connection) => break connection,
                    Err(_) => tokio::time::sleep(TICK).await,
                }
            };
            stream
                .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
                .await
                .unwrap();

            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            assert_eq!(&status, b"HTTP/1.1 503");

            probes.stop().await;
            let mut rest = String::new();
            stream.read_to_string(&mut rest).await.unwrap();
            assert!(rest.contains("the node is starting"), "{rest}");
        };

        tokio::time::timeout(Duration::from_secs(20), scrape)
            .await
            .expect("the connection is closed");
    }

    #[test]
    fn a_start_that_advances_never_stalls_however_long_it_takes() {
        let replayed = |done| Progress {
            phase: Phase::Replay,
            done,
            total: Some(1_000),
        };
        let mut stall = Stall {
            progress: replayed(0),
            length: Duration::ZERO,
        };

        let longest = (0..10_000)
            .map(|tick| stall.record_tick(replayed(tick / 10)))
            .max();
        assert_eq!(longest, Some(TICK * 10));
        assert_eq!(
            stall.record_tick(Progress {
                phase: Phase::Listeners,
                ..replayed(999)
            }),
            Duration::ZERO
        );
    }

    #[test]
    fn news_is_told_every_two_seconds_and_the_same_every_thirty() {
        let started = Instant::now();
        let mut throttle = Throttle::new(started);
        let mut is_due = |second: &u64| {
            throttle.record_if_due((*second).min(5), started + Duration::from_secs(*second))
        };

        assert_eq!(
            (0..70).filter(&mut is_due).collect::<Vec<_>>(),
            [2, 4, 6, 36, 66]
        );
    }
}
