//! Fetches a backup. With threshold keys, one node could answer with an earlier backup, and a restore from that
//! would forget a deletion. So every listed node makes one, and two must agree.

use super::Checked;
use crate::{CallError, CheckedClient, ClusterClient, LONG_TIMEOUT};
use bytes::Bytes;
use consigner_base::error::Error;
use consigner_wire::{HOLDER_LIST_FILE, path};
use http::Method;

/// A backup as the caller has read it.
pub trait Backup: Sized {
    /// The part in which the backups of honest nodes agree, although keys sign meanwhile.
    type Claim: Clone + PartialEq;

    /// Fails if the backup is damaged.
    fn read(content: Bytes) -> Result<Self, Error>;
    fn claim(&self) -> Self::Claim;
    fn has_threshold_keys(&self) -> bool;
}

/// Returns a backup, with a doubt if the cluster has threshold keys and no second node confirms its claim.
pub async fn fetch<B: Backup>(client: &CheckedClient) -> Result<Checked<B>, CallError> {
    let Some(nodes) = client.inner.listed_nodes()? else {
        let backup: B = fetch_from(&client.inner).await?;
        let doubt = backup.has_threshold_keys().then(|| {
            format!(
                "it has threshold keys, and no second node could be asked. Put {HOLDER_LIST_FILE} from an \
                 administrator's folder beside the certificate"
            )
        });
        return Ok(Checked::doubted(backup, doubt));
    };

    let answers = nodes.read(fetch_from::<B>).await?;
    let agreed = answers.agree_on(B::claim);
    let doubt = match &agreed {
        Ok(_) => answers.doubt(),
        Err(error) => Some(error.to_string()),
    };
    let mut backups: Vec<_> = answers
        .received
        .into_iter()
        .map(|(_, backup)| backup)
        .collect();
    if let Ok(claim) = agreed {
        backups.retain(|backup| backup.claim() == claim);
    }

    // The rest of a backup stays one node's word. Choose that node by chance, so that one host cannot spoil all
    // backups of a month.
    let chance = getrandom::u32().map_err(|error| CallError::Crypto(error.to_string()))?;
    let backup = backups.swap_remove(chance as usize % backups.len());
    Ok(Checked::doubted(backup, doubt))
}

async fn fetch_from<B: Backup>(client: &ClusterClient) -> Result<B, CallError> {
    let call = client.call(Method::GET, path::BACKUP, &[], Bytes::new(), LONG_TIMEOUT);
    let answer = call.await?.ok()?;
    B::read(answer.response.body).map_err(|error| CallError::Answer {
        url: answer.url,
        reason: error.to_string(),
    })
}
