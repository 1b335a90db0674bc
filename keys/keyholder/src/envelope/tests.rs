//! Envelopes of KMS, and altered ones.

use crate::envelope::{Envelope, RecipientKey};
use crate::testing::nsm::seal;

/// With the length and first bytes of their content; the second holds 32 bytes.
const REAL: [(&[u8], usize, &str); 3] = [
    (
        include_bytes!("../../tests/data/kms-envelope-1.ber"),
        16,
        "cc74adf65d973c8b",
    ),
    (
        include_bytes!("../../tests/data/kms-envelope-2.ber"),
        48,
        "70e5caaffd49ad24",
    ),
    (
        include_bytes!("../../tests/data/kms-envelope-3.ber"),
        16,
        "1f943eb0105c1b06",
    ),
];
/// Five elements of indefinite length end after the content.
const TRAILER: usize = 10;

#[test]
fn real_envelopes_are_read_whole_or_not_at_all() {
    for (ber, length, start) in REAL {
        let envelope = Envelope::parse(ber).unwrap();
        assert_eq!((envelope.key.len(), envelope.content.len()), (256, length));
        assert!(hex::encode(envelope.content).starts_with(start));
        assert!((0..ber.len()).all(|length| Envelope::parse(&ber[..length]).is_none()));
    }

    assert!(Envelope::parse(&[0x30, 0x80].repeat(3000)).is_none());
}

#[test]
fn an_envelope_opens_only_with_a_data_key_and_all_of_its_padding() {
    let key = RecipientKey::generate().unwrap();
    let sealed = seal(key.public_der(), &[7; 32]).unwrap();
    assert_eq!(key.open(&sealed).as_deref(), Some(&[7; 32]));

    // But for the key id, the encrypted key, the IV and the content, it has the bytes of a real
    // one.
    let real = REAL[1].0;
    assert_eq!(sealed.len(), real.len());
    for fixed in [0..33, 65..131, 387..415, 431..435, 483..493] {
        assert_eq!(sealed[fixed.clone()], real[fixed]);
    }
    assert_eq!(key.open(real), None, "it is for another key");

    for length in [0, 16, 31, 33, 47, 48] {
        assert_eq!(
            key.open(&seal(key.public_der(), &vec![7; length]).unwrap()),
            None,
            "{length} bytes"
        );
    }

    // A bit of the second block flips that bit of the padding. The last byte becomes 1 here, which
    // PKCS #7 accepts.
    let end = sealed.len() - TRAILER;
    for at in (end - 32..end).chain([131, 386]) {
        let mut altered = sealed.clone();
        altered[at] ^= 0x11;
        assert_eq!(key.open(&altered), None, "byte {at}");
    }
}
