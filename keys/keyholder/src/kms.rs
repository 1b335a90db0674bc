//! Calls `kms:Decrypt` over a TLS connection that terminates in the keyholder. The node only relays
//! the bytes.
//!
//! Anybody can create an envelope, so the keyholder can be sure that the host does not know a data
//! key only if the envelope came directly from KMS. The host signs the request but cannot alter its
//! meaning: the keyholder writes the request line, the operation and the framing, sends one request
//! per connection, and reads one response.

use crate::envelope::RecipientKey;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use consigner_base::bail;
use consigner_base::error::{Context as _, Error};
use consigner_keys::PlainDataKey;
use consigner_keys::keyholder::kms::{
    KmsFault, NODE_HEADERS, Progress, SignedDecrypt, encryption_context,
};
use consigner_keys::remote::KeyArn;
use consigner_rules::primitives::ClusterId;
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::io::{ErrorKind, Read as _, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// A typical request has an attestation document of 7 KB and a session token of 1 to 4 KB.
const REQUEST_BYTES_MAX: usize = 48 * 1024;
/// The TLS handshake and the response together take about 8 KB.
const RECEIVED_BYTES_MAX: usize = 64 * 1024;
/// The limit on calls in progress. The node does not report abandoned calls, so at the limit a new
/// call evicts the oldest.
pub(crate) const CALLS_MAX: usize = 128;
/// How long a call is kept. The node abandons a call after 5 s.
const CALL_LIFETIME: Duration = Duration::from_secs(30);

/// The KMS key that the enclave image is configured with, and the calls in progress.
pub(crate) struct Kms {
    /// The key's ARN, in the form that all its replicas share.
    key: String,
    roots: Arc<RootCertStore>,
    calls: Mutex<Calls>,
}

#[derive(Default)]
struct Calls {
    last_id: u64,
    waiting: BTreeMap<u64, Call>,
}

impl Kms {
    /// Takes the ARN of the key, and the CAs of KMS's servers as PEM.
    pub(crate) fn new(key: &str, ca: &str) -> Result<Self, Error> {
        let is_key_arn =
            KeyArn::parse(key).is_some_and(|arn| arn.is_key() && arn.server_name().is_some());
        if !is_key_arn {
            bail!(
                "{key:?} is not the ARN of a KMS key; write arn:aws:kms:REGION:ACCOUNT:key/ID, not an alias or id"
            );
        }

        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(ca.as_bytes()) {
            let certificate =
                certificate.context("the CA certificates for KMS are not valid PEM")?;
            roots
                .add(certificate)
                .context("one of the CA certificates for KMS is not an X.509 certificate")?;
        }
        if roots.is_empty() {
            bail!("no CA is configured for KMS; provide Amazon's root certificates as PEM");
        }

        Ok(Self {
            key: KeyArn::region_independent_name(key),
            roots: Arc::new(roots),
            calls: Mutex::default(),
        })
    }

    /// Whether this is the ARN of the key, or of one of its replicas.
    pub(crate) fn is_configured_key(&self, key: &str) -> bool {
        KeyArn::parse(key).is_some() && KeyArn::region_independent_name(key) == self.key
    }

    /// Begins a call. `now_ms` is used to validate certificates and must come from the keyholder's
    /// own attestation document, because the host controls every other clock.
    pub(crate) fn begin(
        &self,
        request: &SignedDecrypt,
        now_ms: u64,
    ) -> Result<Progress<PlainDataKey>, KmsFault> {
        let key = validated_key_arn(request)?;
        if !self.is_configured_key(&key) {
            return Err(KmsFault::OtherKey);
        }
        let server_name = KeyArn::parse(&key)
            .and_then(|arn| arn.server_name())
            .ok_or(KmsFault::OtherKey)?;

        let http = build_http_request(request, &server_name)?;
        let mut tls = self
            .new_tls_client(server_name, now_ms)
            .ok_or(KmsFault::Tls)?;
        // rustls buffers this until the server is verified.
        tls.writer()
            .write_all(http.as_bytes())
            .map_err(|_| KmsFault::Tls)?;

        let call = Call {
            tls,
            key,
            cluster_id: request.cluster_id,
            data_key: request.data_key,
            started_at: Instant::now(),
            received_bytes: 0,
            response: Zeroizing::new(Vec::new()),
        };

        let mut calls = self.calls.lock();
        calls.last_id += 1;
        let id = calls.last_id;
        drop(calls);

        self.park_call(id, call)
    }

    /// Continues a call with bytes from KMS. Any result but [`Progress::Relay`] ends it.
    pub(crate) fn relay(
        &self,
        id: u64,
        bytes: &[u8],
        recipient: &RecipientKey,
    ) -> Result<Progress<PlainDataKey>, KmsFault> {
        let call = self.calls.lock().waiting.remove(&id);
        let mut call = call
            .filter(|call| call.started_at.elapsed() < CALL_LIFETIME)
            .ok_or(KmsFault::Dropped)?;
        call.receive(bytes)?;

        match parse_response(&call.response)? {
            None => self.park_call(id, call),
            Some((200, body)) => call.open_envelope(body, recipient).map(Progress::Opened),
            Some((status, body)) => Ok(Progress::Refused {
                status,
                body: error_document(body).unwrap_or_default(),
            }),
        }
    }

    fn new_tls_client(&self, server_name: String, now_ms: u64) -> Option<ClientConnection> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let clock = Arc::new(AttestedClock(UnixTime::since_unix_epoch(
            Duration::from_millis(now_ms),
        )));

        #[expect(
            clippy::disallowed_methods,
            reason = "TLS to KMS ends in the enclave, by the attested clock"
        )]
        let builder = ClientConfig::builder_with_details(provider, clock)
            .with_safe_default_protocol_versions()
            .ok()?;
        let mut config = builder
            .with_root_certificates(Arc::clone(&self.roots))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();

        ClientConnection::new(Arc::new(config), ServerName::try_from(server_name).ok()?).ok()
    }

    /// Parks the call until the node relays more bytes, and returns the bytes to send.
    fn park_call(&self, id: u64, mut call: Call) -> Result<Progress<PlainDataKey>, KmsFault> {
        let mut bytes = Vec::new();
        while call.tls.wants_write() {
            call.tls.write_tls(&mut bytes).map_err(|_| KmsFault::Tls)?;
        }

        let mut calls = self.calls.lock();
        calls
            .waiting
            .retain(|_, call| call.started_at.elapsed() < CALL_LIFETIME);
        calls.waiting.insert(id, call);
        if calls.waiting.len() > CALLS_MAX {
            calls.waiting.pop_first();
        }

        Ok(Progress::Relay { call: id, bytes })
    }
}

#[derive(Debug)]
struct AttestedClock(UnixTime);

impl TimeProvider for AttestedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.0)
    }
}

struct Call {
    tls: ClientConnection,
    /// The ARN in the request.
    key: String,
    cluster_id: ClusterId,
    data_key: [u8; 16],
    started_at: Instant,
    received_bytes: usize,
    response: Zeroizing<Vec<u8>>,
}

impl Call {
    fn receive(&mut self, mut bytes: &[u8]) -> Result<(), KmsFault> {
        self.received_bytes += bytes.len();
        if self.received_bytes > RECEIVED_BYTES_MAX {
            return Err(KmsFault::BadResponse);
        }

        while !bytes.is_empty() {
            let consumed = self.tls.read_tls(&mut bytes).map_err(|_| KmsFault::Tls)?;
            if consumed == 0 {
                // The server has closed the connection, so rustls reads nothing more.
                break;
            }

            self.tls.process_new_packets().map_err(|error| {
                if matches!(error, rustls::Error::InvalidCertificate(_)) {
                    KmsFault::Untrusted
                } else {
                    KmsFault::Tls
                }
            })?;

            let read_result = self.tls.reader().read_to_end(&mut self.response);
            if read_result.is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                return Err(KmsFault::Tls);
            }
        }

        Ok(())
    }

    fn open_envelope(
        &self,
        body: &[u8],
        recipient: &RecipientKey,
    ) -> Result<PlainDataKey, KmsFault> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Decrypted {
            key_id: String,
            ciphertext_for_recipient: Option<String>,
        }

        let decrypted: Decrypted =
            serde_json::from_slice(body).map_err(|_| KmsFault::BadResponse)?;
        if decrypted.key_id != self.key {
            return Err(KmsFault::OtherKey);
        }

        let encoded = decrypted
            .ciphertext_for_recipient
            .ok_or(KmsFault::NoEnvelope)?;
        let envelope = BASE64_STANDARD
            .decode(encoded)
            .map_err(|_| KmsFault::BadEnvelope)?;
        let secret = recipient.open(&envelope).ok_or(KmsFault::BadEnvelope)?;
        Ok(PlainDataKey::new(self.data_key, self.cluster_id, &secret))
    }
}

/// Checks that the body asks only for an envelope of the named data key, and returns its KMS key.
fn validated_key_arn(request: &SignedDecrypt) -> Result<String, KmsFault> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase", deny_unknown_fields)]
    struct Body {
        key_id: String,
        encryption_context: HashMap<String, String>,
        #[serde(rename = "CiphertextBlob")]
        _ciphertext: IgnoredAny,
        #[serde(rename = "Recipient")]
        _recipient: HashMap<String, String>,
    }

    let header_bytes: usize = request
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    if header_bytes + request.body.len() > REQUEST_BYTES_MAX {
        return Err(KmsFault::BadRequest);
    }

    let context = encryption_context(&request.cluster_id, &request.data_key);
    let body: Body = serde_json::from_str(&request.body).map_err(|_| KmsFault::BadRequest)?;
    if body.encryption_context != context {
        return Err(KmsFault::BadRequest);
    }

    Ok(body.key_id)
}

fn build_http_request(request: &SignedDecrypt, server_name: &str) -> Result<String, KmsFault> {
    let mut text = format!(
        "POST / HTTP/1.1\r\nhost: {server_name}\r\nx-amz-target: TrentService.Decrypt\r\n\
         content-type: application/x-amz-json-1.1\r\ncontent-length: {}\r\nconnection: close\r\n",
        request.body.len()
    );

    // Each allowed header may appear only once, so it is removed from the list when used.
    let mut allowed_headers = NODE_HEADERS.to_vec();
    for (name, value) in &request.headers {
        let index = allowed_headers
            .iter()
            .position(|allowed| allowed == name)
            .ok_or(KmsFault::BadRequest)?;
        // A line break would begin another header, or another request.
        if !value
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic())
        {
            return Err(KmsFault::BadRequest);
        }
        text.extend([allowed_headers.swap_remove(index), ": ", value, "\r\n"]);
    }

    text.extend(["\r\n", &request.body]);
    Ok(text)
}

/// Status and body of the first response; `None` while it is incomplete. KMS always states the
/// length.
pub(crate) fn parse_response(bytes: &[u8]) -> Result<Option<(u16, &[u8])>, KmsFault> {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
        return Ok(None);
    };

    let (status, length) = parse_head(&bytes[..end]).ok_or(KmsFault::BadResponse)?;
    let length = match length {
        Some(length) => length,
        None if status == 200 => return Err(KmsFault::BadResponse),
        // An error without a length, as from a load balancer. Its body is not needed.
        None => 0,
    };
    Ok(bytes[end + 4..].get(..length).map(|body| (status, body)))
}

/// The status, and the length of the body. The length is `None` unless there is exactly one
/// `Content-Length` header and no `Transfer-Encoding`.
fn parse_head(head: &[u8]) -> Option<(u16, Option<usize>)> {
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    let mut lines = head.split("\r\n");
    let status_line = lines.next()?.strip_prefix("http/1.1 ")?;
    let status = status_line.split(' ').next()?.parse().ok()?;

    let is_framing =
        |line: &&str| line.starts_with("content-length:") || line.starts_with("transfer-encoding:");
    let length = match lines.filter(is_framing).collect::<Vec<_>>()[..] {
        [only] => only
            .strip_prefix("content-length:")
            .and_then(|length| length.trim().parse().ok()),
        _ => None,
    };
    Some((status, length))
}

/// Extracts only the code and message of a KMS error, so that nothing else in the response reaches
/// the node.
fn error_document(body: &[u8]) -> Option<String> {
    #[derive(Deserialize, Serialize)]
    struct KmsErrorBody {
        #[serde(rename = "__type")]
        code: String,
        #[serde(alias = "Message")]
        message: Option<String>,
    }

    let error: KmsErrorBody = serde_json::from_slice(body).ok()?;
    serde_json::to_string(&error).ok()
}

#[cfg(test)]
mod tests;
