//! Relays requests from one node's keyholder to another's. This crate does not interpret them.

use crate::keyring::KeyringSync;
use crate::peer::{Peers, wire};
use crate::types::Member;
use consigner_base::error::one_line;
use serde_bytes::ByteBuf;
use std::time::Duration;

/// A keyholder answers in milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// See [`crate::Maintenance::ask_keyholder`].
pub async fn ask_keyholder(
    peers: &Peers,
    member: (u64, &Member),
    request: Vec<u8>,
) -> Result<Vec<u8>, String> {
    let request = ByteBuf::from(request);
    let response = peers
        .links
        .call(member, wire::KEYHOLDER, &request, CALL_TIMEOUT)
        .await;

    let answer: Result<ByteBuf, String> = response.map_err(|error| one_line(&error))?;
    answer.map(ByteBuf::into_vec)
}

impl KeyringSync {
    pub async fn answer_for_keyholder(
        &self,
        caller: u64,
        request: ByteBuf,
    ) -> Result<ByteBuf, String> {
        let on_call = self
            .on_keyholder_call
            .as_ref()
            .ok_or("it has no keyholder")?;
        on_call(caller, request.into_vec()).await.map(ByteBuf::from)
    }
}
