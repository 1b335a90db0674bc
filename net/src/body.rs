//! Reads the body of a response, up to a limit.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};

/// `None` if the body is longer than `limit`. Calls `on_data` for each frame.
pub(crate) async fn read(mut body: Incoming, limit: usize, on_data: impl Fn()) -> hyper::Result<Option<Bytes>> {
    if body.size_hint().lower() > limit as u64 {
        return Ok(None);
    }
    let mut first = Bytes::new();
    let mut rest = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        on_data();
        if first.len() + rest.len() + data.len() > limit {
            return Ok(None);
        }
        // Most answers are one frame, which is handed on without a copy.
        if first.is_empty() && rest.is_empty() {
            first = data;
        } else {
            rest.extend_from_slice(&std::mem::take(&mut first));
            rest.extend_from_slice(&data);
        }
    }
    Ok(Some(if rest.is_empty() { first } else { rest.into() }))
}
