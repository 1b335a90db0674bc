//! Who may give orders to this host's holder of shares. Nothing here reads the replicated state.

use super::caller::Caller;
use crate::app::ListenerState;
use crate::error::ApiError;
use consigner_wire::THRESHOLD_MARK;
use http::HeaderMap;
use http::header::ORIGIN;

pub(crate) const NO_HOLDER: &str =
    "this node holds no shares: set keys.threshold.admins in its configuration, and restart it";

const FROM_BROWSER: &str = "a holder takes no orders from a browser (see Sec-Fetch-Site or Origin): use \
     the `consigner` command, and give browsers only a certificate with the role viewer";

/// Refuses even a page of the same origin. Its script comes from one host, and behind a balancer all
/// hosts are one origin, so that host could give orders to the others.
pub(super) fn refuse_browser(headers: &HeaderMap) -> Result<(), ApiError> {
    // A script can remove neither header. `Sec-Fetch-Mode` proves nothing: Node.js sends it too.
    if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
        return Err(ApiError::Forbidden(FROM_BROWSER.to_owned()));
    }
    Ok(())
}

pub(super) fn authorize_order(shared: &ListenerState, caller: &Caller) -> Result<(), ApiError> {
    let admins = shared.app.signer.holder_admins();
    let admins = admins.ok_or(ApiError::NotOffered(NO_HOLDER))?;

    let name = caller
        .certificate()
        .filter(|certificate| certificate.from_admin_ca && caller.has_threshold_mark())
        .and_then(|certificate| certificate.common_name.as_ref())
        .filter(|name| admins.contains(name));
    match name {
        Some(name) => shared.limiter.admit_order(name),
        None => Err(ApiError::Forbidden(format!(
            "a holder takes orders only with a certificate from admin-ca that has the URI \
             {THRESHOLD_MARK}, and whose common name is in keys.threshold.admins on this host"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_page_gives_orders_even_with_a_bearer_token() {
        for (name, value, is_refused) in [
            ("sec-fetch-site", "same-origin", true),
            ("sec-fetch-site", "none", true),
            ("origin", "https://localhost", true),
            ("origin", "null", true),
            ("sec-fetch-mode", "cors", false),
        ] {
            let request = http::Request::post("https://localhost/")
                .header("authorization", "Bearer x")
                .header(name, value)
                .body(())
                .unwrap();

            assert_eq!(
                refuse_browser(request.headers()).is_err(),
                is_refused,
                "{name}: {value}"
            );
        }
    }
}
