//! Authorizes requests, signs them in exchange for their permits, and checks again before release.

use crate::signer::Signer;
use crate::threshold::HoldersError;
use consigner_base::trace::{Kind, Record, Span};
use consigner_keys::{SignError, SignPriority, keyholder};
use consigner_raft::{Admit, AuthorizeError, Release, Routing, SignPermit};
use consigner_rules::message::Priority;
use consigner_rules::{ParsedRequest, SignRequest, Signature};
use futures::future::join_all;
use std::time::Duration;

/// How long a signature waits for this node's lease. Together with the preceding wait for a leader,
/// this stays below the 5 s after which Teku gives up.
const RELEASE_DEADLINE: Duration = Duration::from_secs(2);

/// Why a request got no signature.
#[derive(Debug, thiserror::Error)]
pub enum NotSigned {
    /// The cluster does not allow it, or no longer does.
    #[error(transparent)]
    Cluster(#[from] AuthorizeError),
    #[error(transparent)]
    Keyring(#[from] SignError),
    #[error(transparent)]
    Holders(#[from] HoldersError),
}

impl Signer {
    /// Signs the requests of `client` that `admit` and the cluster allow, and returns their results
    /// in order. `on_permit` learns the position and the log index of each that is allowed.
    ///
    /// The caller must send the signatures without awaiting anything else, because the last check
    /// holds only for this moment.
    pub async fn sign(
        &self,
        requests: &[ParsedRequest],
        client: &str,
        routing: Routing,
        admit: Admit<'_>,
        mut on_permit: impl FnMut(usize, Option<u64>),
    ) -> Vec<Result<Signature, NotSigned>> {
        if requests.is_empty() {
            return Vec::new();
        }
        if let Err(error) = self.wait_for_sources().await {
            return requests.iter().map(|_| Err(error.clone().into())).collect();
        }

        let admit: Admit<'_> = &|state, request| {
            admit(state, request)?;
            self.check_not_withheld(state, &request.public_key)
        };

        let requests: Vec<_> = requests
            .iter()
            .map(|parsed| SignRequest::clone(parsed))
            .collect();
        let authorize = self.cluster.authorize(&requests, client, routing, admit);
        let permits = Span::child("authorize", Kind::Internal)
            .around(authorize, |record, permits| {
                annotate_verdicts(record, permits)
            })
            .await;

        let numbered = permits.into_iter().zip(&requests).enumerate();
        let signing = join_all(numbered.map(|(position, (permit, request))| {
            let permit = permit.inspect(|permit| on_permit(position, permit.log_index()));
            async move { self.redeem(permit?, request).await }
        }));

        let mut results = signing.await;
        self.recheck_before_release(&requests, admit, &mut results)
            .await;
        results
    }

    /// Key, root and duty are the permit's. The request supplies only the message, which the
    /// keyring checks against them.
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place where a node signs"
    )]
    async fn redeem(
        &self,
        permit: SignPermit,
        request: &SignRequest,
    ) -> Result<Signature, NotSigned> {
        let duty = request.signable.object.duty();
        let permitted = keyholder::SignRequest {
            public_key: *permit.public_key(),
            signable: request.signable,
            signing_root: *permit.signing_root(),
            is_agreed: duty.is_some() && permit.duty() == duty,
            priority: signing_priority(request.signing_type.priority()),
        };

        if let Some(threshold) = &self.threshold
            && self
                .cluster
                .read(|state| state.holds_shared(permit.public_key()))
        {
            permitted.check().map_err(|_| SignError::NotPermitted)?;
            // Boxed, so that requests for whole keys do not carry this future.
            return Ok(Box::pin(threshold.sign(permitted)).await?);
        }

        Ok(self.keys.loader.keyring().sign(permitted).await?)
    }

    /// Checks the lease, the key and the permission again, after the last signature is made.
    ///
    /// The process may have been frozen since it was authorized. If this node's lease ran out in
    /// that time, the cluster may have acknowledged a deletion (invariant S6) or a revocation (S9)
    /// without it.
    async fn recheck_before_release(
        &self,
        requests: &[SignRequest],
        admit: Admit<'_>,
        results: &mut [Result<Signature, NotSigned>],
    ) {
        let (signed, signatures): (Vec<_>, Vec<_>) = requests
            .iter()
            .zip(results)
            .filter(|(_, result)| result.is_ok())
            .unzip();
        if signed.is_empty() {
            return;
        }

        let mut releases = self
            .cluster
            .may_release(&signed, RELEASE_DEADLINE, admit)
            .await
            .map(Vec::into_iter);
        for (request, signature) in signed.into_iter().zip(signatures) {
            let error = match releases.as_mut().map(Iterator::next) {
                Ok(Some(Release::Yes)) => continue,
                Ok(Some(Release::KeyGone)) => AuthorizeError::UnknownKey(request.public_key),
                Ok(Some(Release::Denied(reason))) => AuthorizeError::Denied { reason },
                Ok(None) => AuthorizeError::Unavailable {
                    reason: "the signature was not released".to_owned(),
                },
                Err(unavailable) => unavailable.clone().into(),
            };
            *signature = Err(error.into());
        }
    }
}

/// The priority in the queue of the signing threads.
const fn signing_priority(priority: Priority) -> SignPriority {
    match priority {
        Priority::Blocks | Priority::Proposals => SignPriority::High,
        Priority::Attestations => SignPriority::Middle,
        Priority::Others => SignPriority::Low,
    }
}

/// Marks the span as failed only if the cluster was unavailable: a refusal is a valid answer.
fn annotate_verdicts(record: &mut Record, results: &[Result<SignPermit, AuthorizeError>]) {
    for answer in results {
        if let Err(AuthorizeError::Unavailable { reason }) = answer {
            return record.fail(reason);
        }
    }
}
