//! The parameters of a statement.

use super::error::Result;
use super::value::{ToSql, Value};

/// The parameters of a statement, in one of these forms:
///
/// | Form | Use |
/// |---|---|
/// | `()` or `[]` | No parameters |
/// | `[title]`, `(title, 5)` | Up to 12 values by position. An array's values have one type. |
/// | [`params![title, 5]`](super::params!) | Any number of values by position |
/// | [`named_params! { ":title": title }`](super::named_params) | Values by name |
/// | [`params_from_iter(ids)`](params_from_iter) | A number of values that is known only at run time |
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a list of SQL parameters",
    note = "pass `()`, `[value]`, `(first, second)`, `params![...]` or `named_params! {{ \":name\": value }}`"
)]
pub trait Params {
    /// Converts the parameters to SQL values.
    ///
    /// # Errors
    /// Returns the first error of [`ToSql::to_sql`].
    fn bind(self) -> Result<Bindings>;
}

/// Parameters that have been converted to SQL values.
#[derive(Debug, Default)]
pub struct Bindings {
    pub(crate) values: Vec<Value>,
    /// The name of each value. It is empty if the values are bound by position.
    pub(crate) names: Vec<String>,
}

/// Binds the items of an iterator by position.
pub fn params_from_iter<T: ToSql>(values: impl IntoIterator<Item = T>) -> impl Params {
    IteratorParams(values)
}

struct IteratorParams<I>(I);

impl<I: IntoIterator<Item: ToSql>> Params for IteratorParams<I> {
    fn bind(self) -> Result<Bindings> {
        let values = self.0.into_iter().map(|value| value.to_sql()).collect::<Result<_>>()?;
        Ok(Bindings { values, names: Vec::new() })
    }
}

impl Params for &[&dyn ToSql] {
    fn bind(self) -> Result<Bindings> {
        IteratorParams(self).bind()
    }
}

impl Params for &[(&str, &dyn ToSql)] {
    fn bind(self) -> Result<Bindings> {
        let names = self.iter().map(|(name, _)| (*name).to_owned()).collect();
        Ok(Bindings { names, ..IteratorParams(self.iter().map(|(_, value)| value)).bind()? })
    }
}

impl Params for () {
    fn bind(self) -> Result<Bindings> {
        Ok(Bindings::default())
    }
}

// Arrays are not generic over their length, so that `[]` has only one possible type.
impl Params for [&dyn ToSql; 0] {
    fn bind(self) -> Result<Bindings> {
        Ok(Bindings::default())
    }
}

macro_rules! implement_params {
    ($($length:literal: $($element:ident $index:tt)+;)*) => {$(
        impl<T: ToSql> Params for [T; $length] {
            fn bind(self) -> Result<Bindings> {
                IteratorParams(self).bind()
            }
        }

        impl<$($element: ToSql),+> Params for ($($element,)+) {
            fn bind(self) -> Result<Bindings> {
                Ok(Bindings { values: vec![$(self.$index.to_sql()?),+], names: Vec::new() })
            }
        }
    )*};
}

implement_params! {
    1: A 0;
    2: A 0 B 1;
    3: A 0 B 1 C 2;
    4: A 0 B 1 C 2 D 3;
    5: A 0 B 1 C 2 D 3 E 4;
    6: A 0 B 1 C 2 D 3 E 4 F 5;
    7: A 0 B 1 C 2 D 3 E 4 F 5 G 6;
    8: A 0 B 1 C 2 D 3 E 4 F 5 G 6 H 7;
    9: A 0 B 1 C 2 D 3 E 4 F 5 G 6 H 7 I 8;
    10: A 0 B 1 C 2 D 3 E 4 F 5 G 6 H 7 I 8 J 9;
    11: A 0 B 1 C 2 D 3 E 4 F 5 G 6 H 7 I 8 J 9 K 10;
    12: A 0 B 1 C 2 D 3 E 4 F 5 G 6 H 7 I 8 J 9 K 10 L 11;
}

/// Binds values of any types by position, without moving them: `params![title, 5]`.
#[doc(hidden)]
#[macro_export]
macro_rules! __params {
    ($($value:expr),* $(,)?) => {
        &[$(&$value as &dyn $crate::sql::ToSql),*] as &[&dyn $crate::sql::ToSql]
    };
}

/// Binds values by name, with or without the name's prefix: `named_params! { ":title": title }`.
#[doc(hidden)]
#[macro_export]
macro_rules! __named_params {
    ($($name:literal: $value:expr),* $(,)?) => {
        &[$(($name, &$value as &dyn $crate::sql::ToSql)),*] as &[(&str, &dyn $crate::sql::ToSql)]
    };
}
