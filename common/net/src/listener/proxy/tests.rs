use super::*;
use std::net::Ipv6Addr;

const V4: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0x30, 0x39, 0x23, 0x28];

fn v6(source: &str) -> Vec<u8> {
    let source: Ipv6Addr = source.parse().unwrap();
    let mut body = source.octets().to_vec();
    body.extend([0; 16]);
    body.extend([0x30, 0x39, 0x23, 0x28]);
    body
}

fn read_of(command: u8, family: u8, body: &[u8]) -> Result<Origin, HeaderError> {
    let length = u16::try_from(body.len()).unwrap().to_be_bytes();
    parse_origin(&[ppp::v2::PROTOCOL_PREFIX, &[command, family], &length, body].concat())
}

fn is_malformed(result: &Result<Origin, HeaderError>) -> bool {
    matches!(result, Err(HeaderError::Malformed(_)))
}

fn client(addr: &str) -> Result<Origin, HeaderError> {
    Ok(Origin::Client(addr.parse().unwrap()))
}

#[test]
fn names_the_client_of_both_families() {
    assert_eq!(read_of(0x21, 0x11, &V4), client("192.0.2.7:12345"));
    assert_eq!(
        read_of(0x21, 0x21, &v6("2001:db8::9")),
        client("[2001:db8::9]:12345")
    );
    assert_eq!(
        read_of(0x21, 0x21, &v6("::ffff:192.0.2.7")),
        client("192.0.2.7:12345"),
        "one client, one address"
    );
}

#[test]
fn extensions_are_skipped_if_whole() {
    let with = |extensions: &[u8]| read_of(0x21, 0x11, &[&V4, extensions].concat());
    assert_eq!(with(&[4, 0, 0]), client("192.0.2.7:12345"));
    assert_eq!(
        with(&[2, 0, 3, b'a', b'b', b'c', 4, 0, 1, 0]),
        client("192.0.2.7:12345")
    );

    for broken in [&[4][..], &[4, 0], &[4, 0, 1], &[2, 0xff, 0xff, 1]] {
        assert!(is_malformed(&with(broken)), "{broken:?}");
    }
}

#[test]
fn a_local_connection_is_the_balancers_own() {
    assert_eq!(read_of(0x20, 0x00, &[]), Ok(Origin::Local));
    for family in [0x00, 0x11, 0x21] {
        assert_eq!(read_of(0x20, family, &[0; 99]), Ok(Origin::Local));
    }
}

#[test]
fn everything_else_is_refused() {
    for command in [0x00, 0x10, 0x11, 0x22, 0x31, 0xff] {
        assert!(is_malformed(&read_of(command, 0x11, &V4)), "{command:#x}");
    }

    // No family, UDP and Unix sockets.
    for family in [0x00, 0x01, 0x10, 0x12, 0x22, 0x31, 0x32] {
        assert_eq!(
            read_of(0x21, family, &[0; 216]),
            Err(HeaderError::Family),
            "{family:#x}"
        );
    }

    for (family, length) in [(0x11, 0), (0x11, 11), (0x21, 12), (0x21, 35), (0x41, 216)] {
        assert!(is_malformed(&read_of(0x21, family, &vec![1; length])));
    }

    for source in [[0, 0, 0, 0], [224, 0, 0, 1], [255, 255, 255, 255]] {
        let mut body = V4;
        body[..4].copy_from_slice(&source);
        assert_eq!(
            read_of(0x21, 0x11, &body),
            Err(HeaderError::Address),
            "{source:?}"
        );
    }

    assert!(is_malformed(&parse_origin(b"PROXY TCP4 10.0.")));
}
