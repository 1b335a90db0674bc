//! "Did you mean" suggestions for unknown words.

/// A word longer than any known one is not a typo. Bounds the work on hostile input.
const WORD_CHARS_MAX: usize = 64;

/// Maximum number of candidates compared.
const CANDIDATES_MAX: usize = 1_024;

/// The known word closest to `word`, ignoring case, if it is close enough to be a typo.
#[must_use]
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word: String = word.to_lowercase().chars().take(WORD_CHARS_MAX).collect();
    let distance_max = (word.chars().count() / 3).max(2);

    known
        .take(CANDIDATES_MAX)
        .map(|candidate| {
            (
                strsim::levenshtein(&word, &candidate.to_lowercase()),
                candidate,
            )
        })
        .min()
        .filter(|(distance, _)| *distance <= distance_max)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn a_slip_is_recognised_and_another_word_is_not() {
        let known = || ["version", "hosts", "addresses", "ATTESTATION"].into_iter();
        for (word, expected) in [
            ("hsots", Some("hosts")),
            ("host", Some("hosts")),
            ("Version", Some("version")),
            ("attestation", Some("ATTESTATION")),
            ("ATTESTATON", Some("ATTESTATION")),
            ("adresses", Some("addresses")),
            ("clients", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, known()), expected, "{word}");
        }

        assert_eq!(
            nearest("abc", ["abd", "abc", "abe"].into_iter()),
            Some("abc")
        );
        assert_eq!(nearest("kitten", ["sitting"].into_iter()), None);
        assert_eq!(nearest("sittin", ["sitting"].into_iter()), Some("sitting"));
    }
}
