//! The serde deserializers of rows and values.

use std::iter::Zip;
use std::slice::Iter;

use serde::de::value::{BorrowedStrDeserializer, SeqDeserializer};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::error::{Error, Result};
use super::value::{FromSql, Value, from_json_error};

pub(super) struct RowDeserializer<'de> {
    pub(super) columns: &'de [String],
    pub(super) values: &'de [Value],
}

/// The remaining columns of a row.
struct ColumnAccess<'de> {
    columns: Zip<Iter<'de, String>, Iter<'de, Value>>,
}

struct ValueDeserializer<'de>(&'de Value);

impl<'de> RowDeserializer<'de> {
    fn access(&self) -> ColumnAccess<'de> {
        ColumnAccess { columns: self.columns.iter().zip(self.values) }
    }

    fn expect_columns(&self, count: usize) -> Result<()> {
        if self.columns.len() == count {
            return Ok(());
        }
        let columns = self.columns.join(", ");
        Err(Error::InvalidColumn(format!("the type takes {count} column(s), but the query has: {columns}")))
    }

    fn only_column<T>(self, read: impl FnOnce(ValueDeserializer<'de>) -> Result<T>) -> Result<T> {
        self.expect_columns(1)?;
        read(ValueDeserializer(&self.values[0])).map_err(|error| error.in_column(&self.columns[0]))
    }
}

macro_rules! forward_to_only_column {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.only_column(|value| value.$method(visitor))
        }
    )*};
}

impl<'de> Deserializer<'de> for RowDeserializer<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(self.access())
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.values {
            // serde reads `Vec<u8>` as a sequence.
            [Value::Blob(_)] => self.only_column(|value| value.deserialize_seq(visitor)),
            _ => visitor.visit_seq(self.access()),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        if length > 1 && matches!(self.values, [Value::Blob(_)]) {
            return self.only_column(|value| value.deserialize_tuple(length, visitor));
        }
        self.expect_columns(length)?;
        visitor.visit_seq(self.access())
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.only_column(|value| value.deserialize_enum(name, variants, visitor))
    }

    forward_to_only_column! {
        deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_bytes
        deserialize_byte_buf deserialize_option deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any!(map struct unit unit_struct identifier ignored_any);
}

impl<'de> SeqAccess<'de> for ColumnAccess<'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some((column, value)) = self.columns.next() else { return Ok(None) };
        seed.deserialize(ValueDeserializer(value)).map(Some).map_err(|error| error.in_column(column))
    }
}

impl<'de> MapAccess<'de> for ColumnAccess<'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let column = self.columns.clone().next();
        column.map(|(column, _)| seed.deserialize(BorrowedStrDeserializer::new(column))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.next_element_seed(seed)?.ok_or_else(|| Error::InvalidColumn("no column is left".to_owned()))
    }
}

/// Implements the methods for compound types, which are read from JSON text or from the bytes of a blob.
macro_rules! deserialize_compound {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value> {
            match self.0 {
                Value::Text(text) => {
                    let mut json = serde_json::Deserializer::from_str(text);
                    let value = json.$method($($argument,)* visitor).map_err(from_json_error)?;
                    json.end().map(|()| value).map_err(from_json_error)
                }
                Value::Blob(bytes) => SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor),
                _ => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for ValueDeserializer<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0 {
            Value::Null => visitor
                .visit_unit::<Error>()
                .map_err(|_| Error::Conversion("found NULL: read it as an Option".to_owned())),
            Value::Integer(number) => visitor.visit_i64(*number),
            Value::Real(number) => visitor.visit_f64(*number),
            Value::Text(text) => visitor.visit_borrowed_str(text),
            Value::Blob(bytes) => visitor.visit_borrowed_bytes(bytes),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_bool(bool::from_sql(self.0)?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if matches!(self.0, Value::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.0 {
            Value::Text(text) if text.trim_start().starts_with(['{', '"']) => {
                let mut json = serde_json::Deserializer::from_str(text);
                let value = json.deserialize_enum(name, variants, visitor).map_err(from_json_error)?;
                json.end().map(|()| value).map_err(from_json_error)
            }
            Value::Text(text) => visitor.visit_enum(BorrowedStrDeserializer::new(text)),
            _ => self.deserialize_any(visitor),
        }
    }

    deserialize_compound! {
        deserialize_seq()
        deserialize_map()
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        identifier ignored_any
    }
}
