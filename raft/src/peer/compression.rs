//! Compresses the calls and answers of a burst, as HTTP does: only for a peer whose headers accept that.
//!
//! A burst's intents differ in little but their keys, so they shrink to two fifths. They then cross a long
//! link in fewer round trips, and do not overflow the queue of a thin one.

use super::wire;
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue};
use std::io;
use std::ops::RangeInclusive;

const ZSTD: HeaderValue = HeaderValue::from_static("zstd");

/// For every call and answer. 0.5.0 does not send it.
pub const ACCEPTED: (HeaderName, HeaderValue) = (ACCEPT_ENCODING, ZSTD);

/// Smaller bodies take one round trip anyway. Larger ones are mostly sealed keys, which do not shrink.
const BODY_BYTES: RangeInclusive<usize> = (4 << 10)..=(256 << 10);

const LEVEL: i32 = 1;

pub fn is_accepted(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT_ENCODING) == Some(&ZSTD)
}

/// Compresses the body of a call to `path`, or of its answer, if that is worth it.
pub fn compress(path: &str, body: Bytes, headers: &mut Vec<(HeaderName, HeaderValue)>) -> Bytes {
    if ![wire::APPEND, wire::AUTHORIZE].contains(&path) || !BODY_BYTES.contains(&body.len()) {
        return body;
    }
    let Ok(compressed) = zstd::bulk::compress(&body, LEVEL) else {
        return body;
    };
    headers.push((CONTENT_ENCODING, ZSTD));
    compressed.into()
}

pub fn decompress(body: Bytes, headers: &HeaderMap) -> io::Result<Bytes> {
    if headers.get(CONTENT_ENCODING) != Some(&ZSTD) {
        return Ok(body);
    }
    Ok(zstd::bulk::decompress(&body, *BODY_BYTES.end())?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_burst_is_compressed_and_no_body_grows_past_the_limit() {
        let largest = *BODY_BYTES.end();
        for (path, bytes, is_compressed) in [
            (wire::APPEND, largest, true),
            (wire::AUTHORIZE, 40_000, true),
            (wire::AUTHORIZE, 200, false),
            (wire::APPEND, largest + 1, false),
            (wire::HOLDER, 40_000, false),
        ] {
            let body = Bytes::from(vec![7; bytes]);
            let mut headers = Vec::new();
            let sent = compress(path, body.clone(), &mut headers);
            assert_eq!(sent.len() < bytes, is_compressed, "{path}, {bytes}");
            let received = decompress(sent, &headers.into_iter().collect());
            assert_eq!(received.unwrap(), body);
        }

        let too_large = zstd::bulk::compress(&vec![7; largest + 1], LEVEL).unwrap();
        let headers = [(CONTENT_ENCODING, ZSTD)].into_iter().collect();
        assert!(decompress(too_large.into(), &headers).is_err());
    }
}
