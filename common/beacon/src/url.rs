//! Which URLs can name a beacon node.

use consigner_base::bail;
use consigner_base::error::Result;
use http::uri::Authority;

/// No message repeats the URL, which may hold a secret.
pub fn check_url(url: &str) -> Result<()> {
    const URL: &str = "a beacon node's URL";
    if url.contains('@') {
        bail!("{URL} cannot hold a user name or password: use a local proxy for those");
    }
    if url.contains(['?', '#']) {
        bail!("{URL} cannot hold a query or fragment: use a local proxy to add a query");
    }

    let Some(("http" | "https", rest)) = url.split_once("://") else {
        bail!("{URL} must begin with http:// or https://, as in http://localhost:5052");
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let is_valid = |other: Authority| {
        !other.host().is_empty() && (other.port().is_some() || other.host() == authority)
    };
    if !authority.parse().is_ok_and(is_valid) {
        bail!(
            "{URL} needs a valid host and port, as in http://localhost:5052; put commas between URLs"
        );
    }
    Ok(())
}
