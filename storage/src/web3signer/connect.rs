//! The connection to Web3Signer's database, with the errors of this module.

use std::time::Duration;

use tokio_postgres::config::ChannelBinding;

use super::{Web3SignerDb, Web3SignerError};
use crate::postgres::{self, ConnectFault, Session, Target};

/// What `pg_stat_activity` shows.
const APPLICATION: &str = "consigner";

/// Reading a large database may be given minutes; a server that does not answer is not waited for so long.
const CONNECT_DEADLINE: Duration = Duration::from_secs(30);

pub(super) async fn connect(db: &Web3SignerDb) -> Result<Session, Web3SignerError> {
    let target = Target {
        url: &db.url,
        password: db.password.as_ref(),
        server: &db.server,
        channel_binding: ChannelBinding::Prefer,
        application: APPLICATION,
        deadline: db.deadline.min(CONNECT_DEADLINE),
        writable: false,
    };
    postgres::connect(&target).await.map_err(|fault| match fault {
        ConnectFault::Url(why) => Web3SignerError::Url(why),
        ConnectFault::File { path, problem } => Web3SignerError::Tls { path, problem },
        ConnectFault::Connect(source) | ConnectFault::ReadOnly(source) => Web3SignerError::Connect(source),
        ConnectFault::Silent(limit) => Web3SignerError::Deadline(limit),
    })
}
