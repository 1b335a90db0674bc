//! Opens the connection. Certificates and password are read again each time, so rotating them needs
//! no restart.

use std::time::Duration;

use consigner_base::dial;

use super::classify::connect_error;
use super::{Archive, ArchiveDb, ArchiveError, ErrorKind};
use crate::connection::{self, ConnectFault, Target};

/// Extra time for reading password and certificates, on top of the deadline that the servers share.
const FILES_DEADLINE: Duration = Duration::from_secs(1);

impl ArchiveDb {
    /// Checks that [`ArchiveDb::connect`] can use the URL, without any I/O.
    pub fn check_url(&self) -> Result<(), ArchiveError> {
        connection::check_url(&self.url, &self.server).map_err(|fault| self.to_archive_error(fault))
    }

    /// Connects to the primary if there is one, because a standby may lag; otherwise to a standby.
    pub async fn connect(&self) -> Result<Archive, ArchiveError> {
        // With a single host there is no choice to make, so any server is accepted.
        let has_several_hosts = connection::has_several_hosts(&self.url, &self.server);
        match self.open(has_several_hosts).await {
            Err(error) if error.kind == ErrorKind::ReadOnly => self.open(false).await,
            // Retry without requiring a primary: an error from a primary that is starting or
            // stopping must not hide a reachable standby.
            Err(error) if has_several_hosts && error.kind != ErrorKind::Deadline => {
                self.open(false).await.map_err(|_| error)
            }
            result => result,
        }
    }

    /// Connects to the first server that takes writes.
    pub async fn connect_to_primary(&self) -> Result<Archive, ArchiveError> {
        self.open(true).await
    }

    /// Connects to the first server that answers. With `writable`, read-only servers are skipped.
    async fn open(&self, writable: bool) -> Result<Archive, ArchiveError> {
        let deadline = self.deadline;
        let target = Target {
            url: &self.url,
            password: &self.password,
            server: &self.server,
            channel_binding: self.channel_binding,
            application: self.application,
            deadline,
            writable,
        };

        let result = dial::timeout_without_lookups(
            deadline + FILES_DEADLINE,
            Box::pin(connection::connect(&target)),
        )
        .await;
        let session = result
            .unwrap_or(Err(ConnectFault::Silent(deadline)))
            .map_err(|fault| self.to_archive_error(fault))?;

        Ok(Archive { session, deadline })
    }

    fn to_archive_error(&self, fault: ConnectFault) -> ArchiveError {
        connect_error(fault, self.deadline)
    }
}
