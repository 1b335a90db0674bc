//! The target of a request before its path is normalised.

use http::Uri;
use http::uri::PathAndQuery;

/// The path and query exactly as the client sent them, for use in a redirect.
#[derive(Debug, Clone)]
pub(crate) struct OriginalTarget(pub(crate) PathAndQuery);

impl OriginalTarget {
    pub(crate) fn of(uri: &Uri) -> Self {
        Self(
            uri.path_and_query()
                .cloned()
                .unwrap_or_else(|| PathAndQuery::from_static("/")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_asked_keeps_its_slashes_and_query() {
        assert_eq!(
            OriginalTarget::of(&"https://localhost/a//b/?q=1".parse().unwrap())
                .0
                .as_str(),
            "/a//b/?q=1"
        );
    }
}
