//! Bursts against a scripted batch route, with a paused clock.

use super::*;
use crate::surface::RetryPolicy;
use http::header::ACCEPT;
use serde_json::Value;
use tokio::time::Instant;

const SIGNATURE: Signature = Signature([7; Signature::LENGTH]);

/// How long a request that goes alone stays under way.
const ANSWER_TIME: Duration = Duration::from_millis(100);

fn key(number: usize) -> PublicKey {
    let mut key = [0; PublicKey::LENGTH];
    key[..8].copy_from_slice(&number.to_le_bytes());
    PublicKey(key)
}

fn vote(identifier: impl std::fmt::Display) -> Request {
    Request {
        allowed: AllowedRequest {
            method: Method::POST,
            path: format!("{BATCH_PATH}/{identifier}"),
            retry: RetryPolicy::UntilDeadline,
            manages_keys: false,
        },
        headers: Vec::new(),
        body: r#"{"type": "ATTESTATION"}"#.into(),
        sample: None,
    }
}

fn response(status: u16, body: &Value) -> Outcome {
    Ok(Response {
        status: StatusCode::from_u16(status).unwrap(),
        headers: HeaderMap::new(),
        body: body.to_string().into(),
    })
}

/// Answers a batch with this status for each key.
fn per_key(keys: &[PublicKey], code: impl Fn(usize) -> u16) -> Outcome {
    let result = |(position, key)| match code(position) {
        200 => json!({"identifier": key, "signature": SIGNATURE}),
        code => json!({"identifier": key, "error": {"code": code, "message": "no"}}),
    };
    response(200, &keys.iter().enumerate().map(result).collect())
}

#[derive(Default)]
struct Sidecar {
    bursts: Arc<Bursts>,
    batches: Arc<Mutex<Vec<Vec<PublicKey>>>>,
}

type Node = fn(&[PublicKey]) -> Outcome;

impl Sidecar {
    /// `None` if the request went alone.
    async fn ask(&self, request: Request, node: Node) -> Option<Outcome> {
        let (mut seat, batch) = self.bursts.join(&request)?;
        if let Some(batch) = batch {
            let batches = self.batches.clone();
            tokio::spawn(batch.send(async move |request: Request| {
                let body: Value = serde_json::from_slice(&request.body).unwrap();
                assert_eq!(request.allowed.path, BATCH_PATH);
                assert_eq!(body["signing_request"]["type"], "ATTESTATION");
                let keys: Vec<_> = serde_json::from_value(body["identifiers"].clone()).unwrap();
                batches.lock().push(keys.clone());
                sleep(ANSWER_TIME).await;
                node(&keys)
            }));
        }

        let outcome = seat.outcome().await;
        if outcome.is_none() {
            sleep(ANSWER_TIME).await;
        }
        outcome
    }

    /// Sends these requests behind as many as go alone, and returns their outcomes.
    async fn burst(&self, requests: Vec<Request>, node: Node) -> Vec<Option<Outcome>> {
        let first = (0..ALONE_MAX).map(|number| Request {
            headers: requests[0].headers.clone(),
            ..vote(key(usize::MAX - number))
        });
        let all: Vec<Request> = first
            .collect::<Vec<_>>()
            .into_iter()
            .chain(requests)
            .collect();
        let mut outcomes = join_all(all.into_iter().map(|request| self.ask(request, node))).await;
        assert!(outcomes.drain(..ALONE_MAX).all(|outcome| outcome.is_none()));
        assert!(self.bursts.0.lock().is_empty());
        outcomes
    }

    fn batch_sizes(&self) -> Vec<usize> {
        self.batches.lock().iter().map(Vec::len).collect()
    }
}

fn votes(count: usize) -> Vec<Request> {
    (0..count).map(key).map(vote).collect()
}

fn signs(keys: &[PublicKey]) -> Outcome {
    per_key(keys, |_| 200)
}

fn status(outcome: &Option<Outcome>) -> Option<u16> {
    Some(outcome.clone()?.unwrap().status.as_u16())
}

#[tokio::test(start_paused = true)]
async fn a_few_requests_wait_for_nobody_and_a_burst_travels_in_full_batches() {
    let sidecar = Sidecar::default();
    let began = Instant::now();
    let few = votes(ALONE_MAX).into_iter();
    join_all(few.map(|request| sidecar.ask(request, signs))).await;
    assert_eq!(began.elapsed(), ANSWER_TIME);
    assert!(sidecar.batch_sizes().is_empty());

    let outcomes = sidecar.burst(votes(KEYS_MAX + 50), signs).await;
    assert!(outcomes.iter().all(|outcome| status(outcome) == Some(200)));
    assert_eq!(sidecar.batch_sizes(), [KEYS_MAX, 50]);
}

#[tokio::test(start_paused = true)]
async fn a_signature_has_the_format_that_its_client_accepts() {
    for (accept, body) in [
        ("text/plain", SIGNATURE.to_string()),
        ("*/*", json!({"signature": SIGNATURE}).to_string()),
    ] {
        let mut requests = votes(2);
        for request in &mut requests {
            request.headers = vec![(ACCEPT, HeaderValue::from_static(accept))];
        }
        let outcomes = Sidecar::default().burst(requests, signs).await;
        assert_eq!(outcomes[1].clone().unwrap().unwrap().body, body);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_key_another_message_and_an_odd_path_go_alone() {
    let mut requests = votes(2);
    requests.push(vote(key(1).to_string().to_uppercase().replace('X', "x")));
    requests.push(vote(format!("{}?x=1", key(2))));
    requests.push(Request {
        body: r#"{"type": "ATTESTATION", "slot": 2}"#.into(),
        ..vote(key(3))
    });

    let sidecar = Sidecar::default();
    let outcomes = sidecar.burst(requests, signs).await;
    let statuses: Vec<_> = outcomes.iter().map(status).collect();
    assert_eq!(statuses, [Some(200), Some(200), None, None, None]);
    assert_eq!(*sidecar.batches.lock(), [[key(0), key(1)]]);
}

#[tokio::test(start_paused = true)]
async fn a_keys_verdict_is_final_and_its_other_errors_send_it_alone() {
    const CODES: [u16; 7] = [200, 412, 403, 404, 503, 429, 500];
    let node: Node = |keys| per_key(keys, |position| CODES[position]);
    let outcomes = Sidecar::default().burst(votes(CODES.len()), node).await;

    let statuses: Vec<_> = outcomes.iter().map(status).collect();
    assert_eq!(
        statuses,
        [Some(200), Some(412), Some(403), Some(404), None, None, None]
    );
    let refusal = outcomes[1].clone().unwrap().unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&refusal.body).unwrap(),
        json!({"code": 412, "message": "no", "error": "no"})
    );
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_refused_or_misanswered_goes_singly_and_one_that_is_too_late_fails() {
    let nodes: [(Node, Option<u16>); 5] = [
        (|_| response(400, &json!({})), None),
        (|_| response(425, &json!({})), None),
        (|_| response(200, &json!("signed")), None),
        (|keys| signs(&[keys[1], keys[0]]), None),
        (|_| response(503, &json!({})), Some(503)),
    ];
    for (node, expected) in nodes {
        let outcomes = Sidecar::default().burst(votes(2), node).await;
        assert_eq!(
            outcomes.iter().map(status).collect::<Vec<_>>(),
            [expected; 2]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_outlasts_the_request_that_began_it() {
    let sidecar = Sidecar::default();
    let requests = votes(ALONE_MAX + 3).into_iter().enumerate();
    let outcomes = join_all(requests.map(async |(position, request)| {
        let patience = if position == ALONE_MAX {
            ANSWER_TIME / 2
        } else {
            ANSWER_TIME * 2
        };
        let outcome = tokio::time::timeout(patience, sidecar.ask(request, signs)).await;
        status(&outcome.ok()?)
    }));
    assert_eq!(outcomes.await[ALONE_MAX..], [None, Some(200), Some(200)]);
}
