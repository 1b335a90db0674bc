//! BIP-39 mnemonics and their seeds.

use super::error::unreliable_machine_error;
use super::validator::ValidatorKeys;
use crate::bls::SecretKey;
use bip39::Language;
use consigner_base::error::{Context as _, Error};
use std::fmt;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use zeroize::Zeroizing;

/// Randomness of a new mnemonic: 256 bits, 24 words.
const ENTROPY_BYTES: usize = 32;
//= BIP-39: "PBKDF2 [...] derived key 512 bits (= 64 bytes)"
const SEED_BYTES: usize = 64;

/// A mnemonic whose checksum was verified; erased when dropped.
pub struct Mnemonic(bip39::Mnemonic);

impl Mnemonic {
    /// Generates 24 English words from the system's randomness.
    pub fn generate() -> Result<Self, Error> {
        let mut entropy = Zeroizing::new([0_u8; ENTROPY_BYTES]);
        getrandom::fill(entropy.as_mut_slice())
            .context("cannot get random bytes from the operating system")?;

        // The entropy has a valid BIP-39 length, so this cannot fail.
        bip39::Mnemonic::from_entropy(entropy.as_slice())
            .map(Self)
            .map_err(|error| mnemonic_error(&error))
    }

    /// Reads words of any of BIP-39's languages as people write them down: in any case, with any
    /// space or punctuation between them, numbered, or cut to their first four letters.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let lower = Zeroizing::new(normalize(text).to_lowercase());
        let words = extract_words(&lower)?;

        // Word lists overlap, so a mnemonic may be valid in several languages; its seed depends on
        // the words alone. The most useful error comes from the language that recognises the most
        // words.
        let mut best_error = bip39::Error::UnknownWord(0);
        for is_abbreviated in [false, true] {
            for language in Language::ALL {
                let full_words: Vec<&str> = words
                    .iter()
                    .map(|word| {
                        if is_abbreviated {
                            complete_word(word, *language)
                        } else {
                            word
                        }
                    })
                    .collect();
                match bip39::Mnemonic::parse_in_normalized(
                    *language,
                    &Zeroizing::new(full_words.join(" ")),
                ) {
                    Ok(mnemonic) => return Ok(Self(mnemonic)),
                    Err(error)
                        if recognised_word_count(&error) > recognised_word_count(&best_error) =>
                    {
                        best_error = error
                    }
                    Err(_) => {}
                }
            }
        }

        Err(mnemonic_error(&best_error))
    }

    /// The words, separated by spaces.
    #[must_use]
    pub fn words(&self) -> Zeroizing<String> {
        // Allocated up front: growing the string would leave copies behind.
        let bytes = self.0.words().map(|word| word.len() + 1).sum();
        let mut words = Zeroizing::new(String::with_capacity(bytes));
        for word in self.0.words() {
            if !words.is_empty() {
                words.push(' ');
            }
            words.push_str(word);
        }

        words
    }

    /// Derives the seed with a passphrase, which may be empty. A wrong passphrase cannot be
    /// detected; it just yields different keys.
    #[must_use]
    pub fn seed(&self, passphrase: &str) -> Seed {
        Seed(Zeroizing::new(
            self.0.to_seed_normalized(&normalize(passphrase)),
        ))
    }
}

impl fmt::Debug for Mnemonic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Mnemonic(hidden)")
    }
}

/// The root of all keys of a mnemonic; erased when dropped.
pub struct Seed(Zeroizing<[u8; SEED_BYTES]>);

impl Seed {
    /// The keys of one validator.
    pub fn validator(&self, index: u32) -> Result<ValidatorKeys, Error> {
        let master =
            SecretKey::derive_master(self.0.as_slice()).ok_or_else(unreliable_machine_error)?;
        ValidatorKeys::derive(&master, index).ok_or_else(unreliable_machine_error)
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Seed(hidden)")
    }
}

//= BIP-39: "the mnemonic sentence (in UTF-8 NFKD)", "the string "mnemonic" + passphrase (again in UTF-8 NFKD)"
fn normalize(text: &str) -> Zeroizing<String> {
    // As in `Password`: NFKD expands a byte to at most 11, so the string never grows and leaves no
    // copy.
    let mut normal = Zeroizing::new(String::with_capacity(text.len() * 11));
    normal.extend(text.nfkd());
    normal
}

/// Extracts the words in order. Numbered words are sorted by number, because they may have been
/// copied line by line from a card with two columns.
fn extract_words(text: &str) -> Result<Vec<&str>, Error> {
    let mut words = Vec::new();
    let mut number = None;
    for token in
        text.split(|character: char| !character.is_alphanumeric() && !is_combining_mark(character))
    {
        let word = token.trim_start_matches(|character: char| character.is_ascii_digit());
        let leading_digits = &token[..token.len() - word.len()];
        if let Ok(parsed) = leading_digits.parse::<usize>() {
            number = Some(parsed);
        }

        // Skip the label that `--show-mnemonic` prints. It is in no word list, so it cannot be a
        // real word.
        if !word.is_empty() && word != "mnemonic" {
            words.push((number.take(), word));
        }
    }

    if words.iter().any(|(number, _)| number.is_some()) {
        words.sort_by_key(|(number, _)| number.unwrap_or(usize::MAX));
        let occurs_once = |position: &usize| {
            words
                .iter()
                .filter(|(number, _)| *number == Some(*position))
                .count()
                == 1
        };
        if let Some(position) = (1..=words.len()).find(|position| !occurs_once(position)) {
            return Err(Error::new(format!(
                "the words of the mnemonic are numbered, but number {position} is missing or \
                 repeated: number all words, or none"
            )));
        }
    }

    Ok(words.into_iter().map(|(_, word)| word).collect())
}

//= BIP-39: "it's enough to type the first four letters to unambiguously identify the word"
fn complete_word(prefix: &str, language: Language) -> &str {
    let mut candidates = language
        .word_list()
        .iter()
        .filter(|word| word.starts_with(prefix));
    match (candidates.next(), candidates.next()) {
        (Some(word), None) if prefix.chars().count() >= 4 => word,
        _ => prefix,
    }
}

fn mnemonic_error(error: &bip39::Error) -> Error {
    Error::new(match *error {
        bip39::Error::BadWordCount(words) => {
            format!("a mnemonic has 12, 15, 18, 21 or 24 words, not {words}")
        }
        bip39::Error::UnknownWord(index) => {
            format!(
                "word {} of the mnemonic is not in the same BIP-39 word list as the words before \
                 it, or is not in any word list",
                index + 1
            )
        }
        bip39::Error::InvalidChecksum => {
            "the checksum of the mnemonic does not match: a word is wrong, or two are swapped"
                .to_owned()
        }
        // Unreachable: the entropy length is fixed, and the language is always given.
        bip39::Error::BadEntropyBitCount(_) | bip39::Error::AmbiguousLanguages(_) => {
            return unreliable_machine_error();
        }
    })
}

/// How many words were recognised before the error.
const fn recognised_word_count(error: &bip39::Error) -> usize {
    if let bip39::Error::UnknownWord(index) = error {
        *index
    } else {
        usize::MAX
    }
}

#[cfg(test)]
mod tests;
