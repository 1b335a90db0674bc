//! A sidecar, and what systemd does for it.

use super::Error;
use crate::fleet::{DEADLINE, Fleet, process};
use consigner_testkit::process::async_command;
use parking_lot::Mutex;
use rustix::process::Signal;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::Child;
use tokio::time::{sleep, timeout};

/// Passes its standard input on to a program as systemd passes a socket.
const PASS_SOCKET: &str = r#"exec 3<&0 </dev/null; LISTEN_FDS=1 LISTEN_PID=$$ exec "$@""#;

/// A whole burst may connect during a restart.
const BACKLOG: u32 = 4_096;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Sidecar {
    pub listen: SocketAddr,
    endpoints: String,
    process: Mutex<Option<Child>>,
    /// Its port, while that is held for it.
    socket: Mutex<Option<TcpListener>>,
}

impl Sidecar {
    pub fn new(port: u16, endpoints: String) -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, port).into(),
            endpoints,
            process: Mutex::default(),
            socket: Mutex::default(),
        }
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.lock().as_ref()?.id()
    }

    /// Starts a process that has no connection, and remembers no fault. Up to 0.4.0, a sidecar cannot
    /// start while its port is held.
    pub async fn renew(&self, fleet: &Fleet, is_port_held: bool) -> Result<(), Error> {
        self.kill().await?;
        if is_port_held {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(self.listen)?;
            *self.socket.lock() = Some(socket.listen(BACKLOG)?.into_std()?);
        }
        self.start(fleet)?;

        let listens = async {
            while TcpStream::connect(self.listen).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(DEADLINE, listens)
            .await
            .map_err(|_late| Error::Failed(format!("no sidecar listens on {}", self.listen)))
    }

    /// As `systemctl restart` does it.
    pub async fn restart(&self, fleet: &Fleet) -> Result<(), Error> {
        let process = self.process.lock().take();
        let Some((pid, mut process)) = process.and_then(|child| Some((child.id()?, child))) else {
            return Err(Error::Failed("a sidecar has ended".to_owned()));
        };
        process::signal(pid, fleet.home(), Signal::TERM).map_err(io::Error::other)?;
        timeout(DEADLINE, process.wait())
            .await
            .map_err(io::Error::from)??;
        Ok(self.start(fleet)?)
    }

    /// Also frees its port.
    pub async fn kill(&self) -> io::Result<()> {
        self.socket.lock().take();
        let process = self.process.lock().take();
        match process {
            Some(mut process) => process.kill().await,
            None => Ok(()),
        }
    }

    fn start(&self, fleet: &Fleet) -> io::Result<()> {
        let mut command = async_command("env");
        command.stdin(Stdio::null());
        if let Some(socket) = &*self.socket.lock() {
            command.args(["sh", "-c", PASS_SOCKET, "sh"]);
            command.stdin(OwnedFd::from(socket.try_clone()?));
        }

        let listen = self.listen.to_string();
        command.arg(fleet.binary());
        command.args([
            "connect",
            "--listen",
            &listen,
            "--endpoint",
            &self.endpoints,
        ]);
        let files = fleet.signer();
        for (flag, file) in [
            ("--ca", files.ca),
            ("--cert", files.cert),
            ("--key", files.key),
        ] {
            command.arg(flag).arg(file);
        }

        let log = fleet.home().join(format!("sidecar-{listen}.log"));
        let log = File::options().create(true).append(true).open(log)?;
        command
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        *self.process.lock() = Some(command.spawn()?);
        Ok(())
    }
}
