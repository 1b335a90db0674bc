//! The plain HTTP listener on a Unix socket, mode 0600: only the sidecar's user can reach it.
//!
//! It needs none of a TCP listener's defences: anyone who can open this file can also read the
//! sidecar's memory.

use consigner_net::HttpService;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::fs::Mode;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The timeout for a request head, including the wait for it: clients keep idle connections for up
/// to 90 s (Go, reqwest).
const HEAD_TIMEOUT: Duration = Duration::from_secs(100);

/// The size limit of a request head.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// The pause after a failed accept (no descriptors left). Retrying at once would burn a core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A bound socket file, removed when dropped.
pub(super) struct Socket {
    listener: UnixListener,
    pub(super) path: PathBuf,
}

impl Socket {
    /// Binds the socket. A file left by a dead process is replaced; one that is in use is not.
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        remove_stale_socket(path)?;

        // The file must be private from the moment it exists.
        let previous_umask = rustix::process::umask(Mode::from_raw_mode(0o177));
        let bound = UnixListener::bind(path);
        rustix::process::umask(previous_umask);
        let listener = bound?;

        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        Ok(Self {
            listener,
            path: path.to_owned(),
        })
    }

    /// Serves until `stop`, then lets requests in flight finish within `drain`. Returns the number
    /// of connections that were still open after that.
    pub(super) async fn serve(
        self,
        service: impl HttpService,
        connections_max: usize,
        stop: CancellationToken,
        drain: Duration,
    ) -> usize {
        let tasks = TaskTracker::new();
        let slots = Arc::new(Semaphore::new(connections_max));

        loop {
            let accept_next = async {
                // The semaphore is never closed.
                let slot = slots.clone().acquire_owned().await.ok();
                self.listener
                    .accept()
                    .await
                    .map(|(stream, _)| (stream, slot))
            };
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = accept_next => accepted,
            };

            match accepted {
                Ok((stream, slot)) => {
                    let service = service.clone();
                    let stop = stop.clone();
                    tasks.spawn(async move {
                        serve_connection(stream, service, stop).await;
                        drop(slot);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections; trying again");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }

        tasks.close();
        let drained = tokio::time::timeout(drain, tasks.wait()).await;
        if drained.is_ok() { 0 } else { tasks.len() }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let _gone = std::fs::remove_file(&self.path);
    }
}

fn remove_stale_socket(path: &Path) -> io::Result<()> {
    let kind = match std::fs::symlink_metadata(path) {
        Ok(metadata) => metadata.file_type(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };

    if !kind.is_socket() {
        return Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "the path exists and is not a socket",
        ));
    }

    match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "another process is listening on this socket",
        )),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        Err(error) => Err(error),
    }
}

async fn serve_connection(stream: UnixStream, service: impl HttpService, stop: CancellationToken) {
    let mut protocol = http1::Builder::new();
    protocol
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX);

    let mut connection =
        pin!(protocol.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service)));
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };

    if let Err(error) = result {
        tracing::debug!(%error, "connection ended");
    }
}
