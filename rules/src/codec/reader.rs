//! Reads what `rmp_serde` writes.
//!
//! The reader of `rmp_serde` compiles its whole parser into the decoder of each type, which takes a
//! large part of an optimized build. Here only the calls of the visitor are generic. The tests
//! compare the two readers.

use super::token::Token;
use super::{DecodeError, malformed};
use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, EnumAccess, Expected, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

/// Keeps a hostile message from overflowing the stack. Real ones nest about ten levels deep.
const DEPTH_MAX: usize = 128;

/// Boxed, because every decoder passes it on.
type Error = Box<DecodeError>;

#[derive(Clone)]
pub(super) struct Reader<'de> {
    input: &'de [u8],
    /// The rest of a byte string that is being read as an array of numbers.
    elements: &'de [u8],
    depth: usize,
}

impl<'de> Reader<'de> {
    pub(super) const fn new(input: &'de [u8]) -> Self {
        Self {
            input,
            elements: &[],
            depth: 0,
        }
    }

    pub(super) const fn unread_bytes(&self) -> usize {
        self.input.len()
    }

    fn next(&mut self) -> Result<Token<'de>, Error> {
        match self.elements.split_off_first() {
            Some(byte) => Ok(Token::Unsigned((*byte).into())),
            None => Token::read(&mut self.input),
        }
    }

    fn peek(&self) -> Result<Token<'de>, Error> {
        self.clone().next()
    }

    fn skip_nil(&mut self) -> Result<bool, Error> {
        let is_nil = matches!(self.peek()?, Token::Nil);
        if is_nil {
            self.next()?;
        }
        Ok(is_nil)
    }

    fn text(&mut self, expected: &dyn Expected) -> Result<&'de str, Error> {
        let token = self.next()?;
        let Token::Text(text) = token else {
            return Err(de::Error::invalid_type(token.unexpected(), expected));
        };
        Ok(text)
    }

    /// 128-bit numbers are written as byte strings.
    fn wide_number(&mut self) -> Result<[u8; 16], Error> {
        serde_bytes::deserialize(self)
    }

    /// Starts to read an array or a map.
    fn open(&mut self, expected: &dyn Expected) -> Result<Entries<'_, 'de>, Error> {
        let token = self.next()?;
        self.enter(token, expected)
    }

    fn enter(
        &mut self,
        token: Token<'de>,
        expected: &dyn Expected,
    ) -> Result<Entries<'_, 'de>, Error> {
        let left = match token {
            Token::Array(length) | Token::Map(length) => length,
            Token::Bytes(bytes) => {
                self.elements = bytes;
                bytes.len()
            }
            Token::Nil
            | Token::Bool(_)
            | Token::Unsigned(_)
            | Token::Signed(_)
            | Token::Float(_)
            | Token::Text(_) => return Err(de::Error::invalid_type(token.unexpected(), expected)),
        };
        if self.depth == DEPTH_MAX {
            return Err(malformed("it is nested too deeply"));
        }

        self.depth += 1;
        Ok(Entries {
            reader: self,
            left,
            is_map: matches!(token, Token::Map(_)),
        })
    }

    /// A variant is its name, or a map from its name to its content. The name is left unread, and
    /// the content is the one entry, if there is any.
    fn open_variant(&mut self, expected: &dyn Expected) -> Result<Entries<'_, 'de>, Error> {
        if matches!(self.peek()?, Token::Map(1)) {
            return self.open(expected);
        }
        self.enter(Token::Map(0), expected)
    }
}

/// Defines methods that read a value as `deserialize_seq` does.
macro_rules! forward_to_deserialize_seq {
    ($($method:ident($($unused:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $unused,)* visitor: V) -> Result<V::Value, Error> {
            self.deserialize_seq(visitor)
        }
    )*};
}

// `inline(never)` lets a crate reuse the decoders that its dependencies have compiled.
impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline(never)]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.next()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            token @ (Token::Array(_) | Token::Map(_)) => {
                self.enter(token, &visitor)?.visit(visitor)
            }
        }
    }

    #[inline(never)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.open(&visitor)?.visit(visitor)
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut variant = self.open_variant(&visitor)?;
        let value = visitor.visit_enum(&mut variant)?;
        variant.close()?;
        Ok(value)
    }

    #[inline(never)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip_nil()? {
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let name = self.text(&"the name of a field or variant")?;
        visitor.visit_str(name)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    /// It is written as an empty array, and `()` as nil.
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let token = self.next()?;
        if !matches!(token, Token::Array(0) | Token::Nil) {
            return Err(de::Error::invalid_type(token.unexpected(), &visitor));
        }
        visitor.visit_unit()
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u128(u128::from_be_bytes(self.wide_number()?))
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i128(i128::from_be_bytes(self.wide_number()?))
    }

    forward_to_deserialize_seq! {
        deserialize_map()
        deserialize_struct(&'static str, &'static [&'static str])
        deserialize_tuple(usize)
        deserialize_tuple_struct(&'static str, usize)
    }

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 i8 i16 i32 i64 f32 f64 char str string bytes byte_buf unit ignored_any
    }
}

/// The unread entries of an array, a map or a variant.
struct Entries<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    is_map: bool,
}

impl<'de> Entries<'_, 'de> {
    fn visit<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        let value = if self.is_map {
            visitor.visit_map(&mut self)
        } else {
            visitor.visit_seq(&mut self)
        }?;
        self.close()?;
        Ok(value)
    }

    fn next(&mut self) -> Option<&mut Reader<'de>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.reader)
    }

    fn content(&mut self) -> Result<&mut Reader<'de>, Error> {
        self.next()
            .ok_or_else(|| malformed("a variant lacks its content"))
    }

    fn close(self) -> Result<(), Error> {
        if self.left > 0 {
            return Err(malformed("a value has more entries than expected"));
        }
        self.reader.depth -= 1;
        Ok(())
    }
}

impl<'de> SeqAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        match self.next() {
            Some(reader) => Ok(Some(seed.deserialize(reader)?)),
            None => Ok(None),
        }
    }

    /// A length is only a claim, but each element takes at least a byte.
    fn size_hint(&self) -> Option<usize> {
        Some(self.left.min(self.reader.unread_bytes()))
    }
}

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> EnumAccess<'de> for &mut Entries<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Entries<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.next().map_or(Ok(()), Deserialize::deserialize)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.content()?.deserialize_seq(visitor)
    }
}

#[cfg(test)]
mod tests;
