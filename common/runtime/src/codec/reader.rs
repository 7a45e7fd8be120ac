//! Reads `MessagePack` with a fraction of the machine code that rmp-serde needs for it.
//!
//! rmp-serde is generic over the type that it reads, and handles every kind of value for each. So
//! each struct, enum and list of the cluster state would get its own copy of the whole decoder.
//! [`Reader`] only reads the headers of these containers and the names in them. It leaves all plain
//! values to rmp-serde, and there are few types of those.

use rmp::Marker;
use rmp::decode::{read_array_len, read_bin_len, read_int, read_map_len, read_nil, read_str_len};
use rmp_serde::decode::{Error, ReadReader};
use serde::de::{self, DeserializeSeed, Deserializer, Error as _, Unexpected, Visitor};
use std::io::ErrorKind;

type Values<'a> = rmp_serde::Deserializer<ReadReader<&'a [u8]>>;

/// A deserializer for what rmp-serde has written.
pub(super) struct Reader<'a> {
    /// Reads the plain values, and owns the unread input.
    values: Values<'a>,
    /// Arrays and maps count this down, and it must not reach zero.
    depth_left: usize,
}

/// Identifies a field or a variant.
enum Identifier<'a> {
    Name(&'a str),
    Bytes(&'a [u8]),
    Index(u64),
}

/// The elements of an array, or the entries of a map.
struct Items<'r, 'a> {
    reader: &'r mut Reader<'a>,
    left: u32,
}

/// A variant of an enum: either only its name, or a map from its name to its value.
struct Variant<'r, 'a> {
    reader: &'r mut Reader<'a>,
    has_value: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a [u8], nesting_max: usize) -> Reader<'a> {
        Reader {
            values: Values::new(input),
            depth_left: nesting_max,
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.values.get_ref().is_empty()
    }

    /// A value that is skipped may be nested too, so it gets the remaining depth.
    fn values(&mut self) -> &mut Values<'a> {
        self.values.set_max_depth(self.depth_left);
        &mut self.values
    }

    fn input(&mut self) -> &mut &'a [u8] {
        self.values.get_mut()
    }

    fn peek(&self) -> Option<Marker> {
        self.values.get_ref().first().copied().map(Marker::from_u8)
    }

    fn is_at_map(&self) -> bool {
        matches!(
            self.peek(),
            Some(Marker::FixMap(_) | Marker::Map16 | Marker::Map32)
        )
    }

    fn take(&mut self, length: u32) -> Result<&'a [u8], Error> {
        let taken = self.input().split_off(..length as usize);
        taken.ok_or_else(|| Error::InvalidDataRead(ErrorKind::UnexpectedEof.into()))
    }

    fn identifier(&mut self) -> Result<Identifier<'a>, Error> {
        match self.peek() {
            Some(Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64) => {
                Ok(Identifier::Index(read_int(self.input())?))
            }
            Some(Marker::Bin8 | Marker::Bin16 | Marker::Bin32) => {
                let length = read_bin_len(self.input())?;
                self.take(length).map(Identifier::Bytes)
            }
            _ => {
                let length = read_str_len(self.input())?;
                let bytes = self.take(length)?;
                Ok(str::from_utf8(bytes).map_or(Identifier::Bytes(bytes), Identifier::Name))
            }
        }
    }

    fn open_array(&mut self) -> Result<Items<'_, 'a>, Error> {
        let length = read_array_len(self.input())?;
        self.open(length)
    }

    fn open_map(&mut self) -> Result<Items<'_, 'a>, Error> {
        let length = read_map_len(self.input())?;
        self.open(length)
    }

    fn open(&mut self, length: u32) -> Result<Items<'_, 'a>, Error> {
        if self.depth_left <= 1 {
            return Err(Error::DepthLimitExceeded);
        }

        self.depth_left -= 1;
        Ok(Items {
            reader: self,
            left: length,
        })
    }

    fn open_variant(&mut self) -> Result<Variant<'_, 'a>, Error> {
        let has_value = self.is_at_map();
        if has_value {
            let length = read_map_len(self.input())?;
            if length != 1 {
                return Err(Error::LengthMismatch(length));
            }
        }

        Ok(Variant {
            reader: self,
            has_value,
        })
    }
}

impl Items<'_, '_> {
    /// Fails if the type that was read has fewer items than the input.
    fn close(self) -> Result<(), Error> {
        if self.left > 0 {
            return Err(Error::custom("more items than expected"));
        }

        self.reader.depth_left += 1;
        Ok(())
    }
}

impl<'r, 'a> Variant<'r, 'a> {
    fn value(self) -> Result<&'r mut Reader<'a>, Error> {
        if !self.has_value {
            return Err(Error::invalid_type(
                Unexpected::UnitVariant,
                &"a variant with a value",
            ));
        }
        Ok(self.reader)
    }
}

macro_rules! forward_to_values {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.values().$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'_> {
    type Error = Error;

    forward_to_values! {
        deserialize_any deserialize_ignored_any deserialize_unit deserialize_bool
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.values().deserialize_unit_struct(name, visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.identifier()? {
            Identifier::Name(name) => visitor.visit_str(name),
            Identifier::Bytes(bytes) => visitor.visit_bytes(bytes),
            Identifier::Index(index) => visitor.visit_u64(index),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.peek() != Some(Marker::Null) {
            return visitor.visit_some(self);
        }

        read_nil(self.input())?;
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut elements = self.open_array()?;
        let value = visitor.visit_seq(&mut elements)?;
        elements.close()?;
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut entries = self.open_map()?;
        let value = visitor.visit_map(&mut entries)?;
        entries.close()?;
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_at_map() {
            self.deserialize_map(visitor)
        } else {
            self.deserialize_seq(visitor)
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.open_variant()?)
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }

        self.left -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(&mut *self.reader)?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_value {
            read_nil(self.reader.input())?;
        }
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.value()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        self.value()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.value()?.deserialize_struct("", fields, visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::time::Duration;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Id),
        Tuple(i8, bool),
        Struct { name: String, size: Option<u64> },
        Map(BTreeMap<u16, Shape>),
        Address(SocketAddr),
        Outcome(Result<Duration, ()>),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Id(u32);

    fn shapes() -> Vec<Shape> {
        vec![
            Shape::Newtype(Id(70_000)),
            Shape::Tuple(-3, true),
            Shape::Struct {
                name: "web".to_owned(),
                size: None,
            },
            Shape::Struct {
                name: String::new(),
                size: Some(u64::MAX),
            },
            Shape::Map([(300, Shape::Unit)].into()),
            Shape::Address(([10, 0, 0, 200], 7373).into()),
            Shape::Outcome(Ok(Duration::from_millis(1_500))),
            Shape::Outcome(Err(())),
        ]
    }

    fn read(input: &[u8], nesting_max: usize) -> Option<Vec<Shape>> {
        let mut reader = Reader::new(input, nesting_max);
        let shapes = Vec::deserialize(&mut reader).ok()?;
        reader.is_at_end().then_some(shapes)
    }

    fn read_with_rmp_serde(input: &[u8], nesting_max: usize) -> Option<Vec<Shape>> {
        let mut reader = Values::new(input);
        reader.set_max_depth(nesting_max);
        let shapes = Vec::deserialize(&mut reader).ok()?;
        reader.get_ref().is_empty().then_some(shapes)
    }

    #[test]
    fn damaged_input_has_the_same_result_as_with_rmp_serde() {
        let named = rmp_serde::to_vec_named(&shapes()).unwrap();
        let positional = rmp_serde::to_vec(&shapes()).unwrap();

        for intact in [named, positional] {
            assert_eq!(read(&intact, 64), Some(shapes()));

            for position in 0..intact.len() {
                assert_eq!(read(&intact[..position], 64), None);

                let mut damaged = intact.clone();
                for byte in 0..=u8::MAX {
                    damaged[position] = byte;
                    let expected = read_with_rmp_serde(&damaged, 64);
                    assert_eq!(read(&damaged, 64), expected, "{byte:#x} at {position}");
                }
            }
        }
    }

    #[test]
    fn the_nesting_has_the_same_limit_as_with_rmp_serde() {
        let nested = (0..5).fold(Shape::Unit, |inner, key| Shape::Map([(key, inner)].into()));
        let input = rmp_serde::to_vec_named(&[nested]).unwrap();

        assert_eq!(read(&input, 6), None);
        for limit in 1..10 {
            assert_eq!(
                read(&input, limit),
                read_with_rmp_serde(&input, limit),
                "{limit}"
            );
        }
    }
}
