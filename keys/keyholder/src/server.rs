//! The keyholder process: confines itself, and serves a single node.

use crate::identity::OwnKeys;
use crate::nsm::Nsm;
use crate::secrets::MasterKeys;
use crate::service::{self, Shared};
use crate::settings::Settings;
use crate::watermarks::Watermarks;
use crate::{holder, sandbox, socket, tls};
use consigner_base::error::{Context as _, Result};
use consigner_keys::keyholder::{Refusal, Reply, Request, frame};
use consigner_keys::{KeyringOptions, MasterKey};
use consigner_rules::Root;
use parking_lot::Mutex;
use socket2::Socket;
use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// How long a caller has for its handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

/// The limit on concurrent handshakes. Further callers wait in the listener's backlog.
const HANDSHAKES_MAX: usize = 64;

/// Every resource that a keyholder gets from outside. Once sandboxed, it cannot open any others.
pub struct Resources {
    /// A listener, or a single connection. With a single connection, the keyholder exits when it
    /// closes.
    pub socket: Socket,
    /// Which master key, signer and CAs the keyholder trusts.
    pub settings: Settings,
    /// The master key, if it comes from a file.
    pub master_key: Option<MasterKey>,
    /// The record of what the keyholder has signed.
    pub watermarks: Watermarks,
    /// An enclave's security module.
    pub nsm: Option<Nsm>,
}

/// Sandboxes this process, which must still be single-threaded, and serves until the connection
/// ends.
pub fn serve(resources: Resources) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(4 + holder::THREADS.iter().sum::<usize>())
        .build()?;

    let entered = runtime.enter();
    let is_listener = resources
        .socket
        .is_listener()
        .context("the keyholder was not given a usable socket")?;
    // When running as the node's child, ignore termination signals. A service manager signals both
    // processes at once, but the node still needs signatures while it shuts down.
    let signals = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::hangup(),
    ];
    let _ignored_signals = if is_listener {
        Vec::new()
    } else {
        signals
            .into_iter()
            .map(signal)
            .collect::<std::io::Result<Vec<_>>>()?
    };
    drop(entered);

    // The default options read cgroup files, so compute them before the sandbox forbids that.
    let keyring_options = KeyringOptions::default();
    let confinement = sandbox::confine()?;

    let result = runtime.block_on(serve_unconfined(
        resources,
        keyring_options,
        confinement.landlock,
    ));
    runtime.shutdown_background();
    result
}

/// [`serve`] without its sandbox.
pub(crate) async fn serve_unconfined(
    resources: Resources,
    keyring_options: KeyringOptions,
    has_landlock: bool,
) -> Result<()> {
    let Resources {
        socket,
        settings,
        master_key,
        watermarks,
        nsm,
    } = resources;

    let mut master_keys = MasterKeys::default();
    if let Some(key) = master_key {
        master_keys.add(key, &settings)?;
    }

    let own_keys = OwnKeys::generate(nsm, &settings)?;
    let acceptor = own_keys.tls.acceptor()?;
    let master_keys = Mutex::new(master_keys);
    let kms = settings.kms_client()?;
    let shared = Shared {
        settings,
        own_keys,
        kms,
        watermarks: Arc::new(watermarks),
        master_keys,
        keyring_options,
        has_landlock,
        unreported_refusals: Mutex::default(),
    };
    let server = Arc::new(Server {
        shared: Arc::new(shared),
        acceptor,
        node_key: OnceLock::new(),
    });

    let serving = async {
        if socket.is_listener()? {
            return server.listen(socket).await;
        }
        if let Some((stream, node_key)) = Arc::clone(&server).admit(socket).await {
            service::serve(Arc::clone(&server.shared), stream, node_key).await;
        }
        Ok(())
    };
    tokio::select! {
        result = serving => result,
        never = server.shared.watermarks.file.keep_syncing() => match never {},
    }
}

struct Server {
    shared: Arc<Shared>,
    acceptor: TlsAcceptor,
    /// The first node key seen. It is pinned because any process on an enclave's host can connect.
    node_key: OnceLock<Root>,
}

impl Server {
    async fn listen(self: &Arc<Self>, listener: Socket) -> Result<()> {
        // Tokio has no vsock listener, so accept connections on a blocking thread.
        let (accepted_tx, mut accepted) = mpsc::channel(1);
        listener.set_nonblocking(false)?;
        std::thread::Builder::new()
            .spawn(move || while accepted_tx.blocking_send(listener.accept()).is_ok() {})?;

        let mut handshakes = JoinSet::new();
        let mut serving_task: Option<JoinHandle<()>> = None;
        loop {
            tokio::select! {
                Some(accepted) = accepted.recv(), if handshakes.len() < HANDSHAKES_MAX => match accepted {
                    Ok((socket, _)) => drop(handshakes.spawn(Arc::clone(self).admit(socket))),
                    Err(error) if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => {}
                    Err(error) => return Err(error).context("cannot accept connections"),
                },
                Some(admitted) = handshakes.join_next() => {
                    let Ok(Some((stream, node_key))) = admitted else { continue };
                    // A new connection means that the node has abandoned its previous one, even if
                    // that still looks open here. Abort the old task and wait for it to end.
                    if let Some(previous) = serving_task.take() {
                        previous.abort();
                        let _aborted = previous.await;
                    }
                    serving_task = Some(tokio::spawn(service::serve(Arc::clone(&self.shared), stream, node_key)));
                }
            }
        }
    }

    async fn admit(self: Arc<Self>, socket: Socket) -> Option<(TlsStream<UnixStream>, Root)> {
        let refusal = match tokio::time::timeout(HANDSHAKE_DEADLINE, self.handshake(socket)).await {
            Ok(Ok(connection)) => return Some(connection),
            Ok(Err(refusal)) => refusal,
            Err(_timed_out) => Refusal::Handshake,
        };

        self.shared.record_refusal(refusal);
        None
    }

    async fn handshake(
        &self,
        socket: Socket,
    ) -> std::result::Result<(TlsStream<UnixStream>, Root), Refusal> {
        let stream = socket::into_async_stream(socket).map_err(|_| Refusal::Handshake)?;
        let mut stream = self
            .acceptor
            .accept(stream)
            .await
            .map_err(|_| Refusal::Handshake)?;
        let node_key = tls::peer_fingerprint(stream.get_ref().1).ok_or(Refusal::Handshake)?;

        let pinned_key = *self.node_key.get_or_init(|| node_key);
        if node_key == pinned_key {
            return Ok((stream, node_key));
        }

        // Tell the caller why, as the reply to its first request.
        if let Ok(Some(requests)) = frame::read::<Request>(&mut stream).await
            && let Some((id, _)) = requests.first()
        {
            let _ignored =
                frame::write(&mut stream, &[(*id, Reply::Err(Refusal::ForeignNode))]).await;
        }
        Err(Refusal::ForeignNode)
    }
}

#[cfg(test)]
mod tests;
