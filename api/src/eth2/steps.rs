//! The steps of signing, shared by single and batch requests: read and parse, wait for a slot, and
//! ask the signer.

use super::attempt::SignAttempt;
use super::trace;
use crate::admission::{BodyLimits, Client, memory, read_body};
use crate::app::App;
use crate::error::ApiError;
use crate::limits::concurrency::{Slot, priority_label};
use crate::metrics;
use crate::offload::run_blocking;
use axum::body::HttpBody as _;
use axum::extract::Request;
use consigner_base::time::now_ms;
use consigner_base::trace::annotate;
use consigner_raft::{Admit, Routing};
use consigner_rules::message::Priority;
use consigner_rules::timeline::outlook::floor_end;
use consigner_rules::{
    Network, ParseError, ParsedRequest, PublicKey, Signature, SigningType, Violation,
};
use consigner_signer::NotSigned;
use consigner_status::{FloorStatus, GroupStatus};
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Sign bodies have 0.4 to 1.2 kB, but gossip allows a Gloas execution payload 10 MiB, which is
/// twice that in hexadecimal.
const BODY: BodyLimits = BodyLimits {
    bytes_max: 24 << 20,
    time_max: Duration::from_secs(8),
};

/// Bodies above this size are parsed off the async threads: parsing and hashing 1 MiB takes
/// milliseconds.
const LARGE_BODY_BYTES: usize = 64 << 10;

const SIDELINED: &str = "this node is cut off from the others, or waits for its disk";

/// The signature or the error for one key.
pub(super) type SignResult = Result<Signature, ApiError>;

/// Runs all steps for a request with one key. `key` is `None` if the key is in the body instead of
/// the path.
pub(super) async fn sign_one(
    client: &Client,
    key: Option<PublicKey>,
    request: Request,
    parse: impl FnOnce(&[u8], &Network) -> Result<ParsedRequest, ParseError> + Send + 'static,
    routing: Routing,
) -> SignResult {
    let mut attempt = SignAttempt::begin(client, key);
    // Only a payload is this large. Without a type, its loss would be taken for that of a vote.
    if request.body().size_hint().lower() > LARGE_BODY_BYTES as u64 {
        attempt.presume_type(Some(SigningType::ExecutionPayloadEnvelope));
    }
    let signature = async {
        let parsed = read_and_parse(client, request, parse).await;
        if !parsed.as_ref().is_err_and(ApiError::is_unfinished_upload) {
            attempt.presume_type(None);
        }
        let request = parsed?;
        attempt.record_request(&request);
        let mut signed = sign(&[request], client, routing, slice::from_mut(&mut attempt)).await;
        signed.pop().unwrap_or(Err(ApiError::Internal))
    }
    .await;

    attempt.record_answer(signature.as_ref().err());
    signature.inspect(|_| annotate(trace::annotate_signed))
}

/// Reads and parses the body while holding one of the reader slots.
pub(super) async fn read_and_parse<T: Send + 'static>(
    client: &Client,
    request: Request,
    parse: impl FnOnce(&[u8], &Network) -> Result<T, ParseError> + Send + 'static,
) -> Result<T, ApiError> {
    let shared = &client.shared;
    let _slot = shared
        .sign_requests
        .take_reader_slot(&client.name)
        .ok_or_else(|| shed_request("sign_readers"))?;
    let declared = request.body().size_hint().lower();
    memory::check_message_length(declared.min(BODY.bytes_max as u64))?;
    let body = read_body(request, BODY, Some((&shared.body_bytes, &client.name))).await?;

    let network = &shared.app.network;
    if body.len() <= LARGE_BODY_BYTES {
        return Ok(parse(&body, network).inspect_err(metrics::count_parse_error)?);
    }

    // The request's deadline bounds this wait.
    let permit = shared
        .large_parses
        .clone()
        .acquire_owned()
        .await
        .map_err(|_| ApiError::Internal)?;
    let network = Arc::clone(network);
    let parsed = run_blocking(move || {
        let _permit = permit;
        memory::reserve_for_message(&body).map(|_reservation| parse(&body, &network))
    });

    Ok(parsed.await??.inspect_err(metrics::count_parse_error)?)
}

/// Signs requests of one type, and returns their results in order. Each request holds a concurrency
/// slot of that type's priority. `attempts[i]` belongs to `requests[i]`; further attempts are left
/// alone.
///
/// The caller must send the signatures without awaiting anything else, because the signer's last
/// check holds only for this moment.
pub(super) async fn sign(
    requests: &[ParsedRequest],
    client: &Client,
    routing: Routing,
    attempts: &mut [SignAttempt<'_>],
) -> Vec<SignResult> {
    let Some(priority) = requests.first().map(|first| first.signing_type.priority()) else {
        return Vec::new();
    };

    let app = &client.shared.app;
    let preferred = app.preferred_client.as_ref().filter(|_| !client.has_waited);
    if let Some(wait_ms) =
        preferred.and_then(|preferred| preferred.wait_ms(&app.cluster, &client.name, requests))
    {
        if client.can_wait {
            return requests
                .iter()
                .map(|_| Err(ApiError::TooEarly { wait_ms }))
                .collect();
        }
        hold(client, Duration::from_millis(wait_ms), attempts).await;
    }

    let admit: Admit<'_> = &|state, request| client.may_sign(state, request);

    let (granted_priority, slots) = take_slots(requests, client, priority);
    let spare_slot = match (granted_priority, &slots) {
        (Priority::Blocks, None) => client
            .shared
            .sign_requests
            .take_spare_block_slot(&client.name),
        _ => None,
    };
    // Serve as many requests as there are slots, or one on a spare slot, and shed the rest.
    let served_count = match &slots {
        Some(slots) => slots.count(),
        None => usize::from(spare_slot.is_some()),
    };
    let (served, shed_requests) = requests.split_at(served_count);

    let now = Instant::now();
    attempts
        .iter_mut()
        .take(served.len())
        .for_each(|attempt| attempt.start_verdict_timer(now));

    let on_permit = |position: usize, log_index| attempts[position].record_permit(log_index);
    let signing = app
        .signer
        .sign(served, &client.name, routing, admit, on_permit);
    // A sidecar asks another node. Any other client would lose its duty, so that waits for a recovery.
    let results = tokio::select! {
        biased;
        results = signing => results,
        () = app.cluster.until_sidelined(), if client.can_wait => {
            let sidelined = |_| Err(ApiError::Unavailable(SIDELINED.to_owned()));
            return requests.iter().map(sidelined).collect();
        }
    };

    let to_api_error = |error, request: &ParsedRequest| match error {
        NotSigned::Cluster(error) => with_advice(error.into(), &request.public_key, app),
        NotSigned::Keyring(error) => error.into(),
        NotSigned::Holders(error) => error.into(),
    };
    let shed = shed_requests
        .iter()
        .map(|_| Err(shed_request(priority_label(granted_priority))));
    results
        .into_iter()
        .zip(served)
        .map(|(result, request)| result.map_err(|error| to_api_error(error, request)))
        .chain(shed)
        .collect()
}

/// Waits out the preferred client's turn. If too many requests wait, these go on at once.
async fn hold(client: &Client, wait: Duration, attempts: &mut [SignAttempt<'_>]) {
    let limit = &client.shared.sign_requests;
    let Some(_slots) = limit.take_waiting_slots(&client.name, attempts.len()) else {
        return;
    };

    for attempt in attempts {
        attempt.exclude_wait(wait);
    }
    tokio::time::sleep(wait).await;
}

/// Adds to a refusal by a floor or a hold when that ends. The text of a blocked key has its way out.
fn with_advice(mut error: ApiError, key: &PublicKey, app: &App) -> ApiError {
    let clock = app.signer.clock().and_then(Network::clock);
    let (
        ApiError::Refused {
            violation, advice, ..
        },
        Some(clock),
    ) = (&mut error, clock)
    else {
        return error;
    };

    let now_ms = now_ms();
    let floor_cure = |floor| {
        let end = floor_end(floor, None, clock, now_ms);
        end.map(|end| FloorStatus::of(floor, end, 1, clock, now_ms).cure)
    };
    if let Violation::BelowFloor(floor) = *violation {
        *advice = floor_cure(floor);
    } else if let Violation::Held(hold) = *violation
        && !hold.is_blocked()
    {
        let floor = app
            .cluster
            .read(|state| state.floor_of(state.validator(key)?));
        // A clock was ahead, and the floor's correction brings the hold back too.
        *advice = if hold.group.since > clock.epoch_at(now_ms) {
            floor.and_then(floor_cure)
        } else {
            Some(app.cluster.read(|state| {
                let barred_through = state.barred_through(key, clock, now_ms);
                GroupStatus::waiting(
                    state.early_votes(),
                    hold.group,
                    1,
                    barred_through,
                    clock,
                    now_ms,
                )
                .cure
            }))
        };
    }
    error
}

/// Takes slots for all requests or for none, so that a busy node leaves the whole batch to another
/// node. A batch that is larger than its priority's share of the slots gets the whole share. Also
/// returns the priority that was applied.
fn take_slots<'c>(
    requests: &[ParsedRequest],
    client: &'c Client,
    priority: Priority,
) -> (Priority, Option<Slot<'c>>) {
    let limit = &client.shared.sign_requests;
    if let Some(slots) = limit.take_slots(Priority::Others, requests.len()) {
        return (Priority::Others, Some(slots));
    }

    // Only a caller that is permitted to sign may use the slots reserved for higher priorities.
    let cluster = &client.shared.app.cluster;
    let is_permitted = cluster.read(|state| {
        requests
            .iter()
            .any(|request| client.may_sign(state, request).is_ok())
    });
    let granted_priority = if is_permitted {
        priority
    } else {
        Priority::Others
    };

    let slot_count = requests.len().min(limit.slots_for(granted_priority));
    (
        granted_priority,
        limit.take_slots(granted_priority, slot_count),
    )
}

/// Sheds a request with an immediate 503 instead of queueing it, so that the client tries another
/// node.
fn shed_request(limit: &'static str) -> ApiError {
    metrics::count_shed(limit);
    ApiError::Unavailable(
        "too many sign requests of this kind are in flight on this node".to_owned(),
    )
}
