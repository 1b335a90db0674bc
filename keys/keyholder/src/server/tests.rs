//! The keyholder as its node sees it, and as a node that has turned against it does.

use crate::attestation::{AttestationError, Expected};
use crate::connection::{ConnectError, secure_and_attest};
use crate::identity::UntrustedKeyholder;
use crate::nsm::Nsm;
use crate::server::serve_unconfined;
use crate::testing::nsm::{Serving, TestNsm, TestRoot};
use crate::tls::TlsKey;
use crate::{Resources, Settings, Watermarks, socket};
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::{
    Answer, DataKeySecret, KeyholderError, OnRefusal, Parcel, Refusal, Request, SignRequest,
};
use consigner_keys::{
    Keyholder, KeyringOptions, LocalSealer, MasterKey, PlainDataKey, SignPriority, seal,
};
use consigner_rules::command::{DataKey, SealedKey};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signable, SignedObject, Violation};
use consigner_testkit::wait::until;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

const CLUSTER: ClusterId = ClusterId([3; 16]);

struct Running {
    dir: TempDir,
    node_key: TlsKey,
    _nsm: Option<Serving>,
}

impl Running {
    fn start(settings: Settings, nsm: Option<TestNsm>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let device = dir.path().join("nsm");
        let serving = nsm.map(|nsm| nsm.serve(&device).unwrap());

        let parts = Resources {
            socket: socket::listen(&dir.path().join("socket")).unwrap(),
            settings,
            master_key: None,
            watermarks: Watermarks::open(&dir.path().join("watermarks")).unwrap(),
            nsm: serving.as_ref().map(|_| Nsm::open(&device).unwrap()),
        };
        tokio::spawn(serve_unconfined(parts, KeyringOptions::default(), false));

        Self {
            dir,
            node_key: new_key(),
            _nsm: serving,
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("socket")
    }

    async fn connect_as(
        &self,
        key: &TlsKey,
        expected: Option<&Expected>,
    ) -> Result<Arc<Keyholder>, ConnectError> {
        let (stream, identity) = secure_and_attest(
            UnixStream::connect(self.path()).await.unwrap(),
            key,
            expected,
        )
        .await?;

        let keyholder = Keyholder::new();
        let connected = Arc::clone(&keyholder);
        tokio::spawn(async move { connected.connect(stream, identity).await });
        until("the keyholder's status", async || {
            keyholder.status().is_some()
        })
        .await;

        Ok(keyholder)
    }

    async fn connect(&self) -> Arc<Keyholder> {
        self.connect_as(&self.node_key, None).await.unwrap()
    }
}

fn new_key() -> TlsKey {
    TlsKey::from_pkcs8(&TlsKey::generate_pkcs8().unwrap()).unwrap()
}

fn new_master_key() -> MasterKey {
    let dir = tempfile::tempdir().unwrap();
    LocalSealer::create_key_file(&dir.path().join("key")).unwrap();
    MasterKey::from_key_file(&dir.path().join("key")).unwrap()
}

fn refused<T>(refusal: Refusal) -> Result<T, KeyholderError> {
    Err(refusal.into())
}

async fn unlock(keyholder: &Keyholder, master_key: &MasterKey) {
    let parcel = Parcel::of_master_key(master_key, &keyholder.recipient().unwrap()).unwrap();
    keyholder.ask(Request::Unlock(parcel)).await.unwrap();
}

async fn open(keyholder: &Keyholder, record: &DataKey) {
    keyholder
        .open_data_key(CLUSTER, record.id, DataKeySecret::Wrapped(record.clone()))
        .await
        .unwrap();
}

async fn open_plain(keyholder: &Keyholder, data_key: &PlainDataKey) {
    let parcel = Parcel::of_data_key(data_key, &keyholder.recipient().unwrap()).unwrap();
    keyholder
        .open_data_key(CLUSTER, *data_key.id(), DataKeySecret::Parcel(parcel))
        .await
        .unwrap();
}

/// Gives it a data key and a validator's key under that.
async fn hold(keyholder: &Keyholder) -> SealedKey {
    let data_key = PlainDataKey::new([1; 16], CLUSTER, &[2; 32]);
    open_plain(keyholder, &data_key).await;

    let sealed = seal(&data_key, &CLUSTER, &interop_secret(0)).unwrap();
    assert_eq!(
        keyholder.ask(Request::Hold(vec![sealed.clone()])).await,
        Ok(Answer::NotHeld(Vec::new()))
    );
    sealed
}

fn request(public_key: PublicKey, object: SignedObject, domain_type: u8) -> SignRequest {
    let mut domain = Root([0; 32]);
    domain.0[0] = domain_type;
    let signable = Signable { object, domain };
    let signing_root = signable.signing_root();
    SignRequest {
        public_key,
        signable,
        signing_root,
        is_agreed: true,
        priority: SignPriority::Middle,
    }
}

fn vote(public_key: PublicKey, source: u64, target: u64, head: u8) -> SignRequest {
    let root = Root([head; 32]);
    let source = (source, root);
    let object = SignedObject::Attestation {
        slot: 0,
        index: 0,
        beacon_block_root: root,
        source,
        target: (target, root),
    };
    request(public_key, object, 1)
}

async fn signs(keyholder: &Keyholder, request: SignRequest) -> Result<(), KeyholderError> {
    let Answer::Signature(signature) = keyholder.ask(Request::Sign(request)).await? else {
        panic!("no signature")
    };
    assert!(consigner_keys::verify(
        &request.public_key,
        &request.signing_root,
        &signature
    ));
    Ok(())
}

#[tokio::test]
async fn no_way_leads_to_a_second_vote() {
    let running = Running::start(Settings::default(), None);
    let keyholder = running.connect().await;
    let key = hold(&keyholder).await.public_key;
    let conflict = vote(key, 4, 5, 2);

    let (first, second) = tokio::join!(
        signs(&keyholder, vote(key, 4, 5, 1)),
        signs(&keyholder, conflict)
    );

    let double = Violation::DoubleVote {
        source_epoch: 4,
        target_epoch: 5,
        stored_source: 4,
    };
    assert_eq!(
        (first, second),
        (Ok(()), refused(Refusal::Slashable(key, double)))
    );
    assert_eq!(
        signs(&keyholder, vote(key, 4, 5, 1)).await,
        Ok(()),
        "a repeat"
    );

    let under_a_later_vote = SignRequest {
        signing_root: conflict.signing_root,
        ..vote(key, 5, 6, 2)
    };
    assert_eq!(
        signs(&keyholder, under_a_later_vote).await,
        refused(Refusal::WrongRoot(key))
    );

    let as_an_exit = request(
        key,
        SignedObject::Exit {
            epoch: 0,
            validator_index: 0,
        },
        1,
    );
    assert_eq!(
        signs(&keyholder, as_an_exit).await,
        refused(Refusal::WrongRoot(key))
    );

    for guarded in [0, 1, 4] {
        let bare = request(key, SignedObject::Other(Root([9; 32])), guarded);
        assert_eq!(
            signs(&keyholder, bare).await,
            refused(Refusal::NotAgreed(key))
        );
    }

    let unagreed = SignRequest {
        is_agreed: false,
        ..vote(key, 5, 6, 1)
    };
    assert_eq!(
        signs(&keyholder, unagreed).await,
        refused(Refusal::NotAgreed(key))
    );

    let randao = SignRequest {
        is_agreed: false,
        ..request(key, SignedObject::Other(Root([9; 32])), 2)
    };
    assert_eq!(signs(&keyholder, randao).await, Ok(()));

    // The watermarks outlast the key and the connection; the keys do not.
    keyholder.ask(Request::Release(key)).await.unwrap();
    assert_eq!(
        signs(&keyholder, randao).await,
        refused(Refusal::UnknownKey)
    );

    hold(&keyholder).await;
    let again = running.connect().await;
    assert_eq!(signs(&keyholder, randao).await, Err(KeyholderError::Gone));
    assert_eq!(signs(&again, randao).await, refused(Refusal::UnknownKey));
    hold(&again).await;
    assert_eq!(
        signs(&again, conflict).await,
        refused(Refusal::Slashable(key, double))
    );
}

#[tokio::test]
async fn keys_are_sealed_under_no_data_key_that_the_node_could_know() {
    let own = new_master_key();
    let running = Running::start(
        Settings {
            key_file_digest: Some(own.digest()),
            ..Settings::default()
        },
        None,
    );
    let keyholder = running.connect().await;
    let sealed = hold(&keyholder).await;

    let foreign = new_master_key();
    unlock(&keyholder, &foreign).await;
    assert_eq!(
        keyholder.ask(Request::NewDataKey(CLUSTER, None)).await,
        refused(Refusal::NoMasterKey)
    );
    let under_foreign = Request::NewDataKey(CLUSTER, Some(foreign.fingerprint()));
    assert_eq!(
        keyholder.ask(under_foreign).await,
        refused(Refusal::ForeignMasterKey)
    );

    let wrapped = foreign.new_data_key(&CLUSTER).unwrap().0;
    open(&keyholder, &wrapped).await;
    let key = sealed.public_key;
    let import =
        Parcel::of_secret(&key, &interop_secret(0), &keyholder.recipient().unwrap()).unwrap();
    for id in [sealed.data_key, wrapped.id] {
        assert_eq!(
            keyholder.ask(Request::Reseal(id, sealed.clone())).await,
            refused(Refusal::ForeignMasterKey)
        );
        assert_eq!(
            keyholder.ask(Request::Seal(id, key, import.clone())).await,
            refused(Refusal::ForeignMasterKey)
        );
    }

    unlock(&keyholder, &own).await;
    let Ok(Answer::DataKey(record)) = keyholder.ask(Request::NewDataKey(CLUSTER, None)).await
    else {
        panic!("none")
    };

    // The node's own secret under the same id, before and after.
    let impostor = PlainDataKey::new(record.id, CLUSTER, &[5; 32]);
    open_plain(&keyholder, &impostor).await;
    open(&keyholder, &record).await;
    open_plain(&keyholder, &impostor).await;

    for request in [
        Request::Reseal(record.id, sealed),
        Request::Seal(record.id, key, import),
    ] {
        let Ok(Answer::Sealed(sealed)) = keyholder.ask(request).await else {
            panic!("not sealed")
        };
        let secret =
            consigner_keys::unseal(&own.unwrap(&record, &CLUSTER).unwrap(), &CLUSTER, &sealed);
        assert_eq!(secret.unwrap().public_key(), key);
    }
}

#[tokio::test]
async fn strangers_and_broken_frames_are_refused_and_told_to_the_node() {
    let running = Running::start(Settings::default(), None);
    let keyholder = running.connect().await;

    let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let tell = || -> OnRefusal {
        let sender = sender.clone();
        Box::new(move |refusal, times| sender.send((*refusal, times)).unwrap())
    };
    keyholder.set_refusal_callback(tell());
    let key = hold(&keyholder).await.public_key;

    let stranger = running.connect_as(&new_key(), None).await.err().unwrap();
    assert!(
        matches!(stranger, ConnectError::Refused(Refusal::ForeignNode)),
        "{stranger}"
    );

    let mut plain = UnixStream::connect(running.path()).await.unwrap();
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let _closed = plain.read_to_end(&mut Vec::new()).await;
    assert_eq!(reports.recv().await, Some((Refusal::ForeignNode, 1)));
    assert_eq!(reports.recv().await, Some((Refusal::Handshake, 1)));

    assert_eq!(
        signs(&keyholder, vote(key, 1, 2, 1)).await,
        Ok(()),
        "the node was not disturbed"
    );

    for (bytes, refusal) in [
        ([0, 0, 0, 9, 1], Refusal::TruncatedFrame),
        ([0, 0, 0, 1, 1], Refusal::MalformedFrame),
    ] {
        let connect = async || {
            secure_and_attest(
                UnixStream::connect(running.path()).await.unwrap(),
                &running.node_key,
                None,
            )
            .await
        };

        let (mut stream, _) = connect().await.unwrap();
        stream.write_all(&bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        let _closed = stream.read_to_end(&mut Vec::new()).await;

        let (stream, identity) = connect().await.unwrap();
        let keyholder = Keyholder::new();
        keyholder.set_refusal_callback(tell());
        tokio::select! {
            why = keyholder.connect(stream, identity) => panic!("{why}"),
            report = reports.recv() => assert_eq!(report, Some((refusal, 1))),
        }
    }
}

#[tokio::test]
async fn a_node_does_not_believe_a_relay_with_a_true_document() {
    let root = TestRoot::new().unwrap();
    let expected = Expected {
        root: root.der(),
        pcr0: vec![[1; 48]],
        pcr8: None,
    };

    let process = Running::start(Settings::default(), None);
    let error = process
        .connect_as(&process.node_key, Some(&expected))
        .await
        .err()
        .unwrap();
    assert!(
        matches!(
            error,
            ConnectError::Distrusted(UntrustedKeyholder::NotAttested)
        ),
        "{error}"
    );

    let enclave = Running::start(
        Settings::default(),
        Some(TestNsm::new(&root, [1; 48], [0; 48]).unwrap()),
    );
    let identity = enclave
        .connect_as(&enclave.node_key, Some(&expected))
        .await
        .unwrap()
        .identity()
        .unwrap();
    let replayed = crate::identity::verify(&identity, &expected, &Root([0; 32]));
    assert_eq!(replayed.err(), Some(AttestationError::OtherNonce.into()));

    let (node_end, relay_end) = UnixStream::pair().unwrap();
    let relay = async {
        let mut from_node = new_key()
            .acceptor()
            .unwrap()
            .accept(relay_end)
            .await
            .unwrap();
        let stream = UnixStream::connect(enclave.path()).await.unwrap();
        let (mut to_enclave, _) = secure_and_attest(stream, &enclave.node_key, None)
            .await
            .unwrap();
        tokio::io::copy_bidirectional(&mut from_node, &mut to_enclave).await
    };

    tokio::select! {
        ended = relay => panic!("{ended:?}"),
        begun = secure_and_attest(node_end, &enclave.node_key, Some(&expected)) => {
            assert!(matches!(begun, Err(ConnectError::Distrusted(UntrustedKeyholder::OtherKeys))));
        }
    }
}

#[tokio::test]
async fn an_enclave_serves_only_under_a_role_and_only_under_the_one_that_its_image_names() {
    const ROLE: &str = "arn:aws:iam::123456789012:role/Webserver";
    let pcr3 = crate::attestation::measure_role(ROLE);
    assert!(hex::encode(pcr3).starts_with("78fce75db17cd4e0"));

    let root = TestRoot::new().unwrap();
    let expected = Expected {
        root: root.der(),
        pcr0: vec![[1; 48]],
        pcr8: None,
    };
    let refusal = async |settings: &Settings, pcr3| {
        let mut nsm = TestNsm::new(&root, [1; 48], [0; 48]).unwrap();
        nsm.pcr3 = pcr3;
        let enclave = Running::start(settings.clone(), Some(nsm));
        enclave
            .connect_as(&enclave.node_key, Some(&expected))
            .await
            .err()
            .map(|error| error.to_string())
    };

    let bound = Settings {
        host_role: Some(ROLE.to_owned()),
        ..Settings::default()
    };

    assert_eq!(refusal(&bound, pcr3).await, None);
    assert_eq!(
        refusal(&bound, [4; 48]).await,
        Some(Refusal::OtherRole.to_string())
    );
    assert_eq!(
        refusal(&Settings::default(), [0; 48]).await,
        Some(AttestationError::NoRole.to_string())
    );

    let without_the_setting = consigner_rules::codec::encode(&[None::<()>; 5]);
    assert_eq!(
        bound.digest(),
        crate::tls::sha256(&without_the_setting),
        "earlier images hand their keys over"
    );
}

#[tokio::test]
async fn secrets_go_only_to_the_signer_that_the_image_names_or_to_the_same_image() {
    use Refusal::{
        DebugEnclave, OldDocument, OtherRole, OtherSettings, UntrustedDocument, WrongMeasurement,
    };

    let root = TestRoot::new().unwrap();
    let foreign_root = TestRoot::new().unwrap();
    let unsigned = Settings {
        root_ca: Some(root.pem()),
        ..Settings::default()
    };
    let signed = Settings {
        signer: Some(hex::encode([8; 48])),
        ..unsigned.clone()
    };
    let for_leaked_key = Settings {
        key_file_digest: Some(new_master_key().digest()),
        ..signed.clone()
    };

    let receiver = consigner_keys::keyholder::ParcelKey::generate().unwrap();
    let attest = |settings: &Settings, nsm: TestNsm| {
        let user_data = [
            [0; 32],
            receiver.recipient().0.0,
            [0; 32],
            settings.digest().0,
        ]
        .concat();
        let dir = tempfile::tempdir().unwrap();
        let _serving = nsm.serve(&dir.path().join("nsm")).unwrap();
        Nsm::open(&dir.path().join("nsm"))
            .unwrap()
            .attest(&[1], &user_data, &[1])
            .unwrap()
    };

    let document =
        |settings: &Settings, root: &TestRoot, [pcr0, pcr8]: [u8; 2], clock_offset_ms| {
            let nsm = TestNsm::new(root, [pcr0; 48], [pcr8; 48]).unwrap();
            nsm.set_clock_offset_ms(clock_offset_ms);
            attest(settings, nsm)
        };

    let mut in_another_account = TestNsm::new(&root, [1; 48], [8; 48]).unwrap();
    in_another_account.pcr3 = [4; 48];
    let asking_the_signed = vec![
        (attest(&signed, in_another_account), Some(OtherRole)),
        (document(&signed, &root, [2, 8], 0), None),
        (document(&signed, &root, [2, 6], 0), Some(WrongMeasurement)),
        (
            document(&for_leaked_key, &root, [2, 8], 0),
            Some(OtherSettings),
        ),
    ];

    let asking_the_unsigned = vec![
        (document(&unsigned, &root, [1, 0], 0), None),
        (
            document(&unsigned, &root, [2, 0], 0),
            Some(WrongMeasurement),
        ),
        (
            document(&unsigned, &root, [2, 6], 0),
            Some(WrongMeasurement),
        ),
        (document(&unsigned, &root, [0, 0], 0), Some(DebugEnclave)),
        (
            document(&unsigned, &root, [1, 0], -600_000),
            Some(OldDocument),
        ),
        (
            document(&unsigned, &foreign_root, [1, 0], 0),
            Some(UntrustedDocument),
        ),
    ];

    let master_key = new_master_key();
    for (settings, askers) in [(signed, asking_the_signed), (unsigned, asking_the_unsigned)] {
        // The host has signed the giver's image anew, as signer 6.
        let running = Running::start(
            settings,
            Some(TestNsm::new(&root, [1; 48], [6; 48]).unwrap()),
        );
        let giver = running.connect().await;
        unlock(&giver, &master_key).await;

        for (number, (document, refusal)) in askers.into_iter().enumerate() {
            match (giver.ask(Request::HandOver(document.into())).await, refusal) {
                (Ok(Answer::HandOver(secrets)), None) => {
                    let opened = receiver.open_master_key(&secrets.master_keys[0]).unwrap();
                    assert_eq!(opened.digest(), master_key.digest());
                }
                (answer, refusal) => assert_eq!(answer.err(), refusal.map(Into::into), "{number}"),
            }
        }
    }
}
