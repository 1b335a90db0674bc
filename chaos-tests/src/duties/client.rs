//! A validator client as most are: HTTP/1.1, a pool of connections, everything at once, and no
//! second try.

use super::Error;
use crate::oracle::{Content, History, Message, Phase, Reply};
use crate::storm::{Chain, vote_for};
use consigner_base::error::one_line;
use consigner_net::HttpsClient;
use consigner_rules::{PublicKey, Signature, SigningType};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, Method};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time that Nimbus, the least patient client, gives a request.
const DUTY_TIMEOUT: Duration = Duration::from_secs(3);

/// A payload is due this long after the start of its slot.
const PAYLOAD_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) const PAYLOAD_BYTES: usize = 2_000_000;

/// The time that Grandine gives a request. It is the client that sends the largest storms.
const STORM_TIMEOUT: Duration = Duration::from_secs(30);

/// Only Teku and Lighthouse can do without a sidecar. They pace a storm, Teku to this many requests.
const PACED_STORM_WIDTH: usize = 32;

/// How a client reaches the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Route {
    /// A sidecar that knows the nodes
    Sidecar,
    /// A sidecar whose one endpoint is HAProxy
    Both,
    /// HAProxy with the file of `consigner init`
    Haproxy,
}

/// How long a signature took, or why there is none.
pub(super) type Outcome = Result<Duration, String>;

#[derive(Clone)]
pub(super) struct Client {
    pub route: Route,
    pub url: String,
    pub http: HttpsClient,
    pub chain: Chain,
    /// The validators that have duties in each slot. No other client has them.
    pub committee: Vec<PublicKey>,
    /// The payload that it has in each slot, if any. It is made once, because that takes long.
    pub payload: Option<Message>,
    /// Where its requests and their answers are recorded, if they are.
    pub history: Option<Arc<History>>,
}

/// The messages of one duty, which are signed one after the other.
pub(super) type Duty = Vec<Message>;

impl Client {
    /// A proposal, the committee's votes, a sync committee message, an aggregate and the payload.
    pub fn slot(&self) -> Result<Vec<Duty>, Error> {
        let vote = vote_for(self.chain.epoch());
        let votes = self.committee.iter().map(|key| (*key, vote));
        let others = [
            SigningType::SyncCommitteeMessage,
            SigningType::AggregateAndProofV2,
        ]
        .map(|kind| (self.committee[0], Content::Unslashable { kind }));

        let mut duties = vec![self.proposal(self.committee[0])?];
        for (key, content) in votes.chain(others) {
            duties.push(vec![self.chain.message(key, content, 0)?]);
        }
        duties.extend(self.payload.clone().map(|payload| vec![payload]));
        Ok(duties)
    }

    /// A RANDAO reveal and a block.
    pub fn proposal(&self, key: PublicKey) -> Result<Duty, Error> {
        let reveal = Content::Unslashable {
            kind: SigningType::RandaoReveal,
        };
        let block = self.chain.block_of(self.chain.epoch());
        Ok(vec![
            self.chain.message(key, reveal, 0)?,
            self.chain.message(key, block, 0)?,
        ])
    }

    pub async fn perform_all(&self, duties: &[Duty]) -> Vec<Outcome> {
        join_all(duties.iter().map(|duty| self.perform(duty))).await
    }

    /// The messages of a duty share one timeout.
    pub async fn perform(&self, duty: &Duty) -> Outcome {
        let timeout = match duty[0].content {
            Content::Unslashable {
                kind: SigningType::ExecutionPayloadEnvelope,
            } => PAYLOAD_TIMEOUT,
            Content::Block { .. } | Content::Attestation { .. } | Content::Unslashable { .. } => {
                DUTY_TIMEOUT
            }
        };
        let began = Instant::now();
        for message in duty {
            self.sign(message, timeout.saturating_sub(began.elapsed()))
                .await?;
        }
        Ok(began.elapsed())
    }

    /// Asks for a selection proof of each key in turn. Each has a timeout of its own.
    pub async fn prove_in_series(&self, keys: &[PublicKey]) -> Result<Outcome, Error> {
        let proof = Content::Unslashable {
            kind: SigningType::AggregationSlot,
        };
        let messages = keys.iter().map(|key| self.chain.message(*key, proof, 0));
        let messages = messages.collect::<Result<Vec<_>, _>>()?;

        let began = Instant::now();
        for message in &messages {
            if let Err(reason) = self.sign(message, DUTY_TIMEOUT).await {
                return Ok(Err(reason));
            }
        }
        Ok(Ok(began.elapsed()))
    }

    /// Sends a storm from a thread of its own, so that it does not delay the duties in this program.
    /// No other client may share this one's pool.
    pub async fn storm(self, messages: Vec<Message>) -> Result<Vec<Outcome>, Error> {
        let width = match self.route {
            Route::Sidecar | Route::Both => messages.len(),
            Route::Haproxy => PACED_STORM_WIDTH,
        };
        let sending = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let requests = stream::iter(&messages).map(|message| self.sign(message, STORM_TIMEOUT));
            Ok(runtime.block_on(requests.buffer_unordered(width).collect()))
        });
        sending.await.map_err(std::io::Error::from)?
    }

    async fn sign(&self, message: &Message, timeout: Duration) -> Outcome {
        let url = format!("{}/api/v1/eth2/sign/{}", self.url, message.validator);
        let headers = [
            (CONTENT_TYPE, HeaderValue::from_static("application/json")),
            (ACCEPT, HeaderValue::from_static("text/plain")),
        ];

        let record = self.history.as_ref().and_then(|history| {
            let exchange = history.sending(0, Phase::Storm, &Arc::new(message.clone()), false)?;
            Some((history, exchange))
        });

        let began = Instant::now();
        let request =
            self.http
                .request(Method::POST, &url, &headers, message.body.clone(), timeout);
        let answer = request
            .await
            .map_err(|error| one_line(&error).replace(&url, &self.url));
        if let Some((history, exchange)) = record {
            let reply = answer.as_ref().map(Reply::from);
            history.replied(
                exchange,
                reply.unwrap_or_else(|why| Reply::Lost(why.clone())),
            );
        }

        let answer = answer?;
        let text = String::from_utf8_lossy(&answer.body);
        if answer.status != 200 || text.parse::<Signature>().is_err() {
            return Err(format!("{}: {text}", answer.status));
        }
        Ok(began.elapsed())
    }
}
