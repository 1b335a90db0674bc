//! Parses query strings.

use std::borrow::Cow;

/// The decoded names and values of a query, in order.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    form_urlencoded::parse(query.as_bytes())
}

/// Whether the query has this parameter, which is given as `name=value`.
pub(crate) fn contains(query: &str, parameter: &str) -> bool {
    pairs(query).any(|(name, value)| parameter.split_once('=') == Some((&name, &value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::SIGNER_STOPPED;

    #[test]
    fn an_assertion_counts_only_as_a_parameter_of_its_own() {
        for query in [
            "signer_stopped=true",
            "a=1&&signer_stopped=true&b",
            "signer%5Fstopped=true",
        ] {
            assert!(contains(query, SIGNER_STOPPED), "{query}");
        }

        for query in [
            "",
            "signer_stopped",
            "signer_stopped=false",
            "signer_stopped=true1",
            "no_signer_stopped=true",
            "signer_stopped%3Dtrue",
            "a=signer_stopped=true",
            "a=1%26signer_stopped=true",
        ] {
            assert!(!contains(query, SIGNER_STOPPED), "{query}");
        }
    }
}
