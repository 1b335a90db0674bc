//! Refuses cross-site browser requests, but for links to the status page.

use consigner_wire::path;
use http::Method;
use http::request::Parts;

pub(super) const CROSS_SITE: &str = "cross-site request refused: another site made a browser send this request (see \
     Sec-Fetch-Site or Origin); other sites may only link to /admin/status";

pub(super) fn is_cross_site(parts: &Parts) -> bool {
    let path = parts.uri.path();
    let is_link_to_page = matches!(parts.method, Method::GET | Method::HEAD)
        && (path == path::STATUS_PAGE || path::TO_STATUS_PAGE.contains(&path))
        && parts
            .headers
            .get("sec-fetch-dest")
            .is_some_and(|dest| dest == "document");

    consigner_net::cross_site::is_cross_site(parts) && !is_link_to_page
}
