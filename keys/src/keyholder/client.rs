//! The node's end of the connection: numbers requests, sends them in order, and hands out the replies.

use super::{Answer, DataKeySecret, Identity, Recipient, Refusal, Reply, Request, SignRequest, Status, frame};
use crate::keyring::{QUEUE_DEFAULT, SignPriority};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, SignPermit, Signature};
use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};

/// How often the keyholder is asked for its status.
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// After so many periods without a status the keyholder counts as hung. Periods are counted, not time, so that a pause
/// of the node is not held against it.
const PERIODS_MAX: u32 = 5;

/// Why the keyholder did not do it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyholderError {
    /// It is not connected, or the connection ended before the reply.
    #[error("the keyholder is not connected")]
    Gone,
    /// It refuses.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The answer is that of another kind of request.
    #[error("the keyholder's answer does not fit the request; run the same version of both")]
    Unexpected,
}

/// Is told of each refusal that has a [label](Refusal::label), and how many times it happened.
pub type OnRefusal = Box<dyn Fn(&Refusal, u64) + Send + Sync>;

/// A node's keyholder, connected or not.
pub struct Keyholder {
    /// Or why there is none.
    connection: Mutex<Result<Connection, String>>,
    on_refusal: OnceLock<OnRefusal>,
}

struct Connection {
    identity: Identity,
    status: Option<Status>,
    /// Signatures are limited by [`Keyholder::sign`], and all else by the keys of the state.
    requests: mpsc::UnboundedSender<(u64, Request)>,
    unanswered: HashMap<u64, oneshot::Sender<Reply>>,
    last_id: u64,
}

impl Keyholder {
    /// Not connected yet.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { connection: Mutex::new(Err("it is being connected".to_owned())), on_refusal: OnceLock::new() })
    }

    /// Sets who is told of refusals, once.
    pub fn report_to(&self, on_refusal: OnRefusal) {
        self.on_refusal.get_or_init(|| on_refusal);
    }

    /// Takes requests from now on, for the keyholder at the other end of `stream`. The future carries them, and ends
    /// with the reason why the connection did.
    pub fn connect(&self, stream: impl AsyncRead + AsyncWrite, identity: Identity) -> impl Future<Output = String> {
        let (requests, mut outbox) = mpsc::unbounded_channel();
        *self.lock() = Ok(Connection { identity, status: None, requests, unanswered: HashMap::new(), last_id: 0 });
        let (reader, mut writer) = tokio::io::split(stream);
        let send = async move {
            let mut items = Vec::new();
            while outbox.recv_many(&mut items, frame::ITEMS_MAX).await > 0 {
                frame::write(&mut writer, &items).await.ok()?;
                items.clear();
            }
            Some(())
        };
        async move {
            let why = tokio::select! {
                refused = self.receive(reader) => refused,
                _ = send => None,
                () = self.watch() => Some(format!("it has not answered for {PERIODS_MAX} s")),
            };
            let why = why.unwrap_or_else(|| "the connection has ended".to_owned());
            self.disconnect(why.clone());
            why
        }
    }

    /// Fails all requests, with this reason for [`Self::trouble`].
    pub fn disconnect(&self, why: String) {
        *self.lock() = Err(why);
    }

    /// Why it is not connected.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.lock().as_ref().err().map(|why| format!("no keyholder: {why}"))
    }

    /// Who it was when it was connected.
    pub fn identity(&self) -> Result<Identity, KeyholderError> {
        self.lock().as_ref().map(|connection| connection.identity.clone()).map_err(|_| KeyholderError::Gone)
    }

    /// What secrets are encrypted to.
    pub fn recipient(&self) -> Result<Recipient, KeyholderError> {
        self.lock().as_ref().map(|connection| connection.identity.recipient).map_err(|_| KeyholderError::Gone)
    }

    /// Its last status, a second old at most.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.lock().as_ref().ok()?.status.clone()
    }

    /// Requests that wait for their reply.
    #[must_use]
    pub fn unanswered(&self) -> usize {
        self.lock().as_ref().map_or(0, |connection| connection.unanswered.len())
    }

    /// Sends a request at once, so that requests keep the order of the calls. The future only waits for the reply.
    pub fn ask(&self, request: Request) -> impl Future<Output = Result<Answer, KeyholderError>> + use<> {
        let (reply, answer) = oneshot::channel();
        if let Ok(connection) = &mut *self.lock() {
            connection.last_id += 1;
            if connection.requests.send((connection.last_id, request)).is_ok() {
                connection.unanswered.insert(connection.last_id, reply);
            }
        }
        async move { Ok(answer.await.map_err(|_| KeyholderError::Gone)??) }
    }

    /// Who it is, attested for this nonce if it is an enclave.
    pub async fn attest(&self, nonce: Root) -> Result<Identity, KeyholderError> {
        let Answer::Identity(identity) = self.ask(Request::Attest(nonce)).await? else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(identity)
    }

    /// Opens a data key in it.
    pub async fn open_data_key(
        &self,
        cluster_id: ClusterId,
        id: [u8; 16],
        secret: DataKeySecret,
    ) -> Result<(), KeyholderError> {
        self.ask(Request::OpenDataKey(cluster_id, id, secret)).await.map(drop)
    }

    pub(crate) async fn sign(&self, permit: SignPermit, priority: SignPriority) -> Result<Signature, KeyholderError> {
        let public_key = *permit.public_key();
        let signable = *permit.signable().ok_or(Refusal::WrongRoot(public_key))?;
        if self.unanswered() >= QUEUE_DEFAULT {
            return Err(Refusal::Overloaded.into());
        }
        let signing_root = *permit.signing_root();
        let request = SignRequest { public_key, signable, signing_root, is_agreed: permit.is_agreed(), priority };
        let Answer::Signature(signature) = self.ask(Request::Sign(request)).await? else {
            return Err(KeyholderError::Unexpected);
        };
        Ok(signature)
    }

    pub(crate) fn release(&self, public_key: PublicKey) {
        drop(self.ask(Request::Release(public_key)));
    }

    /// Ends with the connection; with a reason if a frame was refused.
    async fn receive(&self, mut reader: impl AsyncRead + Unpin) -> Option<String> {
        loop {
            let replies = match frame::read::<Reply>(&mut reader).await {
                Ok(replies) => replies?,
                Err(refusal) => {
                    self.report(&refusal, 1);
                    return Some(refusal.to_string());
                }
            };
            for (id, reply) in replies {
                let caller = self.lock().as_mut().ok()?.unanswered.remove(&id);
                if let Err(refusal) = &reply {
                    self.report(refusal, 1);
                }
                // The caller may have left.
                let _unwanted = caller.map(|caller| caller.send(reply));
            }
        }
    }

    /// Ends when the keyholder hangs.
    async fn watch(&self) {
        loop {
            let mut asked = pin!(self.refresh_status());
            let mut periods = 0;
            while tokio::time::timeout(STATUS_EVERY, &mut asked).await.is_err() {
                periods += 1;
                if periods == PERIODS_MAX {
                    return;
                }
            }
            tokio::time::sleep(STATUS_EVERY).await;
        }
    }

    /// Asks for [`Self::status`] now.
    pub async fn refresh_status(&self) {
        if let Ok(Answer::Status(mut status)) = self.ask(Request::Status).await {
            status.refusals.drain(..).for_each(|(refusal, times)| self.report(&refusal, times));
            if let Ok(connection) = &mut *self.lock() {
                connection.status = Some(status);
            }
        }
    }

    fn report(&self, refusal: &Refusal, times: u64) {
        if let Some(on_refusal) = self.on_refusal.get().filter(|_| refusal.label().is_some()) {
            on_refusal(refusal, times);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Result<Connection, String>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
