//! The imports of `wit/sql.wit`.

use std::cell::Cell;

use super::backend::{ResultSet, SqlHost};
use super::{Bindings, Error, Migration, Result, Value};
use crate::bindings::shardloom::shard::sql::{self, SqlError, SqlValue};

/// The [`SqlHost`] that calls the component's imports.
pub(crate) struct SqlImports;

impl SqlHost for SqlImports {
    fn set_migrations(&self, migrations: &[Migration]) {
        let convert = |migration: &Migration| sql::Migration {
            name: migration.name().to_owned(),
            script: migration.script.to_owned(),
        };
        sql::set_migrations(&migrations.iter().map(convert).collect::<Vec<_>>());
    }

    fn execute(&self, statement: &str, bindings: Bindings) -> Result<ResultSet> {
        let values: Vec<SqlValue> = bindings.values.into_iter().map(to_sql_value).collect();
        let sql::ResultSet { columns, column_types, rows, changes, last_insert_rowid } =
            sql::execute(statement, &values, &bindings.names)
                .map_err(|SqlError { code, name, message }| Error::Sqlite { code, name, message })?;
        let rows = rows.into_iter().map(|row| row.into_iter().map(from_sql_value).collect()).collect();
        Ok(ResultSet { columns, column_types, rows, changes, last_insert_rowid })
    }

    fn in_transaction(&self) -> bool {
        sql::in_transaction()
    }

    fn swap_migrations(&self, migrations: &'static [Migration]) -> &'static [Migration] {
        thread_local!(static MIGRATIONS: Cell<&'static [Migration]> = const { Cell::new(&[]) });
        MIGRATIONS.replace(migrations)
    }
}

fn to_sql_value(value: Value) -> SqlValue {
    match value {
        Value::Null => SqlValue::Null,
        Value::Integer(number) => SqlValue::Integer(number),
        Value::Real(number) => SqlValue::Real(number),
        Value::Text(text) => SqlValue::Text(text),
        Value::Blob(bytes) => SqlValue::Blob(bytes),
    }
}

fn from_sql_value(value: SqlValue) -> Value {
    match value {
        SqlValue::Null => Value::Null,
        SqlValue::Integer(number) => Value::Integer(number),
        SqlValue::Real(number) => Value::Real(number),
        SqlValue::Text(text) => Value::Text(text),
        SqlValue::Blob(bytes) => Value::Blob(bytes),
    }
}
