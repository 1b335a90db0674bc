//! The decrypted content of a Prysm wallet: `{"private_keys": [base64...], "public_keys":
//! [base64...]}`.

use super::error::SourceError;
use super::{Candidate, Material};
use crate::bls::SecretKey;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consigner_rules::PublicKey;
use serde::Deserialize;
use zeroize::Zeroizing;

/// Borrowed from the decrypted bytes, so no copy of a secret is left behind.
#[derive(Deserialize)]
struct Accounts<'p> {
    #[serde(borrow)]
    private_keys: Vec<&'p str>,
    #[serde(borrow)]
    public_keys: Vec<&'p str>,
}

/// The keys in the order of the wallet, each checked against its public key.
pub(super) fn read(origin: &str, payload: &[u8]) -> Result<Vec<Candidate>, SourceError> {
    let accounts: Accounts<'_> = serde_json::from_slice(payload).map_err(|error| {
        // Only the position: serde's message quotes parts of the text.
        let position = format!("line {} column {}", error.line(), error.column());
        unusable_wallet_error(&format!(
            "not a list of private_keys and public_keys ({position})"
        ))
    })?;

    let private_count = accounts.private_keys.len();
    let public_count = accounts.public_keys.len();
    if private_count != public_count {
        return Err(unusable_wallet_error(&format!(
            "{private_count} private keys, but {public_count} public keys"
        )));
    }
    if private_count == 0 {
        return Err(unusable_wallet_error("it holds no key"));
    }

    let pairs = accounts.private_keys.iter().zip(&accounts.public_keys);
    Ok(pairs
        .map(|(secret, public_key)| read_account(origin, secret, public_key))
        .collect())
}

fn unusable_wallet_error(reason: &str) -> SourceError {
    SourceError::Invalid(format!(
        "the decrypted Prysm wallet is not usable: {reason}"
    ))
}

fn read_account(origin: &str, secret: &str, encoded_public_key: &str) -> Candidate {
    let mut public_key = [0_u8; PublicKey::LENGTH];
    let declared_key = match STANDARD.decode_slice(encoded_public_key, &mut public_key) {
        Ok(PublicKey::LENGTH) => Some(PublicKey(public_key)),
        Ok(_) | Err(_) => None,
    };
    Candidate::new(
        origin,
        declared_key,
        read_secret(secret, declared_key).map_or_else(Material::Failed, Material::Raw),
    )
}

fn read_secret(text: &str, declared_key: Option<PublicKey>) -> Result<SecretKey, SourceError> {
    let declared_key = declared_key
        .ok_or_else(|| unusable_wallet_error("a public key is not 48 bytes of base64"))?;
    let mut bytes = Zeroizing::new([0_u8; 32]);
    match STANDARD.decode_slice(text, bytes.as_mut_slice()) {
        Ok(32) => {}
        Ok(_) | Err(_) => {
            return Err(unusable_wallet_error(
                "a private key is not 32 bytes of base64",
            ));
        }
    }

    let secret = SecretKey::from_bytes(&bytes)?;
    let actual = secret.public_key();
    if actual == declared_key {
        Ok(secret)
    } else {
        Err(SourceError::wrong_public_key(declared_key, actual))
    }
}

#[cfg(test)]
mod tests;
