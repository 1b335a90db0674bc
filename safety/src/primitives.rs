//! The basic types: fixed-length byte strings with their `0x` hexadecimal text form, positions in
//! the Raft log, and a cluster's identity.
//!
//! Public keys are not checked to be on the curve: an invalid one is simply never found.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

/// A slot number (consensus specification: `Slot`, 12 s on mainnet).
pub type Slot = u64;
/// An epoch number (consensus specification: `Epoch`, 32 slots on mainnet).
pub type Epoch = u64;

/// Stands for the id of a node of which only the address is known.
pub const UNKNOWN_NODE: u64 = 0;

/// Invalid hexadecimal text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HexError {
    /// The text does not encode `expected` bytes.
    #[error("expected {expected} bytes of hexadecimal, got {got} characters")]
    Length {
        /// Bytes that the type holds.
        expected: usize,
        /// Hexadecimal characters found, without the `0x`.
        got: usize,
    },
    /// The text holds a character outside `0-9a-fA-F`.
    #[error("not hexadecimal")]
    Digit,
}

/// Decodes hexadecimal of exactly `N` bytes; the prefix `0x` is optional and letters may have
/// either case.
pub fn decode_fixed<const N: usize>(text: &str) -> Result<[u8; N], HexError> {
    let digits = text
        .strip_prefix("0x")
        .or_else(|| text.strip_prefix("0X"))
        .unwrap_or(text);

    if digits.len() != 2 * N {
        return Err(HexError::Length {
            expected: N,
            got: digits.len(),
        });
    }

    let mut bytes = [0_u8; N];
    hex::decode_to_slice(digits, &mut bytes).map_err(|_| HexError::Digit)?;
    Ok(bytes)
}

macro_rules! byte_string {
    ($(#[$doc:meta])* $name:ident, $length:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub [u8; $length]);

        impl $name {
            /// Length in bytes.
            pub const LENGTH: usize = $length;

            /// The raw bytes.
            #[must_use]
            pub const fn as_bytes(&self) -> &[u8; $length] {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                // Written in one piece, so that a string grows once.
                let mut text = [b'0'; 2 + 2 * $length];
                text[1] = b'x';
                hex::encode_to_slice(self.0, &mut text[2..]).map_err(|_| fmt::Error)?;
                formatter.write_str(std::str::from_utf8(&text).map_err(|_| fmt::Error)?)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{self}")
            }
        }

        impl std::str::FromStr for $name {
            type Err = HexError;

            fn from_str(text: &str) -> Result<Self, HexError> {
                decode_fixed(text).map(Self)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Visitor;
                impl de::Visitor<'_> for Visitor {
                    type Value = $name;

                    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                        write!(formatter, "{} bytes as 0x-prefixed hexadecimal", $length)
                    }

                    fn visit_str<E: de::Error>(self, text: &str) -> Result<$name, E> {
                        text.parse().map_err(E::custom)
                    }

                    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<$name, E> {
                        bytes.try_into().map($name).map_err(|_| E::invalid_length(bytes.len(), &self))
                    }
                }
                if deserializer.is_human_readable() {
                    deserializer.deserialize_str(Visitor)
                } else {
                    deserializer.deserialize_bytes(Visitor)
                }
            }
        }
    };
}

byte_string!(
    /// A validator's BLS public key in compressed form (consensus specification: `BLSPubkey`).
    PublicKey,
    48
);
byte_string!(
    /// A 32-byte hash: signing root, block root, genesis validators root (consensus specification:
    /// `Root`).
    Root,
    32
);
byte_string!(
    /// A BLS signature in compressed form (consensus specification: `BLSSignature`).
    Signature,
    96
);
byte_string!(
    /// An address of the execution layer, e.g. a fee recipient (consensus specification:
    /// `ExecutionAddress`).
    Address,
    20
);
byte_string!(
    /// Identifies a holder of shares. A host that was reinstalled or replaced has a new one.
    HolderId,
    16
);
byte_string!(
    /// The random id of an order to holders.
    OrderId,
    16
);
byte_string!(
    /// The random id of a cluster. Listeners and storage reject any other cluster's id.
    ClusterId,
    16
);
byte_string!(
    /// A random id generated after `cluster init` and after every restore. Distinguishes two
    /// clusters that share a [`ClusterId`] by mistake.
    InstanceId,
    16
);
byte_string!(
    /// Identifies a sign request, so that a verdict applies only to that request.
    RequestId,
    16
);

impl RequestId {
    /// Eight random bytes, then the id of the receiving node (big-endian), so that the record can
    /// name that node.
    #[must_use]
    pub fn new(node: u64, random: [u8; 8]) -> Self {
        let mut bytes = [0; Self::LENGTH];
        bytes[..8].copy_from_slice(&random);
        bytes[8..].copy_from_slice(&node.to_be_bytes());
        Self(bytes)
    }

    /// The node that received the request. Meaningless before rules version 3, when ids were fully
    /// random.
    #[must_use]
    pub const fn node(&self) -> u64 {
        let [.., a, b, c, d, e, f, g, h] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

/// An entry's position in Raft's order: the leader's term and id, then the index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct LogPosition {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// That leader's node id.
    pub node: u64,
    /// Index of the entry; the first is 0.
    pub index: u64,
}

/// A cluster's identity, fixed at initialisation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// Random identity of the cluster.
    pub cluster_id: ClusterId,
    /// Display name of the network.
    pub network: String,
    /// The chain's genesis validators root; requests and imports for another chain are refused.
    pub genesis_validators_root: Root,
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn hexadecimal_with_and_without_prefix_and_in_either_case() {
        let root: Root = "0xAb00000000000000000000000000000000000000000000000000000000000001"
            .parse()
            .unwrap();
        let same: Root = "aB00000000000000000000000000000000000000000000000000000000000001"
            .parse()
            .unwrap();

        assert_eq!(root, same);
        assert_eq!(
            root.to_string(),
            "0xab00000000000000000000000000000000000000000000000000000000000001"
        );
    }

    #[test]
    fn a_request_id_names_its_node() {
        assert_eq!(RequestId::new(300, [9; 8]).node(), 300);
    }

    #[test]
    fn wrong_length_and_alphabet_are_named() {
        assert_eq!(
            "0x00".parse::<Root>(),
            Err(HexError::Length {
                expected: 32,
                got: 2
            })
        );
        assert_eq!("zz".repeat(32).parse::<Root>(), Err(HexError::Digit));
        // A multi-byte character must not split inside a code point.
        assert_eq!("é".repeat(32).parse::<Root>(), Err(HexError::Digit));
    }
}
