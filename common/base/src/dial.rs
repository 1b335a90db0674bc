//! Opens TCP connections by host name, and tolerates a dead name server or a dead address.
//!
//! Every connection resolves the name again, so that a host that has moved is found. If the lookup
//! is slow or fails, the addresses from the previous lookup are used. A lookup runs on its own
//! thread and continues even if the caller gives up.

mod aliases;
mod deadline;

pub use deadline::timeout_without_lookups;

use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a lookup may run before the remembered addresses are used.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(50);

/// The lookup timeout for a name without remembered addresses. The resolver waits 5 s for each dead
/// name server, and tries up to three.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to wait for one address before also trying the next (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The most host names that are cached: far more than a node has peers and services.
const NAMES_MAX: usize = 1024;

static NAMES: Mutex<BTreeMap<String, Arc<HostEntry>>> = Mutex::new(BTreeMap::new());

/// The addresses of `HOST:PORT`, starting with the one that last worked.
pub async fn resolve(host_port: &str) -> io::Result<Vec<SocketAddr>> {
    match host_port.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => HostEntry::of(host_port).resolve().await,
    }
}

/// Waits for the first lookup of a name. Call this before starting a deadline: afterwards [`tcp`]
/// works even if no name server responds.
///
/// The error is of the kind `NotFound` only if the name is known not to exist.
pub async fn prepare(host_port: &str) -> io::Result<()> {
    if host_port.parse::<SocketAddr>().is_err()
        && HostEntry::of(host_port).lock().addresses.is_empty()
    {
        resolve(host_port).await?;
    }
    Ok(())
}

/// Connects to the first address of `HOST:PORT` that accepts.
pub async fn tcp(host_port: &str) -> io::Result<TcpStream> {
    let stream = connect_with(host_port, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The first connection that `connect` makes to an address of `HOST:PORT`.
pub async fn connect_with<S, F>(host_port: &str, connect: impl Fn(SocketAddr) -> F) -> io::Result<S>
where
    F: Future<Output = io::Result<S>>,
{
    match host_port.parse() {
        Ok(address) => connect(address).await,
        Err(_) => HostEntry::of(host_port).connect(connect).await,
    }
}

/// Makes [`resolve`] return this address first; for callers that open their own connections.
pub fn prefer(host_port: &str, address: SocketAddr) {
    HostEntry::of(host_port).lock().last_worked = Some(address);
}

/// [`tcp`] within a time limit, which does not include the first lookup of the name.
pub async fn tcp_within(host_port: &str, limit: Duration) -> io::Result<TcpStream> {
    prepare(host_port).await?;

    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "TCP connect took too long");
    timeout(limit, tcp(host_port)).await.map_err(timed_out)?
}

struct HostEntry {
    /// The blocking lookup.
    query: Box<dyn Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// From the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    last_worked: Option<SocketAddr>,
    running: Option<Lookup>,
}

#[derive(Clone)]
struct Lookup {
    started: Instant,
    done: Shared<BoxFuture<'static, Result<(), String>>>,
}

impl HostEntry {
    fn of(host_port: &str) -> Arc<Self> {
        let mut names = NAMES.lock();
        if let Some(name) = names.get(host_port) {
            return Arc::clone(name);
        }
        if names.len() >= NAMES_MAX {
            names.pop_first();
        }

        let target = host_port.to_owned();
        let name = Self::new(move || aliases::look_up(&target));
        names.insert(host_port.to_owned(), Arc::clone(&name));
        name
    }

    fn new(query: impl Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            query: Box::new(query),
            state: Mutex::default(),
        })
    }

    async fn connect<S, F>(self: &Arc<Self>, connect: impl Fn(SocketAddr) -> F) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        let known_addresses = self.resolve().await?;

        // A lookup that is still running may return new addresses, so try those too when it
        // finishes.
        let running_lookup = self.lock().running.clone();
        let connect_to_new_addresses = async {
            let lookup = running_lookup?;
            lookup.done.await.ok()?;
            let mut addresses = self.addresses();
            addresses.retain(|address| !known_addresses.contains(address));
            race_addresses(&addresses, &connect).await.ok()
        };
        let (address, stream) = tokio::select! {
            connected = race_addresses(&known_addresses, &connect) => connected?,
            Some(connected) = connect_to_new_addresses => connected,
        };

        self.lock().last_worked = Some(address);
        Ok(stream)
    }

    async fn resolve(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        let Lookup { started, done } = self.start_lookup()?;

        if self.lock().addresses.is_empty() {
            let answer =
                deadline::exclude_from_timeout(LOOKUP_TIMEOUT, timeout(LOOKUP_TIMEOUT, done)).await;
            let result = answer.unwrap_or_else(|_| Err("no DNS server responded".into()));
            result.map_err(|reason| lookup_error(&reason))?;
        } else {
            let _slow_or_failed = timeout_at(started + LOOKUP_HEAD_START, done).await;
        }

        Ok(self.addresses())
    }

    /// Starts a lookup on its own thread, or returns the one that is already running.
    fn start_lookup(self: &Arc<Self>) -> io::Result<Lookup> {
        let mut state = self.lock();
        if let Some(running) = &state.running {
            return Ok(running.clone());
        }

        let (sender, receiver) = oneshot::channel();
        let name = Arc::clone(self);
        std::thread::Builder::new()
            .name("lookup".to_owned())
            .spawn(move || {
                let result = (name.query)();
                let mut state = name.lock();
                state.running = None;
                sender.send(
                    result
                        .map(|addresses| state.addresses = addresses)
                        .map_err(|error| error.to_string()),
                )
            })?;

        let done = receiver
            .map(|result| result.unwrap_or_else(|error| Err(error.to_string())))
            .boxed()
            .shared();
        let lookup = Lookup {
            started: Instant::now(),
            done,
        };
        state.running = Some(lookup.clone());
        Ok(lookup)
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let state = self.lock();
        let mut addresses = state.addresses.clone();
        addresses.sort_by_key(|address| Some(*address) != state.last_worked);
        addresses
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Classifies a lookup failure by its message, because the standard library exposes nothing else.
/// The patterns are the "no such name" messages of glibc, musl and macOS.
fn lookup_error(reason: &str) -> io::Error {
    let is_unknown_name = [
        "not known",
        "No address",
        "does not resolve",
        "no usable address",
    ]
    .iter()
    .any(|text| reason.contains(text));

    let kind = if is_unknown_name {
        io::ErrorKind::NotFound
    } else {
        io::ErrorKind::Other
    };
    io::Error::new(kind, format!("the name does not resolve: {reason}"))
}

/// Starts the next attempt whenever one fails or is slow, and returns the first that succeeds.
async fn race_addresses<S, F>(
    addresses: &[SocketAddr],
    connect: &impl Fn(SocketAddr) -> F,
) -> io::Result<(SocketAddr, S)>
where
    F: Future<Output = io::Result<S>>,
{
    let mut untried = addresses.iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::other("the host name resolves to no address");

    loop {
        if let Some(&address) = untried.next() {
            attempts.push(async move { connect(address).await.map(|stream| (address, stream)) });
        }

        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            // Report "connection refused" in preference to other errors: it shows that the process
            // is gone, which is more informative than an unreachable network.
            Ok(Some(Err(error))) if failure.kind() != io::ErrorKind::ConnectionRefused => {
                failure = error
            }
            Ok(Some(Err(_))) | Err(_) => {}
            Ok(None) => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests;
