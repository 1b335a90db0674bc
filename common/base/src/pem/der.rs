//! Minimal DER parsing, to check that an item is complete and to detect its kind.

pub(super) const BIT_STRING: u8 = 0x03;
const OID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;

/// Tag and content of the first element, and what follows it.
pub(super) fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    // A length is one byte below 0x80, or 0x80 + n followed by n big-endian bytes.
    let (length, rest) = match bytes.get(1..)?.split_first()? {
        (short @ 0..=0x7f, rest) => (usize::from(*short), rest),
        (long @ 0x81..=0x84, rest) => {
            let (digits, rest) = rest.split_at_checked(usize::from(long & 0x7f))?;
            let length: usize = digits
                .iter()
                .fold(0, |length, digit| length << 8 | usize::from(*digit));
            (length, rest)
        }
        _ => return None,
    };

    let (content, rest) = rest.split_at_checked(length)?;
    Some((bytes[0], content, rest))
}

/// The content of the SEQUENCE at the start, and what follows it.
pub(super) fn sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    element(bytes)
        .filter(|(tag, ..)| *tag == SEQUENCE)
        .map(|(_, content, rest)| (content, rest))
}

/// Whether an item's content is PKCS#7. Certificates, revocation lists and keys never start with an
/// object identifier; PKCS#7 does.
pub(super) fn is_pkcs7(item: &[u8]) -> bool {
    item.first() == Some(&OID)
}

/// Whether a binary certificate or revocation list starts anywhere in the bytes.
pub(super) fn contains_signed(bytes: &[u8]) -> bool {
    (0..bytes.len()).any(|at| bytes[at] == SEQUENCE && signature(&bytes[at..]).is_some())
}

/// Returns the signature if `bytes` starts with a signed structure. The whole structure is checked,
/// because a comment in another text encoding may start like DER.
fn signature(bytes: &[u8]) -> Option<&[u8]> {
    let (item, _) = sequence(bytes)?;
    let (_signed, rest) = sequence(item)?;
    let (_algorithm, rest) = sequence(rest)?;
    let (tag, signature, rest) = element(rest)?;
    (tag == BIT_STRING && rest.is_empty()).then_some(signature)
}
