//! What systemd does for the sidecar: it holds the port between two runs, and ends a run that hangs.
//!
//! The sidecar binds its port itself, and leaves a copy of the socket in its unit's store of file
//! descriptors. A socket unit would hold the port too, but it would not follow `--listen`, and
//! would start a sidecar that was stopped on purpose.

use listenfd::ListenFd;
use sd_notify::NotifyState::{FdName, FdStore, FdStoreRemove, Watchdog};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;

const SOCKET_NAME: &str = "listen";

/// How many times the sidecar reports to systemd's watchdog within the watchdog's timeout.
const REPORTS_PER_TIMEOUT: u32 = 5;

/// The socket that systemd passed to this process, if it listens on `address`. A socket on any
/// other address is closed.
pub(super) fn inherited_socket(address: Option<SocketAddr>) -> Option<TcpListener> {
    let socket = ListenFd::from_env().take_tcp_listener(0).ok()??;
    let other = socket.local_addr().ok()?;
    if Some(other) == address {
        return Some(socket);
    }

    tracing::info!(%other, "closing the socket from systemd, because --listen names another address");
    if let Err(error) = sd_notify::notify(&[FdStoreRemove, FdName(SOCKET_NAME)]) {
        tracing::warn!(%error, "cannot tell systemd to close it too");
    }
    None
}

/// Gives systemd a copy of the socket. Returns whether there is a supervisor to keep it.
pub(super) fn store_socket(socket: &impl AsFd) -> bool {
    let stored = sd_notify::notify_with_fds(&[FdStore, FdName(SOCKET_NAME)], &[socket.as_fd()]);
    if let Err(error) = &stored {
        tracing::warn!(%error, "systemd does not hold the port, so a restart will refuse requests");
    }
    stored.is_ok() && std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Shows the watchdog, if there is one, that tasks still run.
pub(super) async fn report_to_watchdog() {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return;
    };
    loop {
        if let Err(error) = sd_notify::notify(&[Watchdog]) {
            tracing::warn!(%error, "cannot report to systemd's watchdog");
        }
        tokio::time::sleep(timeout / REPORTS_PER_TIMEOUT).await;
    }
}
