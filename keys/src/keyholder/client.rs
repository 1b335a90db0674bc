//! The node's end of the keyholder connection: numbers requests, sends them in order, and routes
//! the replies to their callers.

use super::{
    Answer, DataKeySecret, Identity, Recipient, Refusal, Reply, Request, SignRequest, Status, frame,
};
use crate::sign_queue::QUEUE_DEFAULT;
use consigner_base::time::Ticker;
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signature};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot, watch};

/// How often the keyholder is asked for its status.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);

/// After this many polling intervals without a status, clients are sent to other nodes. Counting
/// intervals instead of time keeps a pause of the node itself from being blamed on the keyholder.
const SLOW_INTERVALS: u32 = 3;

/// After this many polling intervals without a status, requests fail instead of waiting. The
/// connection stays up, because closing it would make the keyholder erase its unsealed keys.
const SILENT_INTERVALS: u32 = 20;

/// Why a request to the keyholder failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyholderError {
    /// The keyholder is not connected, or the connection ended before the reply.
    #[error("the keyholder is not connected")]
    Gone,
    /// The keyholder is connected, but hangs or cannot write its watermarks.
    #[error(
        "the keyholder does not answer: check that the disk holding its watermarks works and has \
         free space. If the process hangs, kill it, but only if the master key is available to \
         unseal the keys again"
    )]
    Silent,
    /// The keyholder refused the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The answer belongs to a different kind of request.
    #[error(
        "the keyholder's response does not match the request; run the same version of the node \
         and the keyholder"
    )]
    Unexpected,
}

/// Called with each refusal that has a [label](Refusal::label), and how many times it happened.
pub type OnRefusal = Box<dyn Fn(&Refusal, u64) + Send + Sync>;

/// A node's keyholder, connected or not.
pub struct Keyholder {
    /// The connection, or the reason why there is none.
    connection: Mutex<Result<Connection, String>>,
    /// The number of polling intervals for which the keyholder's status reply has been overdue.
    missed_intervals: watch::Sender<u32>,
    on_refusal: OnceLock<OnRefusal>,
}

struct Connection {
    identity: Identity,
    status: Option<Status>,
    /// Unbounded: [`Keyholder::sign`] limits signing requests, and the number of keys in the state
    /// limits all others.
    requests: mpsc::UnboundedSender<(u64, Request)>,
    unanswered: HashMap<u64, oneshot::Sender<Reply>>,
    last_id: u64,
}

impl Keyholder {
    /// Creates a client that is not connected yet.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            connection: Mutex::new(Err("still connecting".to_owned())),
            missed_intervals: watch::Sender::new(0),
            on_refusal: OnceLock::new(),
        })
    }

    /// Sets the callback for refusals. Only the first call has an effect.
    pub fn set_refusal_callback(&self, on_refusal: OnRefusal) {
        self.on_refusal.get_or_init(|| on_refusal);
    }

    /// Starts accepting requests for the keyholder at the other end of `stream`. The returned
    /// future drives the connection, and resolves to the reason why it ended.
    pub fn connect(
        &self,
        stream: impl AsyncRead + AsyncWrite,
        identity: Identity,
    ) -> impl Future<Output = String> {
        let (requests, mut outbox) = mpsc::unbounded_channel();
        *self.connection.lock() = Ok(Connection {
            identity,
            status: None,
            requests,
            unanswered: HashMap::new(),
            last_id: 0,
        });

        let (reader, mut writer) = tokio::io::split(stream);
        let write_requests = async move {
            let mut items = Vec::new();
            while outbox.recv_many(&mut items, frame::ITEMS_MAX).await > 0 {
                frame::write(&mut writer, &items).await.ok()?;
                items.clear();
            }
            Some(())
        };

        async move {
            let reason = tokio::select! {
                frame_error = self.dispatch_replies(reader) => frame_error,
                _ = write_requests => None,
                never = self.poll_status_loop() => match never {},
            };

            let reason = reason.unwrap_or_else(|| "the connection has ended".to_owned());
            self.disconnect(reason.clone());
            reason
        }
    }

    /// Drops the connection, which fails all pending requests. [`Self::unavailable_reason`] then reports
    /// `reason`.
    pub fn disconnect(&self, reason: String) {
        *self.connection.lock() = Err(reason);
        self.missed_intervals.send_replace(0);
    }

    /// Why the keyholder cannot be used, if it cannot.
    #[must_use]
    pub fn unavailable_reason(&self) -> Option<String> {
        self.unavailable_reason_after(SILENT_INTERVALS)
    }

    /// Why clients should use another node, if they should. An unresponsive keyholder is reported
    /// here sooner than by [`Self::unavailable_reason`].
    #[must_use]
    pub fn not_ready_reason(&self) -> Option<String> {
        self.unavailable_reason_after(SLOW_INTERVALS)
    }

    fn unavailable_reason_after(&self, intervals: u32) -> Option<String> {
        if *self.missed_intervals.borrow() >= intervals {
            return Some(KeyholderError::Silent.to_string());
        }

        self.connection
            .lock()
            .as_ref()
            .err()
            .map(|reason| format!("no keyholder: {reason}"))
    }

    /// Returns once [`Self::not_ready_reason`] has a reason.
    pub(crate) async fn until_not_ready(&self) {
        // A disconnection also signals this channel. The channel cannot close, because `self` holds
        // the sender.
        let mut missed_intervals = self.missed_intervals.subscribe();
        while self.not_ready_reason().is_none() && missed_intervals.changed().await.is_ok() {}
    }

    /// Waits until the keyholder is silent (`true`) or responsive (`false`).
    pub(crate) async fn until_silent_is(&self, is_silent: bool) {
        // `self` holds the sender, so the channel cannot close.
        drop(
            self.missed_intervals
                .subscribe()
                .wait_for(|intervals| (*intervals >= SILENT_INTERVALS) == is_silent)
                .await,
        );
    }

    /// The identity that the keyholder presented when it connected.
    pub fn identity(&self) -> Result<Identity, KeyholderError> {
        self.connection
            .lock()
            .as_ref()
            .map(|connection| connection.identity.clone())
            .map_err(|_| KeyholderError::Gone)
    }

    /// Whether the keyholder presented an attestation document when it connected.
    pub fn is_enclave(&self) -> Result<bool, KeyholderError> {
        self.connection
            .lock()
            .as_ref()
            .map(|connection| connection.identity.document.is_some())
            .map_err(|_| KeyholderError::Gone)
    }

    /// The public key that secrets for the keyholder are encrypted to.
    pub fn recipient(&self) -> Result<Recipient, KeyholderError> {
        self.connection
            .lock()
            .as_ref()
            .map(|connection| connection.identity.recipient)
            .map_err(|_| KeyholderError::Gone)
    }

    /// The keyholder's most recent status.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.connection.lock().as_ref().ok()?.status.clone()
    }

    /// Requests that wait for their reply.
    #[must_use]
    pub fn unanswered_count(&self) -> usize {
        self.connection
            .lock()
            .as_ref()
            .map_or(0, |connection| connection.unanswered.len())
    }

    /// Sends a request at once, so that requests keep the order of the calls. The future only waits
    /// for the reply.
    pub fn ask(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Answer, KeyholderError>> + use<> {
        // These requests are queued even if the keyholder is unresponsive. If one were dropped, the
        // node's record of which keys the keyholder has would be wrong.
        let must_be_delivered = matches!(
            request,
            Request::Hold(_) | Request::Release(_) | Request::KeepDataKeys(_)
        );
        let mut missed_intervals = self.missed_intervals.subscribe();
        let is_responsive = *missed_intervals.borrow() < SILENT_INTERVALS;
        let reply = (must_be_delivered || is_responsive).then(|| self.enqueue(request));

        async move {
            let reply = reply.ok_or(KeyholderError::Silent)?;
            let silence = missed_intervals.wait_for(|intervals| *intervals >= SILENT_INTERVALS);
            tokio::select! {
                biased;
                reply = reply => reply,
                _ = silence, if !must_be_delivered => Err(KeyholderError::Silent),
            }
        }
    }

    /// Like [`Self::ask`], but waits for as long as the connection lasts.
    fn enqueue(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<Answer, KeyholderError>> + use<> {
        let (sender, receiver) = oneshot::channel();

        if let Ok(connection) = &mut *self.connection.lock() {
            connection.last_id += 1;
            if connection
                .requests
                .send((connection.last_id, request))
                .is_ok()
            {
                connection.unanswered.insert(connection.last_id, sender);
            }
        }

        async move {
            let reply: Reply = receiver.await.map_err(|_| KeyholderError::Gone)?;
            reply.map_err(KeyholderError::Refused)
        }
    }

    /// The keyholder's identity, attested with this nonce if it is an enclave.
    pub async fn attest(&self, nonce: Root) -> Result<Identity, KeyholderError> {
        let Answer::Identity(identity) = self.ask(Request::Attest(nonce)).await? else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(identity)
    }

    /// Unwraps a data key inside the keyholder.
    pub async fn open_data_key(
        &self,
        cluster_id: ClusterId,
        id: [u8; 16],
        secret: DataKeySecret,
    ) -> Result<(), KeyholderError> {
        self.ask(Request::OpenDataKey(cluster_id, id, secret))
            .await
            .map(drop)
    }

    pub(crate) async fn sign(&self, request: SignRequest) -> Result<Signature, KeyholderError> {
        if self.unanswered_count() >= QUEUE_DEFAULT {
            return Err(Refusal::Overloaded.into());
        }

        let Answer::Signature(signature) = self.ask(Request::Sign(request)).await? else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(signature)
    }

    pub(crate) fn release(&self, public_key: PublicKey) {
        drop(self.ask(Request::Release(public_key)));
    }

    /// Dispatches replies until the connection ends. Returns a reason if a frame was invalid.
    async fn dispatch_replies(&self, mut reader: impl AsyncRead + Unpin) -> Option<String> {
        loop {
            let replies = match frame::read::<Reply>(&mut reader).await {
                Ok(replies) => replies?,
                Err(refusal) => {
                    self.report_refusal(&refusal, 1);
                    return Some(refusal.to_string());
                }
            };

            for (id, reply) in replies {
                let caller = self.connection.lock().as_mut().ok()?.unanswered.remove(&id);
                if let Err(refusal) = &reply {
                    self.report_refusal(refusal, 1);
                }

                // The caller may have stopped waiting, in which case the reply is dropped.
                let _unwanted = caller.map(|caller| caller.send(reply));
            }
        }
    }

    /// Polls the keyholder's status, and counts the intervals for which it is overdue.
    async fn poll_status_loop(&self) -> ! {
        let mut tick = Ticker::new(STATUS_INTERVAL);
        loop {
            tick.tick().await;

            let mut status_request =
                pin!(async { self.record_status(self.enqueue(Request::Status).await) });
            while tokio::time::timeout(STATUS_INTERVAL, &mut status_request)
                .await
                .is_err()
            {
                self.missed_intervals
                    .send_modify(|intervals| *intervals = intervals.saturating_add(1));
            }

            // The status arrived: reset the counter, and notify waiters only if it was not zero
            // already.
            self.missed_intervals
                .send_if_modified(|intervals| std::mem::take(intervals) > 0);
        }
    }

    /// Asks for [`Self::status`] now.
    pub async fn refresh_status(&self) {
        self.record_status(self.ask(Request::Status).await);
    }

    fn record_status(&self, reply: Result<Answer, KeyholderError>) {
        if let Ok(Answer::Status(mut status)) = reply {
            for (refusal, times) in status.refusals.drain(..) {
                self.report_refusal(&refusal, times);
            }

            if let Ok(connection) = &mut *self.connection.lock() {
                connection.status = Some(status);
            }
        }
    }

    fn report_refusal(&self, refusal: &Refusal, times: u64) {
        if let Some(on_refusal) = self.on_refusal.get()
            && refusal.label().is_some()
        {
            on_refusal(refusal, times);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_fails_requests_but_keeps_the_connection_and_what_must_arrive() {
        let root = Root([0; 32]);
        let identity = Identity {
            tls_key: root,
            recipient: Recipient(root),
            node_key: root,
            settings: root,
            document: None,
        };
        let keyholder = Keyholder::new();
        let (stream, _unanswering) = tokio::io::duplex(4096);
        let connection = pin!(keyholder.connect(stream, identity));

        tokio::select! {
            reason = connection => panic!("disconnected: {reason}"),
            result = keyholder.attest(root) => assert_eq!(result.err(), Some(KeyholderError::Silent)),
        }

        let sent = keyholder.unanswered_count();
        assert_eq!(
            keyholder.attest(root).await.err(),
            Some(KeyholderError::Silent)
        );

        keyholder.release(PublicKey([1; 48]));
        assert_eq!(
            keyholder.unanswered_count(),
            sent + 1,
            "only the release is queued"
        );
    }
}
