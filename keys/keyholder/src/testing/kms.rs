//! A stand-in for AWS KMS in tests, over TLS on loopback. It checks signatures and attestation
//! documents as KMS does.

use crate::attestation::{self, Expected};
use crate::testing::nsm::seal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use consigner_base::error::{Context as _, Result};
use parking_lot::{Mutex, MutexGuard};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The only key.
pub const KEY: &str =
    "arn:aws:kms:eu-central-1:111122223333:key/mrk-1234abcd12ab34cd56ef1234567890ab";
/// The secret access key of every caller.
pub const SECRET_ACCESS_KEY: &str = "not a secret";

/// Changes status and body of a response.
pub type Tamper = fn(&mut u16, &mut Value);

/// What a test may read and change.
pub struct State {
    /// The key policy: the enclaves that get data keys.
    pub policy: Expected,
    /// Every data key generated, with its encryption context. Its index serves as its ciphertext.
    pub data_keys: Vec<([u8; 32], Value)>,
    /// Operation, TLS server name and status of every call.
    pub calls: Vec<(String, Option<String>, u16)>,
    /// Applied to every response.
    pub tamper: Tamper,
}

/// The server. It stops when dropped.
pub struct TestKms {
    /// Where it listens.
    pub address: SocketAddr,
    /// Its certificate as PEM: for 127.0.0.1, and for KMS in eu-central-1 and eu-west-1.
    pub ca: String,
    listener: TcpListener,
    state: Arc<Mutex<State>>,
}

impl TestKms {
    /// Listens on a free port.
    pub fn start(policy: Expected) -> Result<Self> {
        let names = [
            "127.0.0.1",
            "kms.eu-central-1.amazonaws.com",
            "kms.eu-west-1.amazonaws.com",
        ];
        let identity = rcgen::generate_simple_self_signed(names.map(str::to_owned))?;
        #[expect(clippy::disallowed_methods, reason = "a stand-in for KMS")]
        let config = ServerConfig::builder_with_provider(Arc::new(
            rustls::crypto::aws_lc_rs::default_provider(),
        ))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![identity.cert.der().clone()],
            identity.signing_key.into(),
        )?;
        let config = Arc::new(config);

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let state = Arc::new(Mutex::new(State {
            policy,
            data_keys: Vec::new(),
            calls: Vec::new(),
            tamper: |_, _| {},
        }));

        let accepting = listener.try_clone()?;
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            std::thread::scope(|scope| {
                for socket in accepting.incoming().map_while(std::io::Result::ok) {
                    scope.spawn(|| serve(socket, &config, &shared));
                }
            });
        });

        Ok(Self {
            address: listener.local_addr()?,
            ca: identity.cert.pem(),
            listener,
            state,
        })
    }

    /// Calls wait while this is held.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for TestKms {
    fn drop(&mut self) {
        // A shutdown makes `accept` fail.
        drop(socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both));
    }
}

fn serve(socket: TcpStream, config: &Arc<ServerConfig>, state: &Mutex<State>) -> Result<()> {
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut tls = StreamOwned::new(ServerConnection::new(Arc::clone(config))?, socket);
    let (headers, body) = read_request(&mut BufReader::new(&mut tls))?;

    let operation = headers
        .get("x-amz-target")
        .and_then(|target| target.strip_prefix("TrentService."));
    let operation = operation.context("no operation")?;

    let mut state = state.lock();
    let outcome = match signature(&headers, &body) {
        Some(expected) if headers["authorization"].ends_with(&expected) => {
            state.answer(operation, &serde_json::from_slice(&body)?)
        }
        Some(_) | None => Err("InvalidSignatureException"),
    };

    let (mut status, mut response) = match outcome {
        Ok(response) => (200, response),
        Err(code) => (400, json!({ "__type": code, "Message": "said by KMS" })),
    };
    (state.tamper)(&mut status, &mut response);
    state.calls.push((
        operation.to_owned(),
        tls.conn.server_name().map(str::to_owned),
        status,
    ));
    drop(state);

    let response = response.to_string();
    let length = response.len();
    write!(
        tls,
        "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{response}"
    )?;
    tls.conn.send_close_notify();
    Ok(tls.flush()?)
}

fn read_request(reader: &mut impl BufRead) -> Result<(HashMap<String, String>, Vec<u8>)> {
    let mut headers = HashMap::new();
    for line in reader.lines().skip(1) {
        let line = line?;
        let Some((name, value)) = line.split_once(": ") else {
            break;
        };
        headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }

    let mut body = vec![
        0;
        headers
            .get("content-length")
            .context("no length")?
            .parse()?
    ];
    reader.read_exact(&mut body)?;
    Ok((headers, body))
}

/// Signature Version 4 of `POST /`, for the scope and the headers that `authorization` names.
pub(crate) fn signature(headers: &HashMap<String, String>, body: &[u8]) -> Option<String> {
    let field = |name| {
        headers
            .get("authorization")?
            .split_once(name)?
            .1
            .split(',')
            .next()
    };
    let (_, scope) = field("Credential=")?.split_once('/')?;
    let names = field("SignedHeaders=")?;

    let lines: Option<String> = names
        .split(';')
        .map(|name| Some(format!("{name}:{}\n", headers.get(name)?)))
        .collect();
    let hash = |bytes: &[u8]| hex::encode(digest(&SHA256, bytes));
    let request = hash(format!("POST\n/\n\n{}\n{names}\n{}", lines?, hash(body)).as_bytes());
    let text = format!(
        "AWS4-HMAC-SHA256\n{}\n{scope}\n{request}",
        headers.get("x-amz-date")?
    );

    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
            .as_ref()
            .to_vec()
    };
    Some(hex::encode(
        scope
            .split('/')
            .chain([text.as_str()])
            .fold(format!("AWS4{SECRET_ACCESS_KEY}").into(), sign),
    ))
}

impl State {
    /// The response, or the code of the error.
    fn answer(
        &mut self,
        operation: &str,
        request: &Value,
    ) -> std::result::Result<Value, &'static str> {
        let recipient = self
            .allowed_recipient_key(&request["Recipient"])
            .ok_or("AccessDeniedException")?;

        let context = &request["EncryptionContext"];
        let index = match operation {
            "GenerateDataKey" => {
                let mut secret = [0; 32];
                aws_lc_rs::rand::fill(&mut secret).map_err(|_| "KMSInternalException")?;
                self.data_keys.push((secret, context.clone()));
                Some(self.data_keys.len() - 1)
            }
            "Decrypt" => decode_base64(&request["CiphertextBlob"])
                .and_then(|blob| blob.try_into().ok())
                .map(usize::from_be_bytes),
            _ => return Err("AccessDeniedException"),
        };

        let index = index.ok_or("InvalidCiphertextException")?;
        let found = self
            .data_keys
            .get(index)
            .filter(|(_, key_context)| key_context == context);
        let (secret, _) = found.ok_or("InvalidCiphertextException")?;

        let envelope = seal(&recipient, secret).map_err(|_| "ValidationException")?;
        Ok(json!({
            "KeyId": request["KeyId"],
            "CiphertextBlob": BASE64_STANDARD.encode(index.to_be_bytes()),
            "CiphertextForRecipient": BASE64_STANDARD.encode(envelope),
        }))
    }

    /// The public key of an enclave that the policy allows.
    fn allowed_recipient_key(&self, recipient: &Value) -> Option<Vec<u8>> {
        let now_ms = SystemTime::UNIX_EPOCH
            .elapsed()
            .ok()?
            .as_millis()
            .try_into()
            .ok()?;

        let document = attestation::verify(
            &decode_base64(&recipient["AttestationDocument"])?,
            &self.policy,
            None,
            now_ms,
        );
        (recipient["KeyEncryptionAlgorithm"] == "RSAES_OAEP_SHA_256")
            .then_some(document.ok()?.public_key)
    }
}

fn decode_base64(text: &Value) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text.as_str()?).ok()
}
