//! Serves HTTP on one established connection, until it ends, times out, or is no longer accepted.

use std::error::Error;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use consigner_base::error::one_line;
use consigner_base::task::poll_only_when_woken;
use consigner_base::time::now_secs;
use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::time::{Instant, interval, sleep};
use tokio_util::io::{InspectReader, InspectWriter};

use super::addresses::HealthOnly;
use super::established::ConnectionSlot;
use super::handshake::{Established, Stream};
use super::limits::ListenerLimits;
use super::recheck::wait_until_revoked;
use super::refusal::{RefusalKind, Refused};
use super::service::Handler;
use super::shared::Shared;
use super::timeouts::{Activity, InFlight, TimeoutAction, Timeouts};
use crate::peer::Peer;

/// After a graceful close has begun, a connection without requests gets this long to flush what
/// hyper still buffers.
const CLOSE_GRACE: Duration = Duration::from_millis(500);

/// Serves the connection until it ends. Fails if there is no free slot for it.
pub(super) async fn serve(
    shared: &Arc<Shared>,
    established: Established,
    service: Handler,
) -> Result<(), Refused> {
    let Established {
        io,
        peer,
        proof,
        is_http2,
    } = established;

    let slot = shared.established.acquire_slot(&peer);
    let slot = slot.ok_or_else(|| Refused::new(RefusalKind::Full, "too many open connections"))?;
    if is_http2 {
        slot.activity.set_http2();
    }

    let peer = Arc::new(ArcSwap::from_pointee(peer));
    let forced_close = poll_only_when_woken(async {
        tokio::select! {
            () = shared.cut.cancelled() => "closed forcibly at shutdown".to_owned(),
            reason = wait_until_revoked(shared, &peer, proof) => reason,
        }
    });

    let end_reason = tokio::select! {
        end_reason = serve_http(shared, io, &peer, &slot, service) => end_reason,
        Some(reason) = forced_close => Some(reason),
    };

    if let Some(end_reason) = end_reason {
        let peer = peer.load();
        tracing::debug!(door = %shared.name, peer = %peer.addr, name = peer.name(), why = end_reason, "connection ended");
    }

    Ok(())
}

/// Returns why the connection ended, unless it ended normally.
async fn serve_http(
    shared: &Arc<Shared>,
    io: impl Stream,
    peer: &Arc<ArcSwap<Peer>>,
    slot: &ConnectionSlot,
    service: Handler,
) -> Option<String> {
    let activity = &slot.activity;
    let addr = peer.load().addr;
    let is_balancer = shared.is_balancer(addr);

    let handler = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if is_balancer && !shared.addresses.allows(addr.ip()) {
            request.extensions_mut().insert(HealthOnly);
        }
        if request.version() == Version::HTTP_2 {
            activity.set_http2();
        }

        request.extensions_mut().insert(Peer::clone(&peer.load()));
        let in_flight = InFlight::begin(activity.clone());
        let response = service.call(request);
        async move {
            let response = response.await;
            let response_guard = in_flight.begin_response();
            Ok::<_, !>(
                response.map(|body| body.inspect_frame(move |_| response_guard.record_progress())),
            )
        }
    });

    let protocol = http_builder(&shared.limits);
    let mut connection =
        pin!(protocol.serve_connection(TokioIo::new(with_byte_counters(io, activity)), handler));
    let mut timeouts = Timeouts::new(Instant::now());

    // Each request wakes this task four times.
    tokio::select! {
        result = connection.as_mut() => return result.err().map(|error| one_line(error.as_ref())),
        Some(action) = poll_only_when_woken(wait_until_closable(shared, peer, slot, &mut timeouts)) => {
            if let TimeoutAction::Cut(reason) = action {
                shared.counters.cut.increment();
                return Some(reason.to_owned());
            }
        }
    }

    connection.as_mut().graceful_shutdown();
    tokio::select! {
        why = finish_closing(connection, activity, timeouts, &shared.limits) => why,
        // The connection was evicted from its slot, so a request that starts now must not keep it
        // open.
        () = async { slot.evicted().await; sleep(CLOSE_GRACE).await } => Some("evicted to make room for other connections".to_owned()),
    }
}

/// Waits until the connection must end, and returns whether to close it gracefully or to cut it.
async fn wait_until_closable(
    shared: &Shared,
    peer: &ArcSwap<Peer>,
    slot: &ConnectionSlot,
    timeouts: &mut Timeouts,
) -> TimeoutAction {
    let mut tick = interval(Timeouts::check_interval(&shared.limits));
    loop {
        tokio::select! {
            () = shared.draining.cancelled() => return TimeoutAction::Close,
            () = slot.evicted() => return TimeoutAction::Close,
            _ = tick.tick() => match timeouts.check(Instant::now(), &slot.activity, &shared.limits) {
                TimeoutAction::Keep if is_expired(&peer.load()) => return TimeoutAction::Close,
                TimeoutAction::Keep => {}
                action @ (TimeoutAction::Close | TimeoutAction::Cut(_)) => return action,
            },
        }
    }
}

/// Lets requests in flight finish, then waits for [`CLOSE_GRACE`]. Returns why the connection
/// ended, unless it ended normally.
async fn finish_closing(
    mut connection: Pin<&mut impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>>>,
    activity: &Activity,
    mut timeouts: Timeouts,
    limits: &ListenerLimits,
) -> Option<String> {
    let mut tick = interval(CLOSE_GRACE / 10);
    let mut idle_since = None;
    loop {
        tokio::select! {
            result = connection.as_mut() => return result.err().map(|error| one_line(error.as_ref())),
            _ = tick.tick() => {}
        }

        let now = Instant::now();
        if activity.in_flight() > 0 {
            idle_since = None;
            if let TimeoutAction::Cut(reason) = timeouts.check(now, activity, limits) {
                return Some(reason.to_owned());
            }
        } else if now.duration_since(*idle_since.get_or_insert(now)) >= CLOSE_GRACE {
            return None;
        }
    }
}

fn with_byte_counters(io: impl Stream, activity: &Arc<Activity>) -> impl Stream {
    let reads = activity.clone();
    let writes = activity.clone();
    let io = InspectReader::new(io, move |bytes: &[u8]| reads.record_read(bytes.len()));
    InspectWriter::new(io, move |bytes: &[u8]| writes.record_written(bytes.len()))
}

fn http_builder(limits: &ListenerLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        // Disabled because hyper's timeout would also close idle connections; see the `timeouts`
        // module.
        .header_read_timeout(None)
        .max_buf_size(limits.http1_buffer_bytes)
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(limits.http2_ping_interval)
        .keep_alive_timeout(limits.http2_ping_interval)
        .max_concurrent_streams(limits.http2_streams_max)
        // A client whose requests all time out together resets all its streams at once, which must
        // not be treated as an attack.
        .max_pending_accept_reset_streams(limits.http2_streams_max as usize)
        .max_header_list_size(limits.http2_header_bytes)
        .initial_stream_window_size(limits.http2_stream_window)
        .initial_connection_window_size(limits.http2_connection_window);
    builder
}

fn is_expired(peer: &Peer) -> bool {
    peer.certificate
        .as_ref()
        .is_some_and(|certificate| certificate.not_after_unix < now_secs().cast_signed())
}
