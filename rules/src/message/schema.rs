//! SSZ types as static [`Schema`] tables, and hash tree roots computed directly from JSON. Fields
//! not in the schema are ignored.
//!
//! Bounded types: consensus specification, `ssz/simple-serialize.md`. Progressive types: EIP-7916
//! (lists) and EIP-7495 (containers), used from Gloas on (EIP-7688).

use super::cursor::Cursor;
use super::error::ParseError;
use super::merkle::{CHUNK_BYTES, Chunk, Tree, hash_pair, mix_in_length, uint64_chunk};
use crate::network::{Network, Preset};

/// A number that may depend on the preset.
pub(super) type Limit = fn(&Preset) -> u64;

/// An SSZ type.
pub(super) enum Schema {
    /// `boolean`
    Bool,
    /// `uint64`
    Uint64,
    /// `uint256`
    Uint256,
    /// `ByteVector[n]`
    Bytes(u64),
    /// `ByteList[limit]`
    ByteList(Limit),
    /// `Bitvector[n]`
    Bitvector(Limit),
    /// `Bitlist[limit]`
    Bitlist(Limit),
    /// `List[element, limit]`
    List(&'static Schema, Limit),
    /// `Vector[element, n]` of non-basic elements.
    Vector(&'static Schema, u64),
    /// `Container`
    Container(&'static [Field]),
    /// `ProgressiveList[element]`
    ProgressiveList(&'static Schema),
    /// `ProgressiveList[byte]`
    ProgressiveByteList,
    /// `ProgressiveBitlist`
    ProgressiveBitlist,
    /// `ProgressiveContainer` whose positions are all active, as those of all signed types are. At
    /// most 256 fields.
    ProgressiveContainer(&'static [Field]),
}

impl Schema {
    /// The hash tree root of the JSON value at `cursor`.
    pub(super) fn root(
        &self,
        cursor: &Cursor<'_, '_>,
        network: &Network,
    ) -> Result<Chunk, ParseError> {
        hash_tree_root(self, cursor, network.preset())
    }
}

/// A field of a container: its name in JSON, and its type.
pub(super) struct Field(pub(super) &'static str, pub(super) &'static Schema);

/// Bits of a chunk.
const CHUNK_BITS: u64 = 256;

/// `uint64` values that share a chunk in a list.
const UINT64_PER_CHUNK: u64 = 4;

/// The hash tree root of the JSON value at `cursor`, read as `schema`.
pub(super) fn hash_tree_root(
    schema: &Schema,
    cursor: &Cursor<'_, '_>,
    preset: &Preset,
) -> Result<Chunk, ParseError> {
    match schema {
        Schema::Bool => Ok(uint64_chunk(cursor.boolean()?.into())),
        Schema::Uint64 => Ok(uint64_chunk(cursor.uint64()?)),
        Schema::Uint256 => cursor.uint256(),
        Schema::Bytes(length) => bytes_root(cursor, *length),
        Schema::ByteList(limit) => byte_list_root(cursor, Some(limit(preset))),
        Schema::ProgressiveByteList => byte_list_root(cursor, None),
        Schema::Bitvector(length) => bitvector_root(cursor, length(preset)),
        Schema::Bitlist(limit) => bitlist_root(cursor, Some(limit(preset))),
        Schema::ProgressiveBitlist => bitlist_root(cursor, None),
        Schema::List(element, limit) => list_root(element, Some(limit(preset)), cursor, preset),
        Schema::ProgressiveList(element) => list_root(element, None, cursor, preset),
        Schema::Vector(element, length) => vector_root(element, *length, cursor, preset),
        Schema::Container(fields) => {
            fields_root(fields, Tree::bounded(fields.len() as u64), cursor, preset)
        }
        Schema::ProgressiveContainer(fields) => {
            let root = fields_root(fields, Tree::progressive(), cursor, preset)?;
            Ok(hash_pair(&root, &active_fields(fields.len())))
        }
    }
}

fn fields_root(
    fields: &[Field],
    mut tree: Tree,
    cursor: &Cursor<'_, '_>,
    preset: &Preset,
) -> Result<Chunk, ParseError> {
    for Field(name, schema) in fields {
        tree.push(hash_tree_root(schema, &cursor.field(name)?, preset)?);
    }
    Ok(tree.root())
}

/// EIP-7495 `mix_in_active_fields`: the bits of the active positions, here the first `count`.
fn active_fields(count: usize) -> Chunk {
    let mut chunk = [0_u8; CHUNK_BYTES];
    for position in 0..count {
        chunk[position / 8] |= 1 << (position % 8);
    }
    chunk
}

fn list_root(
    element: &Schema,
    limit: Option<u64>,
    cursor: &Cursor<'_, '_>,
    preset: &Preset,
) -> Result<Chunk, ParseError> {
    let elements = cursor.elements()?;
    let count = elements.len() as u64;
    check_limit(cursor, "elements", limit, count)?;

    let is_packed = matches!(element, Schema::Uint64);
    let mut tree = match limit {
        Some(limit) if is_packed => Tree::bounded(limit.div_ceil(UINT64_PER_CHUNK)),
        Some(limit) => Tree::bounded(limit),
        None => Tree::progressive(),
    };

    if is_packed {
        let mut chunk = [0_u8; CHUNK_BYTES];
        for (index, element) in elements.enumerate() {
            let offset = index % UINT64_PER_CHUNK as usize * 8;
            chunk[offset..offset + 8].copy_from_slice(&element.uint64()?.to_le_bytes());
            if offset + 8 == CHUNK_BYTES || index as u64 + 1 == count {
                tree.push(std::mem::take(&mut chunk));
            }
        }
    } else {
        for item in elements {
            tree.push(hash_tree_root(element, &item, preset)?);
        }
    }

    Ok(mix_in_length(&tree.root(), count))
}

fn vector_root(
    element: &Schema,
    length: u64,
    cursor: &Cursor<'_, '_>,
    preset: &Preset,
) -> Result<Chunk, ParseError> {
    let elements = cursor.elements()?;
    if elements.len() as u64 != length {
        return Err(cursor.error(format!(
            "expected {length} elements, found {}",
            elements.len()
        )));
    }

    let mut tree = Tree::bounded(length);
    for item in elements {
        tree.push(hash_tree_root(element, &item, preset)?);
    }
    Ok(tree.root())
}

fn bytes_root(cursor: &Cursor<'_, '_>, length: u64) -> Result<Chunk, ParseError> {
    let digits = cursor.hex_digits()?;
    check_length(cursor, length, digits)?;

    let mut tree = Tree::bounded(length.div_ceil(CHUNK_BYTES as u64));
    push_bytes(&mut tree, cursor, digits)?;
    Ok(tree.root())
}

fn byte_list_root(cursor: &Cursor<'_, '_>, limit: Option<u64>) -> Result<Chunk, ParseError> {
    let digits = cursor.hex_digits()?;
    let length = digits.len() as u64 / 2;
    check_limit(cursor, "bytes", limit, length)?;

    let mut tree = match limit {
        Some(limit) => Tree::bounded(limit.div_ceil(CHUNK_BYTES as u64)),
        None => Tree::progressive(),
    };
    push_bytes(&mut tree, cursor, digits)?;
    Ok(mix_in_length(&tree.root(), length))
}

fn bitvector_root(cursor: &Cursor<'_, '_>, bits: u64) -> Result<Chunk, ParseError> {
    let digits = cursor.hex_digits()?;
    check_length(cursor, bits.div_ceil(8), digits)?;

    let bits_in_last_byte = bits % 8;
    // SSZ requires the unused high bits of the last byte to be zero.
    if bits_in_last_byte > 0 && last_byte(cursor, digits)? >> bits_in_last_byte != 0 {
        return Err(cursor.error(format!(
            "the bit vector has {bits} bits, so the remaining bits of its last byte must be zero"
        )));
    }

    let mut tree = Tree::bounded(bits.div_ceil(CHUNK_BITS));
    push_bytes(&mut tree, cursor, digits)?;
    Ok(tree.root())
}

/// The root of a bit list. Its serialized form ends with a delimiter bit, which marks the length
/// and is not part of the tree.
fn bitlist_root(cursor: &Cursor<'_, '_>, limit: Option<u64>) -> Result<Chunk, ParseError> {
    let digits = cursor.hex_digits()?;
    let final_byte = if digits.is_empty() {
        0
    } else {
        last_byte(cursor, digits)?
    };
    let Some(delimiter) = final_byte.checked_ilog2() else {
        return Err(cursor.error("a bit list must end with a delimiter bit"));
    };

    let length = (digits.len() as u64 / 2 - 1) * 8 + u64::from(delimiter);
    check_limit(cursor, "bits", limit, length)?;

    let mut tree = match limit {
        Some(limit) => Tree::bounded(limit.div_ceil(CHUNK_BITS)),
        None => Tree::progressive(),
    };

    // Push the chunks before the delimiter's, then the last chunk without the delimiter. Skip that
    // chunk if it holds no other bits: it would change the shape of a progressive tree.
    let last_chunk_start = (digits.len() - 1) / (2 * CHUNK_BYTES) * 2 * CHUNK_BYTES;
    push_bytes(&mut tree, cursor, &digits[..last_chunk_start])?;

    let mut chunk = [0_u8; CHUNK_BYTES];
    let last_chunk_digits = &digits[last_chunk_start..];
    let last_chunk_bytes = last_chunk_digits.len() / 2;
    cursor.decode_hex(last_chunk_digits, &mut chunk[..last_chunk_bytes])?;
    chunk[last_chunk_bytes - 1] ^= 1 << delimiter;
    if last_chunk_bytes > 1 || delimiter > 0 {
        tree.push(chunk);
    }

    Ok(mix_in_length(&tree.root(), length))
}

/// Decodes `digits` into the tree one chunk at a time, so that a payload of megabytes needs no
/// second buffer.
fn push_bytes(tree: &mut Tree, cursor: &Cursor<'_, '_>, digits: &[u8]) -> Result<(), ParseError> {
    for chunk_digits in digits.chunks(2 * CHUNK_BYTES) {
        let mut chunk = [0_u8; CHUNK_BYTES];
        cursor.decode_hex(chunk_digits, &mut chunk[..chunk_digits.len() / 2])?;
        tree.push(chunk);
    }
    Ok(())
}

fn last_byte(cursor: &Cursor<'_, '_>, digits: &[u8]) -> Result<u8, ParseError> {
    let mut byte = [0_u8; 1];
    cursor.decode_hex(&digits[digits.len() - 2..], &mut byte)?;
    Ok(byte[0])
}

fn check_length(cursor: &Cursor<'_, '_>, expected: u64, digits: &[u8]) -> Result<(), ParseError> {
    let found = digits.len() as u64 / 2;
    if found == expected {
        Ok(())
    } else {
        Err(cursor.error(format!("expected {expected} bytes, found {found}")))
    }
}

fn check_limit(
    cursor: &Cursor<'_, '_>,
    unit: &'static str,
    limit: Option<u64>,
    found: u64,
) -> Result<(), ParseError> {
    match limit {
        Some(limit) if found > limit => {
            Err(cursor.error(format!("expected at most {limit} {unit}, found {found}")))
        }
        Some(_) | None => Ok(()),
    }
}
