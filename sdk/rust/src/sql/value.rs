//! SQL values, and their conversions from and to Rust types.

use std::any::type_name;
use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Error, Result};

/// A value in one of SQLite's storage classes.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `NULL`.
    Null,
    /// An `INTEGER`.
    Integer(i64),
    /// A `REAL`. SQLite stores NaN as `NULL`.
    Real(f64),
    /// `TEXT`.
    Text(String),
    /// A `BLOB`.
    Blob(Vec<u8>),
}

impl Value {
    /// Returns the error for reading this value as the type `expected`.
    fn mismatch(&self, expected: &str) -> Error {
        let found = match self {
            Value::Null => "NULL: read it as an Option",
            Value::Integer(_) => "an INTEGER",
            Value::Real(_) => "a REAL",
            Value::Text(_) => "TEXT",
            Value::Blob(_) => "a BLOB",
        };
        Error::Conversion(format!("expected {expected}, found {found}"))
    }
}

/// A type that can be bound to a parameter.
pub trait ToSql {
    /// Converts `self` to an SQL value.
    ///
    /// # Errors
    /// Returns [`Error::Conversion`] if SQLite cannot represent it.
    fn to_sql(&self) -> Result<Value>;
}

/// A type that can be read from a column.
pub trait FromSql: Sized {
    /// Converts an SQL value to `Self`.
    ///
    /// # Errors
    /// Returns [`Error::Conversion`] if the value has another type or is out of range.
    fn from_sql(value: &Value) -> Result<Self>;
}

/// Binds or reads any serde type as JSON text: `Json(&tags)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl<T: Serialize> ToSql for Json<T> {
    fn to_sql(&self) -> Result<Value> {
        serde_json::to_string(&self.0).map(Value::Text).map_err(from_json_error)
    }
}

impl<T: DeserializeOwned> FromSql for Json<T> {
    fn from_sql(value: &Value) -> Result<Self> {
        // A column that is declared as JSON has numeric affinity, so it stores a JSON number as a number.
        let parsed = match value {
            Value::Text(text) => serde_json::from_str(text),
            Value::Integer(number) => serde_json::from_value((*number).into()),
            Value::Real(number) => serde_json::from_value((*number).into()),
            other => return Err(other.mismatch("JSON text")),
        };
        parsed.map(Json).map_err(from_json_error)
    }
}

pub(super) fn from_json_error(error: serde_json::Error) -> Error {
    Error::Conversion(format!("cannot convert JSON: {error}"))
}

macro_rules! convert_integers {
    ($($integer:ty),*) => {$(
        impl ToSql for $integer {
            fn to_sql(&self) -> Result<Value> {
                let message = || format!("{self} does not fit in SQLite's signed 64-bit INTEGER");
                i64::try_from(*self).map(Value::Integer).map_err(|_| Error::Conversion(message()))
            }
        }

        impl FromSql for $integer {
            fn from_sql(value: &Value) -> Result<Self> {
                let name = type_name::<Self>();
                let Value::Integer(number) = value else { return Err(value.mismatch(name)) };
                let message = || format!("{number} does not fit in {name}");
                Self::try_from(*number).map_err(|_| Error::Conversion(message()))
            }
        }
    )*};
}

convert_integers!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);

/// Implements [`ToSql`] for types whose conversion cannot fail.
macro_rules! convert_to_sql {
    ($($source:ty: |$value:ident| $converted:expr;)*) => {$(
        impl ToSql for $source {
            fn to_sql(&self) -> Result<Value> {
                let $value = self;
                Ok($converted)
            }
        }
    )*};
}

convert_to_sql! {
    Value: |value| value.clone();
    bool: |flag| Value::Integer(i64::from(*flag));
    f32: |number| Value::Real(f64::from(*number));
    f64: |number| Value::Real(*number);
    str: |text| Value::Text(text.to_owned());
    String: |text| Value::Text(text.clone());
    [u8]: |bytes| Value::Blob(bytes.to_vec());
    Vec<u8>: |bytes| Value::Blob(bytes.clone());
}

impl<const N: usize> ToSql for [u8; N] {
    fn to_sql(&self) -> Result<Value> {
        self.as_slice().to_sql()
    }
}

impl<T: ToSql> ToSql for Option<T> {
    fn to_sql(&self) -> Result<Value> {
        self.as_ref().map_or(Ok(Value::Null), T::to_sql)
    }
}

impl<T: ToSql + ?Sized> ToSql for &T {
    fn to_sql(&self) -> Result<Value> {
        T::to_sql(self)
    }
}

impl<T: ToSql + ?Sized> ToSql for Box<T> {
    fn to_sql(&self) -> Result<Value> {
        T::to_sql(self)
    }
}

impl<T: ToSql + ToOwned + ?Sized> ToSql for Cow<'_, T> {
    fn to_sql(&self) -> Result<Value> {
        T::to_sql(self)
    }
}

impl FromSql for Value {
    fn from_sql(value: &Value) -> Result<Self> {
        Ok(value.clone())
    }
}

impl FromSql for bool {
    fn from_sql(value: &Value) -> Result<Self> {
        match value {
            Value::Integer(number) => Ok(*number != 0),
            other => Err(other.mismatch("bool")),
        }
    }
}

impl FromSql for f64 {
    fn from_sql(value: &Value) -> Result<Self> {
        match value {
            Value::Real(number) => Ok(*number),
            Value::Integer(number) => Ok(*number as f64),
            other => Err(other.mismatch("a float")),
        }
    }
}

impl FromSql for f32 {
    fn from_sql(value: &Value) -> Result<Self> {
        f64::from_sql(value).map(|number| number as f32)
    }
}

impl FromSql for String {
    fn from_sql(value: &Value) -> Result<Self> {
        match value {
            Value::Text(text) => Ok(text.clone()),
            other => Err(other.mismatch("String")),
        }
    }
}

impl FromSql for Vec<u8> {
    fn from_sql(value: &Value) -> Result<Self> {
        match value {
            Value::Blob(bytes) => Ok(bytes.clone()),
            other => Err(other.mismatch("bytes")),
        }
    }
}

impl<const N: usize> FromSql for [u8; N] {
    fn from_sql(value: &Value) -> Result<Self> {
        Vec::from_sql(value)?
            .try_into()
            .map_err(|bytes: Vec<u8>| Error::Conversion(format!("expected {N} bytes, found {}", bytes.len())))
    }
}

impl<T: FromSql> FromSql for Option<T> {
    fn from_sql(value: &Value) -> Result<Self> {
        match value {
            Value::Null => Ok(None),
            other => T::from_sql(other).map(Some),
        }
    }
}
