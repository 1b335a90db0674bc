//! Opens the `CiphertextForRecipient` of AWS KMS: CMS EnvelopedData (RFC 5652) in BER, with
//! RSA-OAEP and AES-256-CBC.
//!
//! An envelope is not authenticated: anybody who knows the public key can make one, and the host
//! can alter one.

use aws_lc_rs::cipher::{AES_256, DecryptingKey, DecryptionContext, UnboundCipherKey};
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{
    KeySize, OAEP_SHA256_MGF1SHA256, OaepPrivateDecryptingKey, PrivateDecryptingKey,
};
use consigner_base::error::{Context as _, Error};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

pub(crate) const ENVELOPED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x03];
pub(crate) const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x07, 0x01];
pub(crate) const RSAES_OAEP: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x07];
pub(crate) const AES_256_CBC: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x01, 0x2a];

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const OCTETS: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The context-specific tag 0.
pub(crate) const CONTEXT_0: u8 = 0x80;
pub(crate) const CONTEXT_0_CONSTRUCTED: u8 = CONTEXT_0 | CONSTRUCTED;
const CONSTRUCTED: u8 = 0x20;
/// In place of a length: the element ends with two zeros.
pub(crate) const INDEFINITE: u8 = 0x80;

/// Real envelopes of a data key have about 500 bytes.
const ENVELOPE_BYTES_MAX: usize = 6144;
const NESTING_MAX: u8 = 8;
/// PKCS #7 pads 32 bytes with a whole block.
const PADDING: [u8; 16] = [16; 16];

/// The RSA key that KMS encrypts data keys to.
pub struct RecipientKey {
    private: OaepPrivateDecryptingKey,
    public_der: Vec<u8>,
}

impl RecipientKey {
    /// Makes a key of 2,048 bits.
    pub fn generate() -> Result<Self, Error> {
        let message = "cannot generate an RSA key";
        let private = PrivateDecryptingKey::generate(KeySize::Rsa2048)
            .ok()
            .context(message)?;
        let public_der = private
            .public_key()
            .as_der()
            .ok()
            .context(message)?
            .as_ref()
            .to_vec();

        Ok(Self {
            private: OaepPrivateDecryptingKey::new(private)
                .ok()
                .context(message)?,
            public_der,
        })
    }

    /// The subject public key info, for the attestation document.
    #[must_use]
    pub fn public_der(&self) -> &[u8] {
        &self.public_der
    }

    /// Decrypts the 32-byte secret in an envelope.
    ///
    /// Length and padding are fixed and all failures look the same, so altered envelopes do not
    /// create a padding oracle.
    #[must_use]
    pub fn open(&self, envelope: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
        let envelope = Envelope::parse(envelope)?;
        let mut content = Zeroizing::new(<[u8; 48]>::try_from(envelope.content).ok()?);

        let mut key_buffer = Zeroizing::new(vec![0; self.private.min_output_size()]);
        let aes_key = self
            .private
            .decrypt(&OAEP_SHA256_MGF1SHA256, envelope.key, &mut key_buffer, None)
            .ok()?;

        let aes_key = UnboundCipherKey::new(&AES_256, aes_key).ok()?;
        let cipher = DecryptingKey::cbc(aes_key).ok()?;
        cipher
            .decrypt(
                content.as_mut_slice(),
                DecryptionContext::Iv128(envelope.iv.into()),
            )
            .ok()?;

        let mut secret = Zeroizing::new([0; 32]);
        secret.copy_from_slice(&content[..32]);
        let has_valid_padding = bool::from(content[32..].ct_eq(&PADDING));
        has_valid_padding.then_some(secret)
    }
}

/// The encrypted parts of an envelope.
pub(crate) struct Envelope<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) iv: [u8; 16],
    pub(crate) content: Vec<u8>,
}

impl<'a> Envelope<'a> {
    pub(crate) fn parse(ber: &'a [u8]) -> Option<Self> {
        if ber.len() > ENVELOPE_BYTES_MAX {
            return None;
        }

        let mut data = Reader(ber)
            .enter_with_oid(ENVELOPED_DATA)?
            .enter(CONTEXT_0_CONSTRUCTED)?
            .enter(SEQUENCE)?;
        let _version = data.read_body(INTEGER)?;

        let mut recipient = data.enter(SET)?.enter(SEQUENCE)?;
        let _version = recipient.read_body(INTEGER)?;
        let _key_id = recipient.read_element()?;
        // The OAEP parameters need no check: with any hash but SHA-256, decryption fails.
        recipient.enter_with_oid(RSAES_OAEP)?;
        let key = recipient.read_body(OCTETS)?;

        let mut encrypted = data.enter_with_oid(DATA)?;
        let iv = encrypted
            .enter_with_oid(AES_256_CBC)?
            .read_body(OCTETS)?
            .try_into()
            .ok()?;

        // KMS sends the content whole or in pieces.
        let content = match encrypted.read_element()? {
            (CONTEXT_0, whole) => whole.to_vec(),
            (CONTEXT_0_CONSTRUCTED, pieces) => Reader(pieces).concat_octet_strings()?,
            _ => return None,
        };
        Some(Self { key, iv, content })
    }
}

/// Reads BER elements in their order.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// The tag and body of the next element.
    fn read_element(&mut self) -> Option<(u8, &'a [u8])> {
        self.read_element_at_depth(0)
    }

    fn read_body(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.read_element()
            .filter(|(found, _)| *found == tag)
            .map(|(_, body)| body)
    }

    fn enter(&mut self, tag: u8) -> Option<Self> {
        self.read_body(tag).map(Self)
    }

    /// The rest of a sequence that begins with this object identifier.
    fn enter_with_oid(&mut self, oid: &[u8]) -> Option<Self> {
        let mut sequence = self.enter(SEQUENCE)?;
        (sequence.read_body(OID)? == oid).then_some(sequence)
    }

    /// Concatenates the remaining octet strings.
    fn concat_octet_strings(mut self) -> Option<Vec<u8>> {
        let mut whole = Vec::new();
        while !self.0.is_empty() {
            whole.extend_from_slice(self.read_body(OCTETS)?);
        }
        Some(whole)
    }

    fn read_element_at_depth(&mut self, depth: u8) -> Option<(u8, &'a [u8])> {
        let tag = self.read_byte()?;
        let length = match self.read_byte()? {
            INDEFINITE if tag & CONSTRUCTED != 0 && depth < NESTING_MAX => {
                let start = self.0;
                while !self.0.starts_with(&[0, 0]) {
                    self.read_element_at_depth(depth + 1)?;
                }
                let body = &start[..start.len() - self.0.len()];
                self.0 = &self.0[2..];
                return Some((tag, body));
            }
            short @ 0..0x80 => short.into(),
            0x81 => self.read_byte()?.into(),
            0x82 => u16::from_be_bytes([self.read_byte()?, self.read_byte()?]).into(),
            _ => return None,
        };
        Some((tag, self.0.split_off(..length)?))
    }

    fn read_byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }
}

#[cfg(test)]
mod tests;
