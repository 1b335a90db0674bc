//! Stand-ins for AWS in tests: a Nitro Secure Module that signs under a root of its own, and the
//! envelopes of KMS.

use crate::attestation::{DIGEST, ES384, Payload, Pcr, from_cbor, to_be_signed, to_cbor};
use crate::envelope::{
    AES_256_CBC, CONTEXT_0, CONTEXT_0_CONSTRUCTED, DATA, ENVELOPED_DATA, INDEFINITE, INTEGER,
    OCTETS, OID, RSAES_OAEP, SEQUENCE, SET,
};
use crate::nsm::{ErrorCode, Request, Response, read_frame, write_frame};
use aws_lc_rs::cipher::{AES_256, PaddedBlockEncryptingKey, UnboundCipherKey};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{OAEP_SHA256_MGF1SHA256, OaepPublicEncryptingKey, PublicEncryptingKey};
use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair};
use ciborium::Value;
use consigner_base::error::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ECDSA_P384_SHA384,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_bytes::ByteBuf;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::SystemTime;

const MODULE_ID: &str = "i-00000000000000000-enc0000000000000000";
/// The limits of the real device.
const USER_BYTES_MAX: usize = 512;
const PUBLIC_KEY_BYTES_MAX: usize = 1024;

/// A root CA in place of AWS's.
pub struct TestRoot {
    pem: String,
    der: Vec<u8>,
    key: KeyPair,
}

impl TestRoot {
    /// Makes a new one.
    pub fn new() -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
        let certificate = Self::params().self_signed(&key)?;
        Ok(Self {
            pem: certificate.pem(),
            der: certificate.der().to_vec(),
            key,
        })
    }

    /// Reads what [`Self::save`] wrote.
    pub fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let (pem, _) = text
            .split_once("-----BEGIN PRIVATE KEY")
            .context("the test root lacks its key")?;
        let der = CertificateDer::from_pem_slice(pem.as_bytes())?.to_vec();
        let key = KeyPair::try_from(&PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes())?)?;

        Ok(Self {
            pem: pem.to_owned(),
            der,
            key,
        })
    }

    /// Writes certificate and private key into one PEM file.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        std::fs::write(path, format!("{}{}", self.pem, self.key.serialize_pem()))
    }

    /// The certificate as PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.pem.clone()
    }

    /// The certificate as DER.
    #[must_use]
    pub fn der(&self) -> Vec<u8> {
        self.der.clone()
    }

    fn params() -> CertificateParams {
        let mut params = params_with_name("test.nitro-enclaves");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }
}

fn params_with_name(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// The device of one enclave. Clones share their clock.
#[derive(Clone)]
pub struct TestNsm {
    pcr0: Pcr,
    /// The role of the host.
    pub pcr3: Pcr,
    pcr8: Pcr,
    root: Vec<u8>,
    certificate: Vec<u8>,
    key: Arc<EcdsaKeyPair>,
    clock_offset_ms: Arc<AtomicI64>,
}

impl TestNsm {
    /// A device that reports these measurements; a PCR0 of zeros is that of a debug enclave.
    pub fn new(root: &TestRoot, pcr0: Pcr, pcr8: Pcr) -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
        let certificate = params_with_name(MODULE_ID)
            .signed_by(&key, &Issuer::new(TestRoot::params(), &root.key))?
            .der()
            .to_vec();
        let key = Arc::new(EcdsaKeyPair::from_pkcs8(
            &ECDSA_P384_SHA384_FIXED_SIGNING,
            &key.serialize_der(),
        )?);

        Ok(Self {
            pcr0,
            pcr3: [3; 48],
            pcr8,
            root: root.der(),
            certificate,
            key,
            clock_offset_ms: Arc::default(),
        })
    }

    /// Shifts the timestamps of all further documents: forward, or backward if negative.
    pub fn set_clock_offset_ms(&self, offset_ms: i64) {
        self.clock_offset_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// The response to a request, both in CBOR.
    #[must_use]
    pub fn answer(&self, request: &[u8]) -> Vec<u8> {
        let exceeds = |field: &Option<ByteBuf>, limit| {
            field.as_ref().is_some_and(|bytes| bytes.len() > limit)
        };

        to_cbor(&match from_cbor(request) {
            None => Response::Error(ErrorCode::InvalidOperation),
            Some(Request::Attestation {
                user_data,
                nonce,
                public_key,
            }) if exceeds(&user_data, USER_BYTES_MAX)
                || exceeds(&nonce, USER_BYTES_MAX)
                || exceeds(&public_key, PUBLIC_KEY_BYTES_MAX) =>
            {
                Response::Error(ErrorCode::InputTooLarge)
            }
            Some(request) => match self.sign(request) {
                Some(document) => Response::Attestation {
                    document: document.into(),
                },
                None => Response::Error(ErrorCode::InternalError),
            },
        })
    }

    fn sign(
        &self,
        Request::Attestation {
            user_data,
            nonce,
            public_key,
        }: Request,
    ) -> Option<Vec<u8>> {
        let now_ms = u64::try_from(SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis()).ok()?;
        let unmeasured = (0..16).map(|index| (index, [0; 48]));
        let pcrs = unmeasured.chain([(0, self.pcr0), (3, self.pcr3), (8, self.pcr8)]);
        let payload = to_cbor(&Payload {
            module_id: MODULE_ID.to_owned(),
            digest: DIGEST.to_owned(),
            timestamp: now_ms.checked_add_signed(self.clock_offset_ms.load(Ordering::Relaxed))?,
            pcrs: pcrs
                .map(|(index, pcr)| (index, ByteBuf::from(pcr)))
                .collect(),
            certificate: self.certificate.clone().into(),
            cabundle: vec![self.root.clone().into()],
            public_key,
            user_data,
            nonce,
        });

        let signature = self
            .key
            .sign(&SystemRandom::new(), &to_be_signed(&payload))
            .ok()?;
        let parts = vec![
            ES384[..].into(),
            Value::Map(Vec::new()),
            Value::Bytes(payload),
            signature.as_ref().into(),
        ];
        Some(to_cbor(&Value::Array(parts)))
    }

    /// Answers on a new Unix socket until the result is dropped.
    pub fn serve(&self, path: &Path) -> io::Result<Serving> {
        let listener = UnixListener::bind(path)?;
        let accepting = listener.try_clone()?;
        let device = self.clone();
        let thread = std::thread::Builder::new()
            .name("test-nsm".to_owned())
            .spawn(move || device.accept(&accepting))?;

        Ok(Serving {
            path: path.to_owned(),
            listener,
            thread: Some(thread),
        })
    }

    fn accept(&self, listener: &UnixListener) {
        std::thread::scope(|scope| {
            let mut connections = Vec::new();
            for connection in listener.incoming().map_while(io::Result::ok).map(Arc::new) {
                connections.push(Arc::downgrade(&connection));
                scope.spawn(move || self.serve_connection(&connection));
            }
            for connection in connections.iter().filter_map(Weak::upgrade) {
                drop(connection.shutdown(Shutdown::Both));
            }
        });
    }

    fn serve_connection(&self, mut connection: &UnixStream) -> io::Result<()> {
        loop {
            let request = read_frame(&mut connection)?;
            write_frame(&mut connection, &self.answer(&request))?;
        }
    }
}

/// A device on a socket. Dropping it closes the connections and removes the socket.
#[must_use = "the device stops when this is dropped"]
pub struct Serving {
    path: PathBuf,
    listener: UnixListener,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Serving {
    fn drop(&mut self) {
        // A shutdown makes `accept` fail.
        if socket2::SockRef::from(&self.listener)
            .shutdown(Shutdown::Both)
            .is_ok()
        {
            drop(self.thread.take().map(JoinHandle::join));
        }
        drop(std::fs::remove_file(&self.path));
    }
}

/// Makes an envelope as KMS does, for the `public_key` of an attestation document.
pub fn seal(public_der: &[u8], plaintext: &[u8]) -> Result<Vec<u8>> {
    let recipient = OaepPublicEncryptingKey::new(PublicEncryptingKey::from_der(public_der)?)?;
    let mut key = [0; 32];
    aws_lc_rs::rand::fill(&mut key)?;
    let mut wrapped = vec![0; recipient.ciphertext_size()];
    let wrapped = recipient.encrypt(&OAEP_SHA256_MGF1SHA256, &key, &mut wrapped, None)?;

    let mut content = plaintext.to_vec();
    let context = PaddedBlockEncryptingKey::cbc_pkcs7(UnboundCipherKey::new(&AES_256, &key)?)?
        .encrypt(&mut content)?;
    let iv: &[u8] = (&context).try_into()?;

    let version = ber_definite(INTEGER, &[2])?;
    // SHA-256, and MGF1 with SHA-256.
    let hashes = hex::decode(
        "a00f300d06096086480165030402010500a11c301a06092a864886f70d010108300d06096086480165030402010500",
    )?;
    let oaep = ber_definite(
        SEQUENCE,
        &[
            ber_definite(OID, RSAES_OAEP)?,
            ber_definite(SEQUENCE, &hashes)?,
        ]
        .concat(),
    )?;
    let recipient = [
        version.clone(),
        ber_definite(CONTEXT_0, &[0; 32])?,
        oaep,
        ber_definite(OCTETS, wrapped)?,
    ]
    .concat();
    let recipients = ber_definite(SET, &ber_definite(SEQUENCE, &recipient)?)?;

    let aes = ber_definite(
        SEQUENCE,
        &[ber_definite(OID, AES_256_CBC)?, ber_definite(OCTETS, iv)?].concat(),
    )?;
    let content = ber_indefinite(CONTEXT_0_CONSTRUCTED, &[ber_definite(OCTETS, &content)?]);
    let data = ber_indefinite(
        SEQUENCE,
        &[
            version,
            recipients,
            ber_indefinite(SEQUENCE, &[ber_definite(OID, DATA)?, aes, content]),
        ],
    );
    Ok(ber_indefinite(
        SEQUENCE,
        &[
            ber_definite(OID, ENVELOPED_DATA)?,
            ber_indefinite(CONTEXT_0_CONSTRUCTED, &[data]),
        ],
    ))
}

fn ber_definite(tag: u8, body: &[u8]) -> Result<Vec<u8>> {
    let [high, low] = u16::try_from(body.len())?.to_be_bytes();
    let length: &[u8] = if body.len() < 0x80 {
        &[low]
    } else {
        &[0x82, high, low]
    };
    Ok([&[tag], length, body].concat())
}

fn ber_indefinite(tag: u8, elements: &[Vec<u8>]) -> Vec<u8> {
    [&[tag, INDEFINITE], elements.concat().as_slice(), &[0, 0]].concat()
}
