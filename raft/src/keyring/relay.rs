//! Relays requests to another node's keyholder. This crate does not interpret them.

use crate::keyring::KeyringSync;
use crate::peer::Peers;
use crate::types::Unavailable;
use consigner_base::error::one_line;
use consigner_status::Member;
use serde_bytes::ByteBuf;
use std::time::Duration;

/// A keyholder answers in milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// See [`crate::Maintenance::ask_keyholder`] and [`crate::Committer::ask_holder`].
pub async fn ask_keyholder(
    peers: &Peers,
    member: (u64, &Member),
    path: &str,
    request: Vec<u8>,
) -> Result<Vec<u8>, Unavailable> {
    let request = ByteBuf::from(request);
    let response = peers.links.call(member, path, &request, CALL_TIMEOUT).await;

    let answer: Result<ByteBuf, String> = response.unwrap_or_else(|error| Err(one_line(&error)));
    answer.map(ByteBuf::into_vec).map_err(Unavailable::because)
}

impl KeyringSync {
    pub async fn answer_for_holder(
        &self,
        caller: u64,
        request: ByteBuf,
    ) -> Result<ByteBuf, String> {
        let on_call = self
            .on_holder_call
            .get()
            .ok_or("it holds no shares: set keys.threshold.admins")?;
        let answer = on_call(caller, request.into_vec()).await;
        answer.map(ByteBuf::from).map_err(|error| error.to_string())
    }

    pub async fn answer_for_keyholder(
        &self,
        caller: u64,
        request: ByteBuf,
    ) -> Result<ByteBuf, String> {
        let on_call = self
            .on_keyholder_call
            .as_ref()
            .ok_or("it has no keyholder")?;
        let answer = on_call(caller, request.into_vec()).await;
        answer.map(ByteBuf::from).map_err(|error| error.to_string())
    }
}
