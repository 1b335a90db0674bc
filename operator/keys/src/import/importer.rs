//! Sends secrets only to trusted nodes.
//!
//! Trust is checked again before every call, because a different process may answer after a
//! failover, behind a load balancer, or after a keyholder restarts.

use super::shares::objection_to_list;
use crate::console::{Console, Event};
use crate::trust::{Accepted, Encryption, Trust, TrustError};
use consigner_base::bail;
use consigner_base::error::{Error, one_line};
use consigner_client::cross_check::{self, reach_holders};
use consigner_client::keyholder::{self, BALANCER_TRIES, KeyholderEvidence};
use consigner_client::keys::{self, ImportTerms};
use consigner_client::{CallError, CheckedClient, ClusterClient, RETRY_TIMEOUT, retry};
use consigner_keys::SecretKey;
use consigner_keys::keyholder::Recipient;
use consigner_operator_cluster::beacons::{Beacons, Justification};
use consigner_rules::PublicKey;
use consigner_wire::{KeyStatus, LACKS_MARK};
use futures::future::join_all;
use http::StatusCode;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the initial check waits for an endpoint's keyholder evidence. A slower endpoint is
/// checked later, when a call reaches it.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the first check waits for a node or keyholder that is still starting.
const STARTING_TIMEOUT: Duration = Duration::from_secs(10);

/// Why no node accepted a call.
#[derive(Debug)]
pub enum SendError {
    /// The call failed.
    Call(CallError),
    /// Some nodes failed the trust check. `is_transient` is set if other nodes were merely
    /// unavailable, so that a retry may succeed.
    Refused {
        reasons: BTreeSet<String>,
        is_transient: bool,
    },
    /// A keyholder is not connected.
    Down(String),
}

impl SendError {
    fn refused(reason: &str) -> Self {
        Self::Refused {
            reasons: BTreeSet::from([reason.to_owned()]),
            is_transient: false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Call(error) => error.is_transient(),
            Self::Refused { is_transient, .. } => *is_transient,
            Self::Down(_) => true,
        }
    }
}

impl std::fmt::Display for SendError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(error) => formatter.write_str(&one_line(error)),
            Self::Refused { reasons, .. } => {
                formatter.write_str(&reasons.clone().into_iter().collect::<Vec<_>>().join("; "))
            }
            Self::Down(reason) => formatter.write_str(reason),
        }
    }
}

impl std::error::Error for SendError {}

/// Sends secrets and their histories, and only to nodes that the operator trusts.
pub struct Importer {
    /// A client for each endpoint, in the order in which they are tried.
    nodes: Vec<ClusterClient>,
    /// The client through which shares are sent, if the cluster has threshold keys. No node then gets a
    /// whole key, so none has to pass the trust check.
    threshold: Option<CheckedClient>,
    trust: Trust,
    /// What the operator has said about the justified epoch.
    given: Justification,
    beacons: Beacons,
    /// The justified epoch that the beacon nodes last reported.
    justified_on_chain: Cell<Option<u64>>,
    /// The threshold keys to which this import may give new shares, even if only the log lists them.
    pub(super) repairable: BTreeSet<PublicKey>,
    /// Whether threshold keys may replace the same keys that the cluster has whole.
    pub(super) splits_whole_keys: bool,
    /// The tag that the keys get.
    pub(super) tag: Option<String>,
    weakest_used: Cell<Option<Encryption>>,
    may_have_delivered: Cell<bool>,
}

impl Importer {
    pub fn new(
        client: &CheckedClient,
        trust: Trust,
        given: Justification,
        beacons: Beacons,
    ) -> Self {
        let nodes = client.unchecked("these are called only with whole keys");
        Self {
            nodes: nodes
                .endpoints()
                .iter()
                .map(|url| nodes.for_member(url))
                .collect(),
            threshold: client.has_threshold_keys().then(|| client.clone()),
            trust,
            given,
            beacons,
            justified_on_chain: Cell::new(None),
            repairable: BTreeSet::new(),
            splits_whole_keys: false,
            tag: None,
            weakest_used: Cell::new(None),
            may_have_delivered: Cell::new(false),
        }
    }

    /// Checks all endpoints without sending secrets, and reorders them so that nodes with a
    /// keyholder are tried first.
    ///
    /// Fails if no endpoint can be trusted with secrets, or if one is an enclave and the operator
    /// specified no measurements.
    pub async fn check_and_rank_nodes(&mut self, console: &dyn Console) -> Result<(), SendError> {
        if let Some(client) = &self.threshold {
            if self.trust.wants_enclave {
                let reason = "threshold keys are never in an enclave; leave out its measurements";
                return Err(SendError::refused(reason));
            }

            let holders = retry(STARTING_TIMEOUT, CallError::is_transient, || {
                reach_holders(client)
            });
            return match objection_to_list(client, holders.await.map_err(SendError::Call)?).await {
                Some(reason) => Err(SendError::refused(&reason)),
                None => Ok(()),
            };
        }

        let fetch_evidence = async |node| {
            let response = tokio::time::timeout(EVIDENCE_TIMEOUT, keyholder::show(node)).await;
            match response {
                Ok(Ok(evidence)) => Some(evidence),
                Ok(Err(_)) | Err(_) => None,
            }
        };
        let evidence = join_all(self.nodes.iter().map(fetch_evidence)).await;
        if evidence
            .iter()
            .flatten()
            .any(|evidence| evidence.report.holds_shares)
        {
            return Err(SendError::refused(LACKS_MARK));
        }

        let mut rejections = BTreeSet::new();
        let mut ranked = Vec::new();
        for (node, evidence) in self.nodes.iter().zip(evidence) {
            let encryption =
                evidence.and_then(|evidence| match self.trust.verify_evidence(&evidence) {
                    Ok(accepted) => Some(accepted.encryption()),
                    Err(TrustError::Down(_)) => None,
                    Err(rejection) => {
                        rejections.insert(describe_rejection(node, &evidence, &rejection));
                        None
                    }
                });
            ranked.push((encryption, node.clone()));
        }

        if !self.trust.wants_enclave && !rejections.is_empty() {
            return Err(SendError::Refused {
                reasons: rejections,
                is_transient: false,
            });
        }

        ranked.sort_by_key(|(encryption, _)| std::cmp::Reverse(*encryption));
        self.nodes = ranked.into_iter().map(|(_, node)| node).collect();

        let is_starting = |error: &SendError| {
            error.is_transient() && !matches!(error, SendError::Call(CallError::Unreachable(_)))
        };
        retry(STARTING_TIMEOUT, is_starting, || {
            self.call_trusted_node(async |_, _| Ok(()))
        })
        .await?;

        rejections
            .iter()
            .for_each(|reason| console.tell(Event::NotTrusted(reason)));
        Ok(())
    }

    /// Reads the justified epoch for the next calls. An import can take many epochs, so do this
    /// before each batch.
    pub async fn refresh_justified(&self) -> Result<(), Error> {
        self.justified_on_chain.set(self.beacons.justified().await?);
        Ok(())
    }

    /// The terms of a call with this history.
    pub fn terms<'a>(
        &'a self,
        history: Option<&'a str>,
        accept: &'a [PublicKey],
    ) -> ImportTerms<'a> {
        ImportTerms {
            history,
            accept,
            justified_epoch: (self.given.justified_epoch).max(self.justified_on_chain.get()),
            allow_lower_source: self.given.allow_lower_source,
            is_signer_stopped: false,
            repairable: Some(&self.repairable),
            doubts_listing: false,
            splits_whole_keys: self.splits_whole_keys,
            tag: self.tag.as_deref(),
        }
    }

    /// The weakest encryption with which any secret was sent; `None` if no secret was sent.
    pub fn weakest_encryption(&self) -> Option<Encryption> {
        self.weakest_used.get()
    }

    pub(super) const fn has_threshold_keys(&self) -> bool {
        self.threshold.is_some()
    }

    /// Whether any secret was sent without being clearly refused.
    pub(super) fn may_have_delivered(&self) -> bool {
        self.may_have_delivered.get()
    }

    /// Sends one batch, retrying through elections and restarts. Returns one answer per secret, in
    /// order.
    pub async fn send(
        &self,
        secrets: &[&SecretKey],
        history: Option<&str>,
        accept: &[PublicKey],
    ) -> Result<Vec<KeyStatus>, SendError> {
        retry(RETRY_TIMEOUT, SendError::is_transient, || {
            self.send_once(secrets, self.terms(history, accept))
        })
        .await
    }

    /// Like [`Self::send`], but does not retry when the cluster is unavailable.
    pub async fn send_once(
        &self,
        secrets: &[&SecretKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, SendError> {
        let import = async |client: &CheckedClient, recipient: Option<&Recipient>| {
            let result = keys::import(client, secrets, recipient, terms).await;
            let is_refused = matches!(&result, Err(CallError::Status { status, .. }) if status.is_client_error());
            if !secrets.is_empty() && !is_refused {
                self.may_have_delivered.set(true);
            }
            result
        };
        if let Some(client) = &self.threshold {
            return import(client, None).await.map_err(SendError::Call);
        }

        self.call_trusted_node(async |node, accepted| {
            if !secrets.is_empty() {
                let current = accepted.encryption();
                let weakest = self
                    .weakest_used
                    .get()
                    .map_or(current, |before| before.min(current));
                self.weakest_used.set(Some(weakest));
            }
            import(node, accepted.recipient()).await
        })
        .await
    }

    /// Merges a history without sending its keys. Returns the keys for which the history proves
    /// that two signers ran.
    pub async fn merge(&self, history: &str) -> Result<Vec<PublicKey>, Error> {
        let report = self
            .call(async |client| {
                cross_check::history::import(client, history.to_owned().into(), false).await
            })
            .await?
            .certain()?;

        if let Some(validator) = report
            .data
            .iter()
            .find(|validator| validator.status == "error")
        {
            bail!(
                "the history of {} was not merged: {}",
                validator.pubkey,
                validator.message
            );
        }

        Ok(report
            .data
            .iter()
            .filter(|validator| validator.two_signers)
            .filter_map(|validator| validator.pubkey.parse().ok())
            .collect())
    }

    /// Gives the holders the log's signing records of these keys, because they do not know what a key has
    /// signed while it was whole.
    pub(super) async fn pass_history_to_holders(
        &self,
        keys: &[PublicKey],
    ) -> Result<(), SendError> {
        self.call(async |client| cross_check::history::pass_to_holders(client, keys).await)
            .await
    }

    /// The keys that the cluster would reject in [`Self::send`], with the reasons.
    pub async fn rejected_keys(
        &self,
        batch: &[PublicKey],
        terms: ImportTerms<'_>,
    ) -> Result<Vec<KeyStatus>, SendError> {
        self.call(async |client| keys::objections(client, batch, terms).await)
            .await
    }

    /// Makes a call that carries no secret, by the route that secrets take: to a trusted node, or with
    /// threshold keys through the cluster's client.
    async fn call<T>(
        &self,
        call: impl AsyncFn(&CheckedClient) -> Result<T, CallError>,
    ) -> Result<T, SendError> {
        match &self.threshold {
            Some(client) => call(client).await.map_err(SendError::Call),
            None => {
                self.call_trusted_node(async |node, _| call(node).await)
                    .await
            }
        }
    }

    /// Runs `call` on the first node that is trusted and available. An endpoint that led to the
    /// wrong node is retried on new connections, since a load balancer may route those elsewhere.
    pub async fn call_trusted_node<T>(
        &self,
        call: impl AsyncFn(&CheckedClient, &Accepted) -> Result<T, CallError>,
    ) -> Result<T, SendError> {
        let mut call_error = CallError::NoEndpoint;
        let mut rejections = BTreeSet::new();
        let mut keyholder_down = None;
        let mut nodes_to_try: Vec<&ClusterClient> = self.nodes.iter().collect();

        for _ in 0..BALANCER_TRIES {
            for node in std::mem::take(&mut nodes_to_try) {
                let trust_check = keyholder::show(node)
                    .await
                    .map(|evidence| (self.trust.verify_evidence(&evidence), evidence));
                let call_result = match trust_check {
                    Ok((_, evidence))
                        if self.threshold.is_none() && evidence.report.holds_shares =>
                    {
                        return Err(SendError::refused(LACKS_MARK));
                    }
                    Ok((Ok(accepted), _)) => Some(call(&node.clone().into(), &accepted).await),
                    Ok((Err(rejection @ TrustError::Down(_)), evidence)) => {
                        keyholder_down = Some(describe_rejection(node, &evidence, &rejection));
                        None
                    }
                    Ok((Err(rejection), evidence)) => {
                        rejections.insert(describe_rejection(node, &evidence, &rejection));
                        if !self.trust.wants_enclave {
                            return Err(SendError::Refused {
                                reasons: rejections,
                                is_transient: false,
                            });
                        }
                        nodes_to_try.push(node);
                        None
                    }
                    Err(error) => Some(Err(error)),
                };

                match call_result {
                    Some(Err(error)) if node.should_try_next_endpoint(&error) => {
                        if matches!(
                            error,
                            CallError::Status {
                                status: StatusCode::MISDIRECTED_REQUEST,
                                ..
                            }
                        ) {
                            nodes_to_try.push(node);
                        }
                        call_error = call_error.or(error);
                    }
                    Some(result) => return result.map_err(SendError::Call),
                    None => {}
                }
                node.reconnect();
            }
        }

        Err(final_error(call_error, keyholder_down, rejections))
    }
}

/// Builds the error for when every endpoint failed, had no keyholder connected, or was not trusted.
fn final_error(
    call_error: CallError,
    keyholder_down: Option<String>,
    mut rejections: BTreeSet<String>,
) -> SendError {
    if rejections.is_empty() {
        return keyholder_down.map_or(SendError::Call(call_error), SendError::Down);
    }

    let is_transient = keyholder_down.is_some() || call_error.is_transient();
    rejections.extend(keyholder_down);
    if !matches!(call_error, CallError::NoEndpoint) {
        rejections.insert(one_line(&call_error));
    }
    SendError::Refused {
        reasons: rejections,
        is_transient,
    }
}

fn describe_rejection(
    node: &ClusterClient,
    evidence: &KeyholderEvidence,
    rejection: &TrustError,
) -> String {
    let url = node.endpoints().concat();
    format!("node {} at {url}: {rejection}", evidence.report.node)
}
