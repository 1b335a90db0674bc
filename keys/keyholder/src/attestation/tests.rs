//! Documents of AWS and of the test device, and the way to the device.

use crate::attestation::{AttestationError, Expected, Pcr, aws_root, read_unverified, verify};
use crate::nsm::Nsm;
use crate::testing::nsm::{TestNsm, TestRoot};
use aws_lc_rs::digest::{SHA256, digest};
use consigner_base::time::now_ms;
use std::io::ErrorKind;

const REAL: &[u8] = include_bytes!("../../tests/data/attestation.cose");
const REAL_MS: u64 = 1_736_179_625_472;
const MINUTE_MS: u64 = 60_000;

fn under(root: Vec<u8>) -> Expected {
    Expected {
        root,
        pcr0: Vec::new(),
        pcr8: None,
    }
}

fn document_of(device: &TestNsm) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let _serving = device.serve(&dir.path().join("nsm")).unwrap();
    Nsm::open(&dir.path().join("nsm"))
        .unwrap()
        .attest(b"nonce", b"data", b"key")
        .unwrap()
}

#[test]
fn the_root_has_the_fingerprint_that_aws_publishes() {
    let fingerprint = hex::encode(digest(&SHA256, &aws_root()));
    assert_eq!(
        fingerprint,
        "641a0321a3e244efe456463195d606317ed7cdcc3c1756e09893f3c68f79bb5b"
    );
}

#[test]
fn a_real_document_holds_at_its_own_time_and_under_its_own_root() {
    let aws = under(aws_root());
    let document = verify(REAL, &aws, None, REAL_MS).unwrap();
    assert_eq!(
        document.module_id,
        "i-0bee92034f3d60691-enc01943c5eaab3ad6a"
    );
    assert_eq!(document.timestamp_ms, REAL_MS);
    assert!(hex::encode(document.pcr0).starts_with("8bb159f202bb95d6"));
    assert_eq!(
        (
            document.pcr8,
            document.public_key.len(),
            document.user_data.len()
        ),
        ([0; 48], 294, 0)
    );

    assert_eq!(read_unverified(REAL).as_ref(), Ok(&document));
    assert_eq!(
        verify(&[&[0xd2], REAL].concat(), &aws, None, REAL_MS),
        Ok(document),
        "with the tag of COSE_Sign1"
    );

    let at = |now_ms| verify(REAL, &aws, None, now_ms).err();
    assert_eq!(at(REAL_MS + 5 * MINUTE_MS), None);
    assert_eq!(at(REAL_MS - 5 * MINUTE_MS), None);
    assert_eq!(
        at(REAL_MS + 5 * MINUTE_MS + 1),
        Some(AttestationError::TooOld(301))
    );
    assert_eq!(
        at(REAL_MS - 6 * MINUTE_MS),
        Some(AttestationError::FromTheFuture(360))
    );
    assert_eq!(at(now_ms()), Some(AttestationError::ExpiredChain));

    assert_eq!(
        verify(REAL, &aws, Some(b""), REAL_MS),
        Err(AttestationError::OtherNonce)
    );

    let other = under(TestRoot::new().unwrap().der());
    assert_eq!(
        verify(REAL, &other, None, REAL_MS),
        Err(AttestationError::ForeignChain)
    );
    assert_eq!(
        verify(REAL, &under(b"text".to_vec()), None, REAL_MS),
        Err(AttestationError::BadRoot)
    );
}

#[test]
fn a_damaged_document_is_refused() {
    let aws = under(aws_root());
    let refusal = |signed: &[u8]| verify(signed, &aws, None, REAL_MS).unwrap_err();
    for length in 0..REAL.len() {
        assert_eq!(
            refusal(&REAL[..length]),
            AttestationError::Malformed,
            "{length} bytes"
        );
    }

    for at in (0..16).chain((16..REAL.len()).step_by(23)) {
        let mut flipped = REAL.to_vec();
        flipped[at] ^= 1 << (at % 8);
        assert!(
            matches!(
                refusal(&flipped),
                AttestationError::Malformed | AttestationError::BadSignature
            ),
            "{at}"
        );
    }

    let longer = [REAL, &[0]].concat();
    let huge_array = [0x9b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    let huge_bytes = [0x84, 0x5b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    for signed in [
        &longer[..],
        &[0x81; 16_000],
        &[0xd2; 16_000],
        &huge_array,
        &huge_bytes,
    ] {
        assert_eq!(refusal(signed), AttestationError::Malformed);
    }
}

#[test]
fn only_the_expected_measurements_pass() {
    let root = TestRoot::new().unwrap();
    let refusal = |pcr0: u8, pcr8: u8, accepted: &[u8], signer: Option<u8>| {
        let pcr = |byte: u8| -> Pcr { [byte; 48] };
        let expected = Expected {
            root: root.der(),
            pcr0: accepted.iter().copied().map(pcr).collect(),
            pcr8: signer.map(pcr),
        };
        let signed = document_of(&TestNsm::new(&root, pcr(pcr0), pcr(pcr8)).unwrap());
        verify(&signed, &expected, Some(b"nonce"), now_ms()).err()
    };

    assert_eq!(refusal(1, 8, &[2, 1], Some(8)), None);
    assert_eq!(refusal(1, 8, &[], Some(8)), None);
    assert_eq!(refusal(1, 0, &[1], None), None);

    assert_eq!(
        refusal(3, 8, &[2, 1], Some(8)),
        Some(AttestationError::WrongPcr0([3; 48]))
    );
    assert_eq!(
        refusal(1, 9, &[1], Some(8)),
        Some(AttestationError::WrongPcr8([9; 48]))
    );
    assert_eq!(
        refusal(1, 0, &[1], Some(0)),
        Some(AttestationError::Unsigned)
    );
    assert_eq!(
        refusal(0, 0, &[], None),
        Some(AttestationError::DebugEnclave)
    );
    assert_eq!(
        refusal(0, 8, &[0], Some(8)),
        Some(AttestationError::DebugEnclave)
    );
}

#[test]
fn the_test_device_signs_what_it_is_asked_under_a_saved_root() {
    let dir = tempfile::tempdir().unwrap();
    let root = TestRoot::new().unwrap();
    root.save(&dir.path().join("root")).unwrap();
    let read = TestRoot::read(&dir.path().join("root")).unwrap();
    assert_eq!(read.pem(), root.pem());

    let device = TestNsm::new(&read, [1; 48], [8; 48]).unwrap();
    let signed = document_of(&device);
    let document = verify(&signed, &under(root.der()), Some(b"nonce"), now_ms()).unwrap();
    assert_eq!(
        (&document.user_data[..], &document.public_key[..]),
        (&b"data"[..], &b"key"[..])
    );

    assert_eq!(
        verify(&signed, &under(root.der()), Some(b"other"), now_ms()),
        Err(AttestationError::OtherNonce)
    );

    // Roots of one name differ by their keys.
    for other in [aws_root(), TestRoot::new().unwrap().der()] {
        assert_eq!(
            verify(&signed, &under(other), None, now_ms()),
            Err(AttestationError::ForeignChain)
        );
    }

    device.set_clock_offset_ms(-600_000);
    assert_eq!(
        verify(&document_of(&device), &under(root.der()), None, now_ms())
            .unwrap_err()
            .label(),
        "old_document"
    );
}

#[test]
fn the_device_is_asked_in_the_encoding_of_aws() {
    let device = TestNsm::new(&TestRoot::new().unwrap(), [1; 48], [8; 48]).unwrap();
    let response =
        device.answer(b"\xa1\x6bAttestation\xa3\x69user_data\xf6\x65nonce\x41n\x6apublic_key\xf6");
    assert!(response.starts_with(b"\xa1\x6bAttestation\xa1\x68document\x59"));

    assert_eq!(
        device.answer(b"\x69GetRandom"),
        b"\xa1\x65Error\x70InvalidOperation"
    );
}

#[test]
fn failures_of_the_device_are_told() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("nsm");
    let serving = TestNsm::new(&TestRoot::new().unwrap(), [1; 48], [8; 48])
        .unwrap()
        .serve(&path)
        .unwrap();
    let first = Nsm::open(&path).unwrap();
    let second = Nsm::open(&path).unwrap();

    assert!(
        second
            .attest(&[0; 513], b"", b"")
            .unwrap_err()
            .to_string()
            .contains("InputTooLarge")
    );
    assert!(second.attest(b"", b"", b"").is_ok() && first.attest(b"", b"", b"").is_ok());

    drop(serving);
    assert!(first.attest(b"", b"", b"").is_err());
    assert_eq!(
        first.attest(b"", b"", b"").unwrap_err().kind(),
        ErrorKind::NotConnected
    );

    assert_eq!(Nsm::open(&path).unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(
        Nsm::open(dir.path()).unwrap_err().kind(),
        ErrorKind::InvalidInput
    );
}
