//! Decodes the MessagePack that `rmp-serde` writes.
//!
//! That crate's own decoder skips unknown fields in silence. It also lets the input choose the visitor's method, so
//! every type gets code for every kind of value, which was half of this crate's machine code. Here the type chooses. No
//! type is recursive and nothing is skipped, so the input cannot nest deeper than the types do.

use rmp::{Marker, decode};
use serde::de::value::{BorrowedBytesDeserializer, Error};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Error as _, Visitor};

/// Decodes a value that must fill `bytes` exactly.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut decoder = Decoder {
        rest: bytes,
        in_binary: false,
    };
    let value = T::deserialize(&mut decoder)?;
    match decoder.rest.len() {
        0 => Ok(value),
        left => Err(Error::custom(format_args!("{left} bytes are left over"))),
    }
}

struct Decoder<'de> {
    rest: &'de [u8],
    /// True within a binary string, in which the encoder packs any sequence of `u8`.
    in_binary: bool,
}

impl<'de> Decoder<'de> {
    fn peek(&self) -> Option<Marker> {
        self.rest.first().map(|byte| Marker::from_u8(*byte))
    }

    fn is_at_binary(&self) -> bool {
        matches!(
            self.peek(),
            Some(Marker::Bin8 | Marker::Bin16 | Marker::Bin32)
        )
    }

    /// Reads a value that starts with a marker.
    fn read<T, E>(
        &mut self,
        expected: &str,
        read: fn(&mut &'de [u8]) -> Result<T, E>,
    ) -> Result<T, Error> {
        let value = (!self.in_binary).then(|| read(&mut self.rest).ok());
        value
            .flatten()
            .ok_or_else(|| Error::custom(format_args!("expected {expected}")))
    }

    fn take(&mut self, length: u32) -> Result<&'de [u8], Error> {
        let taken = self.rest.split_off(..length as usize);
        taken.ok_or_else(|| Error::custom("it is cut off"))
    }

    fn unsigned(&mut self) -> Result<u64, Error> {
        if self.in_binary {
            Ok(self.take(1)?[0].into())
        } else {
            self.read("an unsigned number", decode::read_int)
        }
    }

    /// Reads a string without checking that it is UTF-8, which a name that is only compared does not need.
    fn name(&mut self) -> Result<&'de [u8], Error> {
        let length = self.read("a string", decode::read_str_len)?;
        self.take(length)
    }

    fn text(&mut self) -> Result<&'de str, Error> {
        str::from_utf8(self.name()?).map_err(Error::custom)
    }

    fn sequence(&mut self) -> Result<Items<'_, 'de>, Error> {
        let is_binary = self.is_at_binary();
        let left = if is_binary {
            self.read("a sequence", decode::read_bin_len)?
        } else {
            self.read("a sequence", decode::read_array_len)?
        };
        self.in_binary = is_binary;
        Ok(Items {
            decoder: self,
            left,
        })
    }

    fn map(&mut self) -> Result<Items<'_, 'de>, Error> {
        let left = self.read("a map", decode::read_map_len)?;
        Ok(Items {
            decoder: self,
            left,
        })
    }
}

/// The elements of a sequence or the entries of a map. It gives no hint of its size, so a false length allocates
/// nothing.
struct Items<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    left: u32,
}

impl Items<'_, '_> {
    fn end(self) -> Result<(), Error> {
        self.decoder.in_binary = false;
        match self.left {
            0 => Ok(()),
            left => Err(Error::custom(format_args!("{left} elements are left over"))),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        seed.deserialize(&mut *self.decoder).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.decoder)
    }
}

/// A variant: its bare name, or a map from its name to its content.
struct Variant<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self, is_expected: bool) -> Result<&'a mut Decoder<'de>, Error> {
        let decoder = (self.has_content == is_expected).then_some(self.decoder);
        decoder.ok_or_else(|| Error::custom("a variant has the wrong form"))
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name = BorrowedBytesDeserializer::new(self.decoder.name()?);
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.content(false).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content(true)?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_seq(self.content(true)?, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_map(self.content(true)?, visitor)
    }
}

/// Defines methods of the deserializer, several for each body. The parentheses list the types of unused arguments.
macro_rules! methods {
    ($($($name:ident($($unused:ty),*))|+ => |$decoder:ident, $visitor:ident| $body:expr;)*) => {$($(
        fn $name<V: Visitor<'de>>(self, $(_: $unused,)* $visitor: V) -> Result<V::Value, Error> {
            let $decoder = self;
            $body
        }
    )+)*};
}

impl<'de> de::Deserializer<'de> for &mut Decoder<'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    methods! {
        deserialize_u8() | deserialize_u16() | deserialize_u32() | deserialize_u64() =>
            |decoder, visitor| visitor.visit_u64(decoder.unsigned()?);
        deserialize_i8() | deserialize_i16() | deserialize_i32() | deserialize_i64() =>
            |decoder, visitor| visitor.visit_i64(decoder.read("a number", decode::read_int)?);
        deserialize_f32() => |decoder, visitor| visitor.visit_f32(decoder.read("a float", decode::read_f32)?);
        deserialize_f64() => |decoder, visitor| visitor.visit_f64(decoder.read("a float", decode::read_f64)?);
        deserialize_bool() => |decoder, visitor| visitor.visit_bool(decoder.read("a boolean", decode::read_bool)?);
        deserialize_char() | deserialize_str() | deserialize_string() =>
            |decoder, visitor| visitor.visit_borrowed_str(decoder.text()?);
        deserialize_identifier() => |decoder, visitor| visitor.visit_borrowed_bytes(decoder.name()?);
        deserialize_bytes() | deserialize_byte_buf() => |decoder, visitor| {
            // A `Note` writes either, and reads both as bytes.
            let length = if decoder.is_at_binary() { decoder.read("bytes", decode::read_bin_len)? } else { decoder.read("bytes or a string", decode::read_str_len)? };
            visitor.visit_borrowed_bytes(decoder.take(length)?)
        };
        deserialize_unit() => |decoder, visitor| {
            decoder.read("nil", decode::read_nil)?;
            visitor.visit_unit()
        };
        deserialize_unit_struct(&str) => |decoder, visitor| {
            decoder.sequence()?.end()?;
            visitor.visit_unit()
        };
        deserialize_option() => |decoder, visitor| match decoder.peek() {
            Some(Marker::Null) => decoder.read("nil", decode::read_nil).and_then(|()| visitor.visit_none()),
            _ => visitor.visit_some(decoder),
        };
        deserialize_newtype_struct(&str) => |decoder, visitor| visitor.visit_newtype_struct(decoder);
        deserialize_seq() | deserialize_tuple(usize) | deserialize_tuple_struct(&str, usize) => |decoder, visitor| {
            let mut items = decoder.sequence()?;
            let value = visitor.visit_seq(&mut items)?;
            items.end().map(|()| value)
        };
        deserialize_map() | deserialize_struct(&str, &[&str]) => |decoder, visitor| {
            let mut items = decoder.map()?;
            let value = visitor.visit_map(&mut items)?;
            items.end().map(|()| value)
        };
        deserialize_enum(&str, &[&str]) => |decoder, visitor| {
            let has_content = decoder.peek() == Some(Marker::FixMap(1));
            if has_content {
                decoder.map()?;
            }
            visitor.visit_enum(Variant { decoder, has_content })
        };
        deserialize_ignored_any() =>
            |_decoder, _visitor| Err(Error::custom("it has a field that this build does not know"));
        deserialize_any() => |_decoder, _visitor| Err(Error::custom("the type does not say what it expects"));
    }
}
