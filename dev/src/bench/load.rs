//! Sends concurrent requests to nodes over keep-alive connections, and times each.
//!
//! The load generator shares its cores with the nodes, so requests are built before a burst and
//! responses are decoded after it.

use crate::deployment::Deployment;
use crate::signing::{Chain, Duty, SIGN_DEADLINE, Signed, json_headers};
use bytes::Bytes;
use consigner_base::bail;
use consigner_base::error::{self, one_line};
use consigner_client::Answer;
use consigner_net::HttpsClient;
use consigner_net::tls::{ALPN_API, client_config};
use consigner_rules::{PublicKey, Signature};
use hdrhistogram::Histogram;
use http::Method;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Largest latency recorded: one minute, in microseconds, at three significant digits.
const LATENCY_MAX_US: u64 = 60_000_000;

const BATCH_PATH: &str = "/api/v1/eth2/sign";

/// The results of one duty's requests.
#[derive(Debug, Clone)]
pub struct Tally {
    /// Microseconds from the first byte sent to the last received.
    pub latency: Histogram<u64>,
    /// Signatures received.
    pub signed: u64,
    /// Failed requests.
    pub errors: u64,
    /// The first failure's reason.
    pub first_error: Option<String>,
    /// From the first request to the last answer, summed over bursts.
    pub elapsed: Duration,
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            latency: empty_histogram(),
            signed: 0,
            errors: 0,
            first_error: None,
            elapsed: Duration::ZERO,
        }
    }
}

/// An empty latency histogram. Its bounds are constants known to be valid.
fn empty_histogram() -> Histogram<u64> {
    #[expect(clippy::expect_used, reason = "constant bounds")]
    Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("constant bounds")
}

impl Tally {
    /// Adds another burst.
    pub fn add(&mut self, other: &Self) {
        let _same_bounds = self.latency.add(&other.latency);
        self.signed += other.signed;
        self.errors += other.errors;
        self.elapsed += other.elapsed;
        if self.first_error.is_none() {
            self.first_error.clone_from(&other.first_error);
        }
    }

    /// Counts one signature, or why there is none.
    pub fn count<T>(&mut self, elapsed: Duration, result: Result<T, String>) {
        let microseconds = u64::try_from(elapsed.as_micros())
            .unwrap_or(LATENCY_MAX_US)
            .clamp(1, LATENCY_MAX_US);
        self.latency.saturating_record(microseconds);

        match result {
            Ok(_) => self.signed += 1,
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert(error);
            }
        }
    }
}

/// The results of a burst of requests.
#[derive(Debug, Default)]
pub struct Burst {
    /// Counts and latencies.
    pub tally: Tally,
    /// Per request; `None` where there was no signature.
    pub signatures: Vec<Option<Signature>>,
}

/// Connections to all nodes of a cluster.
#[derive(Debug, Clone)]
pub struct Load {
    http: HttpsClient,
    endpoints: Arc<[String]>,
    per_node: usize,
}

impl Load {
    /// A load of `per_node` concurrent requests on each node.
    pub fn new(deployment: &Deployment, per_node: usize) -> error::Result<Self> {
        let tls = client_config(&deployment.signer_tls(), ALPN_API)?;
        // With redirects, the requests for all nodes may end up at the leader, so size the pool for
        // all of them.
        let http = HttpsClient::new(tls, per_node * deployment.nodes.len()).follow_redirects(true);
        Ok(Self {
            http,
            endpoints: deployment.endpoints().into(),
            per_node,
        })
    }

    /// One `Load` per node, each sending to that node only.
    pub fn each_node(&self) -> impl Iterator<Item = Self> {
        self.endpoints.iter().map(|endpoint| Self {
            endpoints: [endpoint.clone()].into(),
            ..self.clone()
        })
    }

    /// The same number of requests in flight, all at the node that leads now.
    pub async fn at_leader(&self) -> error::Result<Self> {
        for endpoint in &*self.endpoints {
            let url = format!("{endpoint}/leader");
            let probe = self
                .http
                .request(Method::GET, &url, &[], Bytes::new(), SIGN_DEADLINE);
            if probe.await.is_ok_and(|answer| answer.status.is_success()) {
                return Ok(self.all_at(endpoint));
            }
        }
        bail!("no node leads: run the benchmark on a less busy machine");
    }

    /// The same number of requests in flight, all at this URL.
    pub fn all_at(&self, endpoint: &str) -> Self {
        Self {
            http: self.http.clone(),
            endpoints: [endpoint.to_owned()].into(),
            per_node: self.in_flight(),
        }
    }

    /// Concurrent requests on all nodes together.
    pub fn in_flight(&self) -> usize {
        self.per_node * self.endpoints.len()
    }

    /// Sends a request for each duty, and verifies the first signature.
    pub async fn burst(&self, chain: &Chain, duties: &[Duty]) -> Burst {
        let (answers, mut burst) = self
            .send(duties.iter().map(|duty| (duty.path(), duty.body.clone())))
            .await;

        for Timed { took, answer, .. } in answers {
            burst.count(took, answer.and_then(|answer| parse_signature(&answer)));
        }
        burst.verify_first_signature(chain, duties);
        burst
    }

    /// Asks for one message from all keys, `size` keys to a request, and verifies the first
    /// signature. Each signature has the latency of its request.
    pub async fn batches(
        &self,
        chain: &Chain,
        keys: &[PublicKey],
        body: &Bytes,
        size: usize,
    ) -> Burst {
        let message = String::from_utf8_lossy(body);
        let request = |keys| {
            format!(
                r#"{{"identifiers":{},"signing_request":{message}}}"#,
                json!(keys)
            )
        };

        let requests = keys
            .chunks(size)
            .map(|keys| (String::from(BATCH_PATH), Bytes::from(request(keys))));
        let (answers, mut burst) = self.send(requests).await;

        for (Timed { took, answer, .. }, keys) in answers.into_iter().zip(keys.chunks(size)) {
            let results = answer.and_then(|answer| parse_batch_signatures(answer, keys));
            for result in results.unwrap_or_else(|error| vec![Err(error); keys.len()]) {
                burst.count(took, result);
            }
        }

        let duties: Vec<Duty> = keys
            .iter()
            .map(|key| Duty {
                public_key: *key,
                body: body.clone(),
            })
            .collect();
        burst.verify_first_signature(chain, &duties);
        burst
    }

    /// Posts each body to its path. Returns the answers in order, and a burst in which only the
    /// duration is set.
    async fn send(
        &self,
        requests: impl Iterator<Item = (String, Bytes)>,
    ) -> (Vec<Timed<Reply>>, Burst) {
        let requests: Vec<(String, Bytes)> = requests.collect();
        let count = requests.len();
        let load = self.clone();
        let post = move |worker: usize, job: usize| {
            let (path, body) = &requests[job];
            // Round-robin, so that even a small burst reaches every node.
            let url = [load.endpoints[worker % load.endpoints.len()].as_str(), path].concat();
            post(load.http.clone(), url, body.clone())
        };

        let (answers, elapsed) = run_concurrently(self.in_flight(), count, post).await;
        (
            answers,
            Burst {
                tally: Tally {
                    elapsed,
                    ..Tally::default()
                },
                signatures: Vec::new(),
            },
        )
    }
}

type Reply = Result<Answer, String>;

async fn post(http: HttpsClient, url: String, body: Bytes) -> Reply {
    let response = http
        .request(Method::POST, &url, &json_headers(), body, SIGN_DEADLINE)
        .await;
    Ok(Answer {
        response: response.map_err(|error| one_line(&error))?,
        url,
    })
}

fn parse_signature(answer: &Answer) -> Result<Signature, String> {
    match Signed::read(answer) {
        Ok(Signed::Signature(signature)) => Ok(signature),
        Ok(other) => Err(other.to_string()),
        Err(error) => Err(one_line(&error)),
    }
}

/// The result for one key of a batch.
#[derive(Deserialize)]
struct KeyResult {
    identifier: PublicKey,
    signature: Option<Signature>,
    #[serde(default)]
    error: KeyError,
}

#[derive(Default, Deserialize)]
struct KeyError {
    code: u16,
    message: String,
}

fn parse_batch_signatures(
    answer: Answer,
    keys: &[PublicKey],
) -> Result<Vec<Result<Signature, String>>, String> {
    let results: Vec<KeyResult> = answer
        .ok()
        .and_then(|answer| answer.json())
        .map_err(|error| one_line(&error))?;

    if !results.iter().map(|result| &result.identifier).eq(keys) {
        return Err("the batch results do not match the requested keys".to_owned());
    }

    let to_signature =
        |KeyResult {
             signature, error, ..
         }| signature.ok_or_else(|| format!("{} {}", error.code, error.message));
    Ok(results.into_iter().map(to_signature).collect())
}

impl Burst {
    fn count(&mut self, elapsed: Duration, result: Result<Signature, String>) {
        self.signatures.push(result.as_ref().ok().copied());
        self.tally.count(elapsed, result);
    }

    /// Verifies one signature per burst, since timing wrong signatures would be meaningless.
    fn verify_first_signature(&mut self, chain: &Chain, duties: &[Duty]) {
        let first = duties
            .iter()
            .zip(&self.signatures)
            .find_map(|(duty, signature)| Some((duty, (*signature)?)));
        if let Some((duty, signature)) = first
            && !chain.verify(duty, &signature).unwrap_or(false)
        {
            self.tally.errors += 1;
            self.tally
                .first_error
                .get_or_insert("a signature does not verify".to_owned());
        }
    }
}

/// The answer to one job, and how long it took.
#[derive(Debug)]
pub struct Timed<T> {
    job: usize,
    /// How long the job ran, excluding the wait for a free worker.
    pub took: Duration,
    pub answer: T,
}

/// Calls `run(worker, job)` for each job, with each worker taking the next job as soon as it is
/// free. Returns the answers in the order of the jobs, and the time until the last.
pub async fn run_concurrently<F>(
    workers: usize,
    jobs: usize,
    run: impl Fn(usize, usize) -> F + Send + Sync + 'static,
) -> (Vec<Timed<F::Output>>, Duration)
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let run = Arc::new(run);
    let next_job = Arc::new(AtomicUsize::new(0));
    let batch_started = Instant::now();

    let run_worker = |worker| {
        let run = run.clone();
        let next_job = next_job.clone();
        async move {
            let mut finished = Vec::new();
            loop {
                let job = next_job.fetch_add(1, Ordering::Relaxed);
                if job >= jobs {
                    return finished;
                }
                let started = Instant::now();
                let answer = run(worker, job).await;
                finished.push(Timed {
                    job,
                    took: started.elapsed(),
                    answer,
                });
            }
        }
    };

    let finished = (0..workers.min(jobs))
        .map(run_worker)
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
    let elapsed = batch_started.elapsed();

    let mut finished: Vec<_> = finished.into_iter().flatten().collect();
    finished.sort_by_key(|timed| timed.job);
    (finished, elapsed)
}
