//! Parses the secrets of all key services: one raw key per line, as Web3Signer reads them.

use consigner_base::error::Error;
use consigner_keys::bls::SecretKey;
use consigner_keys::source::{Candidate, SourceError};

/// Keeps a mistyped filter from fetching all secrets of a company.
pub(super) const SECRETS_MAX: usize = 200_000;

/// One candidate for each line that is not blank; a line that is not a key becomes a failed one.
pub(super) fn parse_keys(origin: &str, text: &str) -> Vec<Candidate> {
    let lines: Vec<(usize, &str)> = text
        .lines()
        .map(str::trim)
        .enumerate()
        .filter(|(_, line)| !line.is_empty())
        .collect();
    if lines.is_empty() {
        return vec![invalid_candidate(origin, "the secret is empty")];
    }

    let has_several_lines = lines.len() > 1;
    let to_candidate = |(index, line): (usize, &str)| {
        let origin = if has_several_lines {
            format!("{origin}, line {}", index + 1)
        } else {
            origin.to_owned()
        };
        match line.parse::<SecretKey>() {
            Ok(secret) => Candidate::raw(origin, secret),
            Err(error) => Candidate::failed(origin, None, error.into()),
        }
    };

    lines.into_iter().map(to_candidate).collect()
}

pub(super) fn invalid_candidate(origin: &str, problem: &str) -> Candidate {
    Candidate::failed(origin, None, SourceError::invalid(problem))
}

pub(super) fn setup_error(error: Error) -> SourceError {
    SourceError::Invalid(format!("setting up the client failed: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consigner_keys::source::Material;

    fn fails_with(candidate: &Candidate, reason: &str) -> bool {
        matches!(&candidate.material, Material::Failed(error) if error.to_string().starts_with(reason))
    }

    #[test]
    fn every_line_is_a_key_or_says_why_not() {
        let key = |index: u64| format!("{index:064x}");
        let text = format!(
            "0x{}\r\n\n  {}  \nnonsense\n{}\n",
            key(1),
            key(2),
            "0".repeat(64)
        );

        let candidates = parse_keys("secret a", &text);
        let origins: Vec<&str> = candidates
            .iter()
            .map(|candidate| candidate.origin.as_str())
            .collect();
        assert_eq!(
            origins,
            [
                "secret a, line 1",
                "secret a, line 3",
                "secret a, line 4",
                "secret a, line 5"
            ]
        );

        let public_keys: Vec<_> = candidates
            .iter()
            .map(|candidate| candidate.public_key)
            .collect();
        let [one, two] =
            [1, 2].map(|index| Some(key(index).parse::<SecretKey>().unwrap().public_key()));
        assert_eq!(public_keys, [one, two, None, None]);
        for candidate in &candidates[2..] {
            assert!(
                fails_with(candidate, "the secret is not usable"),
                "{candidate:?}"
            );
        }

        assert_eq!(parse_keys("b", &key(3))[0].origin, "b");
        for blank in ["", "\n", "  \r\n\t"] {
            assert!(fails_with(
                &parse_keys("c", blank)[0],
                "the secret is empty"
            ));
        }
    }
}
