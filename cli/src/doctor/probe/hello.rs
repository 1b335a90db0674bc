//! A `ClientHello` (RFC 5246, 7.4.1.2) that offers what rustls cannot: old versions and weak cipher
//! suites.

use std::net::IpAddr;

/// NULL, RC4, 3DES, AES-CBC with and without forward secrecy, AES-GCM without.
const SUITES_WEAK: &[u16] = &[
    0x0001, 0x0002, 0x003b, 0x0004, 0x0005, 0x000a, 0x002f, 0x0035, 0x003c, 0x003d, 0x009c, 0x009d,
    0xc007, 0xc008, 0xc009, 0xc00a, 0xc011, 0xc012, 0xc013, 0xc014, 0xc023, 0xc024, 0xc027, 0xc028,
];

/// x25519, secp256r1, secp384r1.
const GROUPS: &[u16] = &[0x001d, 0x0017, 0x0018];

/// ECDSA, Ed25519, RSA-PSS, RSA PKCS#1 and, for the old versions, SHA-1.
const SIGNATURES: &[u16] = &[
    0x0403, 0x0503, 0x0807, 0x0804, 0x0805, 0x0806, 0x0401, 0x0501, 0x0601, 0x0203, 0x0201,
];

// Extension numbers (IANA).
const SERVER_NAME: u16 = 0;
const SUPPORTED_GROUPS: u16 = 10;
const POINT_FORMATS: u16 = 11;
const SIGNATURE_ALGORITHMS: u16 = 13;
const EXTENDED_MASTER_SECRET: u16 = 23;

/// Builds a TLS record with the `ClientHello`. Its `random` field is a constant, which is fine
/// because the handshake is never completed.
pub fn weak_hello(version: u16, host: &str) -> Vec<u8> {
    let mut body = version.to_be_bytes().to_vec();
    body.extend([0x5a; 32]);
    // No session, so that nothing is resumed.
    body.push(0);
    body.extend(length_prefixed(&encode_u16s(SUITES_WEAK)));
    // No compression.
    body.extend([1, 0]);
    body.extend(length_prefixed(&extensions(host)));

    let mut message = vec![1, 0];
    message.extend(length_prefixed(&body));

    let mut record = vec![0x16, 3, 1];
    record.extend(length_prefixed(&message));
    record
}

fn extensions(host: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut add_extension = |number: u16, content: Vec<u8>| {
        bytes.extend(number.to_be_bytes());
        bytes.extend(length_prefixed(&content));
    };

    if host.parse::<IpAddr>().is_err() && !host.is_empty() {
        let mut name = vec![0];
        name.extend(length_prefixed(host.as_bytes()));
        add_extension(SERVER_NAME, length_prefixed(&name));
    }

    add_extension(SUPPORTED_GROUPS, length_prefixed(&encode_u16s(GROUPS)));
    add_extension(POINT_FORMATS, vec![1, 0]);
    add_extension(
        SIGNATURE_ALGORITHMS,
        length_prefixed(&encode_u16s(SIGNATURES)),
    );
    add_extension(EXTENDED_MASTER_SECRET, Vec::new());
    bytes
}

fn encode_u16s(numbers: &[u16]) -> Vec<u8> {
    numbers
        .iter()
        .flat_map(|number| number.to_be_bytes())
        .collect()
}

/// Prefixes `content` with its 16-bit length. Nothing is truncated in practice, because host names
/// are at most 253 bytes.
fn length_prefixed(content: &[u8]) -> Vec<u8> {
    let length = u16::try_from(content.len()).unwrap_or(u16::MAX);
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend_from_slice(&content[..usize::from(length)]);
    bytes
}
