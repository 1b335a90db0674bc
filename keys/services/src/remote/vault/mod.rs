//! A client for HashiCorp Vault and OpenBao.

mod client;
mod errors;
mod login;
mod pinned;
mod session;
mod tls;

pub(crate) use client::Permission;
pub(crate) use errors::{is_deleted, is_empty_path, is_lagging, mentions};
pub(crate) use pinned::Pins;
pub(crate) use session::Session;

/// Whether a mount, name or folder is safe in a URL path: it cannot lead outside its parent.
pub(crate) fn is_safe_path(text: &str) -> bool {
    !text.is_empty()
        && !text.chars().any(char::is_control)
        && text
            .split('/')
            .all(|segment| !matches!(segment, "" | "." | ".."))
}
