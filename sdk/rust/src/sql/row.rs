//! The rows of a result.

use std::ops::Deref;
use std::rc::Rc;

use serde::Deserialize;

use super::deserializer::RowDeserializer;
use super::error::{Error, Result};
use super::host::ResultSet;
use super::value::{FromSql, Value};

/// All rows of a query. It dereferences to a slice.
#[derive(Debug, Clone, PartialEq)]
pub struct Rows {
    columns: Rc<[String]>,
    column_types: Vec<String>,
    rows: Vec<Row>,
}

/// One row of a query.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    columns: Rc<[String]>,
    values: Vec<Value>,
}

/// A column's position, counted from 0, or its name.
pub trait RowIndex {
    /// Returns the position of the column.
    ///
    /// # Errors
    /// Returns [`Error::InvalidColumn`] if it is not among `columns`.
    fn position(&self, columns: &[String]) -> Result<usize>;
}

impl Rows {
    pub(super) fn new(result: ResultSet) -> Rows {
        let columns: Rc<[String]> = result.columns.into();
        let rows = result.rows.into_iter().map(|values| Row { columns: Rc::clone(&columns), values });
        Rows { rows: rows.collect(), columns, column_types: result.column_types }
    }

    /// Returns the column names.
    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Returns the type of each column in its `CREATE TABLE` statement, or an empty string for an expression.
    pub fn column_types(&self) -> &[String] {
        &self.column_types
    }
}

impl Deref for Rows {
    type Target = [Row];

    fn deref(&self) -> &[Row] {
        &self.rows
    }
}

impl IntoIterator for Rows {
    type Item = Row;
    type IntoIter = std::vec::IntoIter<Row>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.into_iter()
    }
}

impl<'a> IntoIterator for &'a Rows {
    type Item = &'a Row;
    type IntoIter = std::slice::Iter<'a, Row>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.iter()
    }
}

impl Row {
    /// Reads a column by position or by name: `row.get(0)`, `row.get("title")`.
    ///
    /// # Errors
    /// Fails if there is no such column, or if its value cannot be converted to `T`.
    pub fn get<I: RowIndex, T: FromSql>(&self, column: I) -> Result<T> {
        let position = column.position(&self.columns)?;
        T::from_sql(&self.values[position]).map_err(|error| error.in_column(&self.columns[position]))
    }

    /// Returns the values in the order of the columns.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Converts the row with serde. A struct or map takes the columns by name, a tuple takes them by
    /// position, and any other type takes the only column.
    ///
    /// A `bool` is read from an integer, a unit variant from its name, and a nested struct, map or list from
    /// JSON text.
    ///
    /// # Errors
    /// Fails if a column is missing, or if its value cannot be converted.
    pub fn deserialize<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        T::deserialize(RowDeserializer { columns: &self.columns, values: &self.values })
    }
}

impl RowIndex for usize {
    fn position(&self, columns: &[String]) -> Result<usize> {
        if *self < columns.len() { Ok(*self) } else { Err(no_such_column(&self.to_string(), columns)) }
    }
}

impl RowIndex for &str {
    fn position(&self, columns: &[String]) -> Result<usize> {
        let position = columns.iter().position(|column| column.eq_ignore_ascii_case(self));
        position.ok_or_else(|| no_such_column(self, columns))
    }
}

fn no_such_column(column: &str, columns: &[String]) -> Error {
    Error::InvalidColumn(format!(
        "the query has no column `{column}`; its columns are: {}",
        columns.join(", ")
    ))
}
