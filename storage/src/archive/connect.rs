//! Opens the connection. Certificates and password are read again each time, so rotating them needs no restart.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use zeroize::Zeroizing;

use super::classify::{connect_error, password_error};
use super::{Archive, ArchiveDb, ArchiveError, ErrorKind, PasswordSource, ServerProof};
use crate::postgres::{self, ConnectFault, Target};

/// The longest password that is read, in bytes; stops a path that points at a device.
const PASSWORD_BYTES_MAX: u64 = 4096;

/// Extra time for reading password and certificates, on top of the deadline that the servers share.
const FILES_DEADLINE: Duration = Duration::from_secs(1);

/// Forbidden mode bits: any access by others, and writing by the group. The group may read, because that is how
/// orchestrators hand secrets to a non-root process.
const LOOSE: u32 = 0o027;

impl ArchiveDb {
    /// Checks that [`ArchiveDb::connect`] can use the URL, without any I/O.
    pub fn check_url(&self) -> Result<(), ArchiveError> {
        postgres::check_url(&self.url, &self.server).map_err(|fault| self.error(fault))
    }

    /// Connects to the primary if there is one, because a standby may lag; otherwise to a standby.
    pub async fn connect(&self) -> Result<Archive, ArchiveError> {
        let has_several = postgres::has_several_hosts(&self.url, &self.server);
        match self.open(has_several).await {
            Err(error) if error.kind == ErrorKind::ReadOnly => self.open(false).await,
            // The error of a primary that is starting or stopping would hide a standby that answers.
            Err(error) if has_several && error.kind != ErrorKind::Deadline => self.open(false).await.map_err(|_| error),
            opened => opened,
        }
    }

    /// Connects to the first server that takes writes.
    pub async fn connect_to_primary(&self) -> Result<Archive, ArchiveError> {
        self.open(true).await
    }

    async fn open(&self, writable: bool) -> Result<Archive, ArchiveError> {
        let asked = self.clone();
        let deadline = self.deadline;
        let opening = async move {
            // The file system may hang.
            let read = tokio::task::spawn_blocking(move || asked.read_secrets());
            let password = read.await.map_err(|_| password_error("reading it failed"))??;
            let target = Target {
                url: &self.url,
                password: password.as_ref(),
                server: &self.server,
                channel_binding: self.channel_binding,
                application: self.application,
                deadline,
                writable,
            };
            postgres::connect(&target).await.map_err(|fault| self.error(fault))
        };
        let opened = timeout(deadline + FILES_DEADLINE, opening).await;
        let session = opened.map_err(|_| self.error(ConnectFault::Silent(deadline)))??;
        Ok(Archive { session, deadline })
    }

    fn error(&self, fault: ConnectFault) -> ArchiveError {
        connect_error(fault, self.deadline)
    }

    fn read_secrets(&self) -> Result<Option<Zeroizing<String>>, ArchiveError> {
        if let ServerProof::Tls { identity: Some((_, key)), .. } = &self.server {
            let read = private(key).map(drop);
            read.map_err(|problem| self.error(ConnectFault::File { path: key.clone(), problem }))?;
        }
        let text = match &self.password {
            PasswordSource::None => return Ok(None),
            PasswordSource::File(path) => {
                let read =
                    |file| consigner_base::text::read_open(&file, PASSWORD_BYTES_MAX).map_err(|why| why.to_string());
                private(path).and_then(read).map_err(|why| password_error(&format!("{}: {why}", path.display())))?
            }
            PasswordSource::Env(name) => {
                let value = std::env::var(name);
                Zeroizing::new(value.map_err(|_| password_error(&format!("no variable {name} with a text")))?)
            }
        };
        let password = text.lines().next().unwrap_or_default();
        if password.is_empty() {
            return Err(password_error("it is empty"));
        }
        Ok(Some(Zeroizing::new(password.to_owned())))
    }
}

/// Opens a file, unless others can access it.
fn private(path: &Path) -> Result<File, String> {
    // Without NONBLOCK, opening a pipe would wait for a writer for ever; for files it changes nothing.
    let no_wait = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    let opened = OpenOptions::new().read(true).custom_flags(no_wait).open(path);
    let file = opened.map_err(|error| error.to_string())?;
    let metadata = file.metadata().map_err(|error| error.to_string())?;
    if !metadata.is_file() {
        return Err("it is no file".to_owned());
    }
    let mode = metadata.permissions().mode() & 0o777;
    if mode & LOOSE != 0 {
        return Err(format!("it has mode {mode:03o}; only its owner (and readers of its group) may have access"));
    }
    Ok(file)
}
