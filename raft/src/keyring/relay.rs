//! Relays requests from one node's keyholder to another's. This crate does not interpret them.

use crate::cluster::Cluster;
use crate::peer::wire;
use crate::types::Member;
use consigner_base::error::one_line;
use serde_bytes::ByteBuf;
use std::time::Duration;

/// A keyholder answers in milliseconds.
const DEADLINE: Duration = Duration::from_secs(3);

impl Cluster {
    /// Asks the keyholder of another member.
    pub async fn ask_keyholder(
        &self,
        member: (u64, &Member),
        request: Vec<u8>,
    ) -> Result<Vec<u8>, String> {
        let request = ByteBuf::from(request);
        let response = self
            .peers
            .links
            .call(member, wire::KEYHOLDER, &request, DEADLINE)
            .await;

        let answer: Result<ByteBuf, String> = response.map_err(|error| one_line(&error))?;
        answer.map(ByteBuf::into_vec)
    }

    pub(crate) async fn answer_for_keyholder(
        &self,
        caller: u64,
        request: ByteBuf,
    ) -> Result<ByteBuf, String> {
        let on_call = self
            .keyring
            .on_keyholder_call
            .as_ref()
            .ok_or("it has no keyholder")?;
        on_call(caller, request.into_vec()).await.map(ByteBuf::from)
    }
}
