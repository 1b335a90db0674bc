//! The sockets between node and keyholder: Unix sockets, and the vsock of an enclave.

use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use tokio::net::UnixStream;

/// The port of a keyholder in its enclave.
pub const VSOCK_PORT: u32 = 5000;

/// How many connections may wait to be accepted.
pub(crate) const BACKLOG: i32 = 64;

/// Listens on a Unix socket, replacing a stale one that nothing listens on. The umask decides who
/// may connect.
pub fn listen(path: &Path) -> io::Result<Socket> {
    let address = SockAddr::unix(path)?;
    let is_socket = path
        .symlink_metadata()
        .is_ok_and(|metadata| metadata.file_type().is_socket());
    let is_dead = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_dead) {
        std::fs::remove_file(path)?;
    }

    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&address)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// The socket that a node or a service manager has passed as standard input.
#[must_use]
pub fn standard_input() -> Option<Socket> {
    let socket = Socket::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    socket
        .local_addr()
        .is_ok_and(|address| address.is_unix())
        .then_some(socket)
}

/// Connects to a keyholder in an enclave.
#[cfg(target_os = "linux")]
pub async fn connect_vsock(cid: u32, port: u32) -> io::Result<UnixStream> {
    const CONNECT_DEADLINE: std::time::Duration = std::time::Duration::from_secs(5);

    let connect = move || {
        let socket = Socket::new(Domain::VSOCK, Type::STREAM, None)?;
        socket
            .connect_timeout(&SockAddr::vsock(cid, port), CONNECT_DEADLINE)
            .map(|()| socket)
    };
    into_async_stream(tokio::task::spawn_blocking(connect).await??)
}

/// Always fails: the host of an enclave runs Linux.
#[cfg(not(target_os = "linux"))]
pub async fn connect_vsock(_cid: u32, _port: u32) -> io::Result<UnixStream> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "vsock needs Linux; run the node on the enclave's host",
    ))
}

/// Registers a socket with Tokio. Tokio has no vsock type, but all stream sockets are read and
/// written alike, so `UnixStream` serves for both.
pub(crate) fn into_async_stream(socket: Socket) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(OwnedFd::from(socket).into())
}
