//! Parses query strings.
//!
//! A query is not decoded as a form. That would make a space of the sign in `epochs=+5`, and could
//! not tell `cluster` from `cluster=`; released versions accept the one and distinguish the others.

/// The names and values of a query, in order. A bare name has an empty value.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The values that the query gives to `name`. A bare name gives none.
pub(crate) fn values<'q>(query: &'q str, name: &str) -> impl Iterator<Item = &'q str> {
    query
        .split('&')
        .filter_map(move |pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Whether the query has this parameter, which is given as `name=value`.
pub(crate) fn contains(query: &str, parameter: &str) -> bool {
    query.split('&').any(|pair| pair == parameter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_wire::SIGNER_STOPPED;

    #[test]
    fn an_empty_value_counts_and_a_bare_name_does_not() {
        let query = "cluster&cluster=&clusters=a&b=cluster=c&cluster=d";
        assert_eq!(values(query, "cluster").collect::<Vec<_>>(), ["", "d"]);
    }

    #[test]
    fn an_assertion_counts_only_as_a_parameter_of_its_own() {
        for query in ["signer_stopped=true", "a=1&&signer_stopped=true&b"] {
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
