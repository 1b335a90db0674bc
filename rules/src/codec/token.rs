//! Splits MessagePack into scalars and the headers of arrays and maps.

use super::{DecodeError, malformed};
use rmp::Marker;
use serde::de::Unexpected;

/// A scalar, or the start of an array or a map with the number of its entries.
#[derive(Clone, Copy)]
pub(super) enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    Array(usize),
    Map(usize),
}

impl<'de> Token<'de> {
    /// Takes the first token off `input`.
    pub(super) fn read(input: &mut &'de [u8]) -> Result<Self, Box<DecodeError>> {
        let [marker] = take(input)?;

        Ok(match Marker::from_u8(marker) {
            Marker::Null => Self::Nil,
            Marker::False => Self::Bool(false),
            Marker::True => Self::Bool(true),
            Marker::FixPos(value) => Self::Unsigned(value.into()),
            Marker::U8 => Self::Unsigned(u8::from_be_bytes(take(input)?).into()),
            Marker::U16 => Self::Unsigned(u16::from_be_bytes(take(input)?).into()),
            Marker::U32 => Self::Unsigned(u32::from_be_bytes(take(input)?).into()),
            Marker::U64 => Self::Unsigned(u64::from_be_bytes(take(input)?)),
            Marker::FixNeg(value) => Self::Signed(value.into()),
            Marker::I8 => Self::Signed(i8::from_be_bytes(take(input)?).into()),
            Marker::I16 => Self::Signed(i16::from_be_bytes(take(input)?).into()),
            Marker::I32 => Self::Signed(i32::from_be_bytes(take(input)?).into()),
            Marker::I64 => Self::Signed(i64::from_be_bytes(take(input)?)),
            Marker::F32 => Self::Float(f32::from_be_bytes(take(input)?).into()),
            Marker::F64 => Self::Float(f64::from_be_bytes(take(input)?)),
            Marker::FixStr(length) => Self::Text(take_text(length.into(), input)?),
            Marker::Str8 => Self::Text(take_text(take_length::<1>(input)?, input)?),
            Marker::Str16 => Self::Text(take_text(take_length::<2>(input)?, input)?),
            Marker::Str32 => Self::Text(take_text(take_length::<4>(input)?, input)?),
            Marker::Bin8 => Self::Bytes(take_bytes(take_length::<1>(input)?, input)?),
            Marker::Bin16 => Self::Bytes(take_bytes(take_length::<2>(input)?, input)?),
            Marker::Bin32 => Self::Bytes(take_bytes(take_length::<4>(input)?, input)?),
            Marker::FixArray(length) => Self::Array(length.into()),
            Marker::Array16 => Self::Array(take_length::<2>(input)?),
            Marker::Array32 => Self::Array(take_length::<4>(input)?),
            Marker::FixMap(length) => Self::Map(length.into()),
            Marker::Map16 => Self::Map(take_length::<2>(input)?),
            Marker::Map32 => Self::Map(take_length::<4>(input)?),
            Marker::FixExt1
            | Marker::FixExt2
            | Marker::FixExt4
            | Marker::FixExt8
            | Marker::FixExt16
            | Marker::Ext8
            | Marker::Ext16
            | Marker::Ext32
            | Marker::Reserved => return Err(malformed("a value has an unknown type")),
        })
    }

    pub(super) const fn unexpected(self) -> Unexpected<'de> {
        match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(value) => Unexpected::Unsigned(value),
            Self::Signed(value) => Unexpected::Signed(value),
            Self::Float(value) => Unexpected::Float(value),
            Self::Text(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::Array(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        }
    }
}

fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], Box<DecodeError>> {
    let mut bytes = [0; N];
    bytes.copy_from_slice(take_bytes(N, input)?);
    Ok(bytes)
}

/// A big-endian length of `N` bytes.
fn take_length<const N: usize>(input: &mut &[u8]) -> Result<usize, Box<DecodeError>> {
    let bytes = take::<N>(input)?.into_iter();
    Ok(bytes.fold(0, |length, byte| length << 8 | usize::from(byte)))
}

fn take_bytes<'de>(length: usize, input: &mut &'de [u8]) -> Result<&'de [u8], Box<DecodeError>> {
    input
        .split_off(..length)
        .ok_or_else(|| malformed("it ends too early"))
}

fn take_text<'de>(length: usize, input: &mut &'de [u8]) -> Result<&'de str, Box<DecodeError>> {
    str::from_utf8(take_bytes(length, input)?).map_err(|_| malformed("a text is not UTF-8"))
}
