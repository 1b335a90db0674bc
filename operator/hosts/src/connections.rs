//! The SSH connections of a run, one to each host. A firewall may limit logins, and each may need a touch or a code.
//!
//! Each connection is a master of OpenSSH's multiplexing, whose own session only waits for its input to end. So it
//! ends with this process, however that dies, and leaves no way into the host behind.

use consigner_base::error::{Context as _, Result};
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The option that names the socket. A path in a variable needs none of `ssh`'s quoting.
pub(crate) const CONTROL_PATH: &str = "ControlPath=${CONSIGNER_SSH_SOCKET}";
const SOCKET_VARIABLE: &str = "CONSIGNER_SSH_SOCKET";

#[derive(Default)]
pub(crate) struct Connections(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// By the directory's name of the host. `ssh`'s own `%C` would confuse equal addresses behind different jump hosts.
    hosts: BTreeMap<String, Arc<Mutex<Connection>>>,
    sockets: Option<TempDir>,
}

pub(crate) struct Connection {
    socket: PathBuf,
    master: Option<Child>,
}

impl Connections {
    /// The connection to a host, open or not. Further calls for that host wait until it is dropped.
    pub(crate) async fn to(&self, host: &str) -> Result<OwnedMutexGuard<Connection>> {
        let connection = self.0.lock().await.entry(host)?;
        Ok(connection.lock_owned().await)
    }
}

impl Table {
    fn entry(&mut self, host: &str) -> Result<Arc<Mutex<Connection>>> {
        let sockets = match &self.sockets {
            Some(sockets) => sockets,
            None => self.sockets.insert(private_folder()?),
        };
        let socket = sockets.path().join(self.hosts.len().to_string());
        let closed = || {
            Arc::new(Mutex::new(Connection {
                socket,
                master: None,
            }))
        };
        Ok(Arc::clone(
            self.hosts.entry(host.to_owned()).or_insert_with(closed),
        ))
    }
}

fn private_folder() -> Result<TempDir> {
    tempfile::Builder::new()
        .prefix("consigner-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context("set TMPDIR to a folder that can take the sockets of ssh")
}

impl Connection {
    /// Whether its master still runs. If not, the socket is cleared for the next one.
    pub(crate) fn is_open(&mut self) -> bool {
        if self
            .master
            .as_mut()
            .is_some_and(|master| matches!(master.try_wait(), Ok(None)))
        {
            return true;
        }
        let _is_usually_gone = std::fs::remove_file(&self.socket);
        false
    }

    /// `master` must still have its input, and be killed when it is dropped.
    pub(crate) fn keep(&mut self, master: Child) {
        self.master = Some(master);
    }

    /// Tells an `ssh` with [`CONTROL_PATH`] where the socket is.
    pub(crate) fn attach(&self, mut ssh: Command) -> Command {
        ssh.env(SOCKET_VARIABLE, &self.socket);
        ssh
    }
}
