//! JSON bodies, all with the same content type.

use axum::response::{IntoResponse, Response};
use consigner_net::wire::JSON;
use http::header::CONTENT_TYPE;
use serde::Serialize;

/// A value as the body of an answer. Unlike axum's it names the charset, as Web3Signer does.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, JSON)], axum::Json(self.0)).into_response()
    }
}
