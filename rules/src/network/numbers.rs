//! Parses numbers in a network file, which another YAML tool may have reformatted.

use super::{FAR_FUTURE_EPOCH, Network, Version};
use crate::primitives::{Epoch, decode_fixed};

/// The possible readings of a fork version. YAML treats `0x01017000` as a number and may rewrite it
/// as `16871424`.
#[derive(Clone, Copy)]
pub(super) struct VersionReadings {
    pub(super) hexadecimal: Option<Version>,
    pub(super) decimal: Option<Version>,
}

impl VersionReadings {
    pub(super) fn from_text(text: &str) -> Self {
        // Accept only the canonical decimal form: a tool that rewrote the number would not add a
        // sign or leading zeros.
        let number = text
            .parse::<u32>()
            .ok()
            .filter(|number| number.to_string() == text);
        Self {
            hexadecimal: decode_fixed(text).ok().map(Version),
            decimal: number.map(|number| Version(number.to_be_bytes())),
        }
    }

    /// Picks the intended reading. A text of eight digits is valid both as decimal and as
    /// hexadecimal, so the choice is inferred from `all_versions` in the file, which begins with
    /// the genesis version. Returns `None` if the text is invalid or stays ambiguous.
    pub(super) fn disambiguate(self, all_versions: &[&str]) -> Option<Version> {
        if self.hexadecimal.is_none() || self.decimal.is_none() {
            return self.hexadecimal.or(self.decimal);
        }

        let has_decimal_only_version = all_versions
            .iter()
            .any(|text| Self::from_text(text).hexadecimal.is_none());
        let looks_decimal = has_decimal_only_version || differ_in_first_byte(all_versions);
        let looks_hexadecimal = lacks_prefixes(all_versions);

        match (looks_decimal, looks_hexadecimal) {
            (true, false) => self.decimal,
            (false, true) => self.hexadecimal,
            (true, true) | (false, false) => None,
        }
    }
}

/// Whether these versions, read as decimal, differ from the genesis version only in their first
/// byte. Most networks number their forks that way.
fn differ_in_first_byte(all_versions: &[&str]) -> bool {
    let last_three_bytes = |text: &&str| {
        VersionReadings::from_text(text)
            .decimal
            .map(|Version([_, rest @ ..])| rest)
    };
    let [genesis, later @ ..] = all_versions else {
        return false;
    };

    !later.is_empty()
        && later.iter().all(|text| {
            text != genesis
                && last_three_bytes(text).is_some()
                && last_three_bytes(text) == last_three_bytes(genesis)
        })
}

/// Whether these are hexadecimal versions without `0x`.
fn lacks_prefixes(all_versions: &[&str]) -> bool {
    let [genesis, later @ ..] = all_versions else {
        return false;
    };

    let is_unprefixed_hex =
        |text: &&str| text.len() == 8 && VersionReadings::from_text(text).decimal.is_none();
    let mut builtin_networks = Network::NAMES
        .iter()
        .filter_map(|name| Network::by_name(name));
    let is_builtin_genesis_version = builtin_networks
        .any(|network| network.genesis_fork_version().to_string() == format!("0x{genesis}"));

    // Most networks number their forks in the first byte. In hexadecimal that changes only the
    // first two digits, whereas in decimal it changes every digit.
    let share_suffix = !later.is_empty()
        && later
            .iter()
            .all(|text| text != genesis && text.get(2..) == genesis.get(2..));

    all_versions.iter().any(is_unprefixed_hex)
        || (genesis.len() == 8 && (is_builtin_genesis_version || share_suffix))
}

/// Parses an integer, also if it was rewritten as a float.
pub(super) fn uint64(text: &str) -> Option<u64> {
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

/// Parses an epoch. A float cannot hold 2^64 - 1, so that value may appear rounded or as infinity.
pub(super) fn epoch(text: &str) -> Option<Epoch> {
    let is_rounded = text
        .parse::<f64>()
        .is_ok_and(|number| (1.8e19..1.9e19).contains(&number));
    let is_infinite = [".inf", "inf", "infinity"]
        .iter()
        .any(|word| word.eq_ignore_ascii_case(text));

    uint64(text).or((is_rounded || is_infinite).then_some(FAR_FUTURE_EPOCH))
}
