//! An image, booted in a virtual machine that is shaped like an enclave.
//!
//! | variable | names |
//! |---|---|
//! | `CONSIGNER_VM_KERNEL` | a kernel with virtio and FUSE built in, such as `linux-image-cloud-amd64` 6.12 |
//! | `CONSIGNER_VM_MODULES` | directories with its modules, separated by `:`; the first find counts |
//! | `CONSIGNER_VM_QEMU`, `CONSIGNER_VM_VSOCK` | `qemu-system-x86_64` and `vhost-device-vsock`, unless on the `PATH` |
//! | `CONSIGNER_VM_PROGRAM` | optional: the `consigner-enclave` of `deploy/enclave/build` |
//! | `CONSIGNER_VM_MACHINE` | optional: `microvm,acpi=off` names devices on the command line, as Nitro does |
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "tests"
)]

mod guest;
mod machine;

use consigner_keyholder::attestation::Expected;
use consigner_keyholder::connection::ConnectError;
use consigner_keyholder::testing::nsm::TestRoot;
use consigner_keyholder::tls::TlsKey;
use consigner_keyholder::{Settings, connection};
use consigner_keys::development::interop_secret;
use consigner_keys::keyholder::{
    Answer, DataKeySecret, Keyholder, KeyholderError, Parcel, Refusal, Request, SignRequest,
};
use consigner_keys::{LocalSealer, MasterKey, SignPriority};
use consigner_rules::primitives::ClusterId;
use consigner_rules::{PublicKey, Root, Signable, SignedObject};
use consigner_testkit::need;
use consigner_testkit::wait::Deadline;
use machine::{Machine, Tools};
use tokio::net::UnixStream;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Inside the machine, the calling test is its first process and does not return from here.
fn tools() -> Tools {
    guest::take_over();
    Tools::find().unwrap_or_else(|reason| need::missing("virtual-machine", reason))
}

#[tokio::test]
#[ignore = "needs QEMU and a kernel"]
async fn without_an_nsm_the_enclave_says_so_and_ends() {
    let tools = tools();
    let (image, _) = tools.contents(b"{}".to_vec()).pack(None).unwrap();

    let test = "without_an_nsm_the_enclave_says_so_and_ends";
    let mut machine = Machine::boot(&tools, test, &image, &TestRoot::new().unwrap(), None).await;
    machine.ended().await;

    assert!(machine.console().contains("cannot open /dev/nsm"));
}

#[tokio::test]
#[ignore = "needs QEMU and a kernel"]
async fn an_enclave_attests_signs_and_refuses_a_double_vote() {
    let tools = tools();
    let root = TestRoot::new().unwrap();
    let master_key = new_master_key();
    let settings = Settings {
        key_file_digest: Some(master_key.digest()),
        ..Settings::default()
    };

    let (image, measured) = tools
        .contents(serde_json::to_vec(&settings).unwrap())
        .pack(None)
        .unwrap();
    let test = "an_enclave_attests_signs_and_refuses_a_double_vote";
    let machine = Machine::boot(&tools, test, &image, &root, Some(measured)).await;

    let expected = Expected {
        root: root.der(),
        pcr0: vec![measured.pcr0],
        pcr8: None,
    };
    let node_key = TlsKey::from_pkcs8(&TlsKey::generate_pkcs8().unwrap()).unwrap();
    let bridge = machine.bridge();

    // The enclave generates its keys after the heartbeat, which under emulation can outlast an
    // attempt. So connect again, as a node does.
    let deadline = Deadline::default();
    let (stream, identity) = loop {
        let stream = UnixStream::connect(&bridge).await.unwrap();
        match connection::secure_and_attest(stream, &node_key, Some(&expected)).await {
            Err(ConnectError::Failed(error)) => deadline.pause(error).await,
            result => break result.unwrap(),
        }
    };

    let keyholder = Keyholder::new();
    tokio::select! {
        why = keyholder.connect(stream, identity) => panic!("{why}"),
        () = unlock_and_sign(&keyholder, &master_key) => {}
    }
}

async fn unlock_and_sign(keyholder: &Keyholder, master_key: &MasterKey) {
    let recipient = keyholder.recipient().unwrap();
    let unlock = |key| {
        keyholder.ask(Request::Unlock(
            Parcel::of_master_key(key, &recipient).unwrap(),
        ))
    };
    let new_data_key =
        |key: &MasterKey| keyholder.ask(Request::NewDataKey(CLUSTER, Some(key.fingerprint())));

    let other_key = new_master_key();
    unlock(&other_key).await.unwrap();
    assert_eq!(
        new_data_key(&other_key).await,
        Err(Refusal::ForeignMasterKey.into()),
        "the image's settings count"
    );

    unlock(master_key).await.unwrap();
    let Ok(Answer::DataKey(data_key)) = new_data_key(master_key).await else {
        panic!("no data key")
    };
    let id = data_key.id;
    keyholder
        .open_data_key(CLUSTER, id, DataKeySecret::Wrapped(data_key))
        .await
        .unwrap();

    let secret = interop_secret(0);
    let public_key = secret.public_key();
    let seal = Request::Seal(
        id,
        public_key,
        Parcel::of_secret(&public_key, &secret, &recipient).unwrap(),
    );
    let Ok(Answer::Sealed(sealed)) = keyholder.ask(seal).await else {
        panic!("not sealed")
    };
    assert_eq!(
        keyholder.ask(Request::Hold(vec![sealed])).await,
        Ok(Answer::NotHeld(Vec::new()))
    );

    let first = vote(public_key, 1);
    let Ok(Answer::Signature(signature)) = keyholder.ask(Request::Sign(first)).await else {
        panic!("not signed")
    };
    assert!(consigner_keys::verify(
        &public_key,
        &first.signing_root,
        &signature
    ));

    let second = keyholder.ask(Request::Sign(vote(public_key, 2))).await;
    assert!(
        matches!(second, Err(KeyholderError::Refused(Refusal::Slashable(..)))),
        "{second:?}"
    );
}

fn new_master_key() -> MasterKey {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("sealing.key");
    LocalSealer::create_key_file(&file).unwrap();
    MasterKey::from_key_file(&file).unwrap()
}

/// A vote for one target, whatever its head.
fn vote(public_key: PublicKey, head: u8) -> SignRequest {
    let root = Root([head; 32]);
    let object = SignedObject::Attestation {
        slot: 64,
        index: 0,
        beacon_block_root: root,
        source: (1, root),
        target: (2, root),
    };
    let signable = Signable {
        object,
        domain: Root(std::array::from_fn(|index| u8::from(index == 0))),
    };
    let signing_root = signable.signing_root();
    SignRequest {
        public_key,
        signable,
        signing_root,
        is_agreed: true,
        priority: SignPriority::default(),
    }
}
