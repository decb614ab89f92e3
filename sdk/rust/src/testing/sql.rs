//! The test host's SQL commands.

use std::str::FromStr;

use super::host::TestHost;
use super::pipe::{Argument, text};
use crate::sql::host::{ResultSet, SqlHost};
use crate::sql::{Bindings, Error, Migration, Result, Value};

impl SqlHost for TestHost {
    fn set_migrations(&self, migrations: &[Migration]) {
        let fields = migrations.iter().flat_map(|migration| [migration.name(), migration.script]);
        self.command("sql-migrations", &fields.collect::<Vec<_>>());
    }

    fn execute(&self, statement: &str, bindings: Bindings) -> Result<ResultSet> {
        let mut fields = vec![statement.as_bytes().to_vec(), bindings.names.len().to_string().into_bytes()];
        fields.extend(bindings.names.into_iter().map(String::into_bytes));
        fields.extend(bindings.values.iter().map(encode));
        let args: Vec<Argument<'_>> = fields.iter().map(|field| Some(field.as_slice())).collect();
        let (status, response) = self.pipe.borrow_mut().send("sql", &args);
        match (&*status, &*response) {
            ("ok", [changes, last_insert_rowid, column_count, rest @ ..]) => {
                let column_count: usize = number(column_count);
                let (columns, values) = rest.split_at(2 * column_count);
                Ok(ResultSet {
                    columns: columns.chunks(2).map(|column| text(&column[0])).collect(),
                    column_types: columns.chunks(2).map(|column| text(&column[1])).collect(),
                    rows: values
                        .chunks(column_count.max(1))
                        .map(|row| row.iter().map(decode).collect())
                        .collect(),
                    changes: number(changes),
                    last_insert_rowid: number(last_insert_rowid),
                })
            }
            ("sql-error", [code, name, message]) => {
                Err(Error::Sqlite { code: number(code), name: text(name), message: text(message) })
            }
            _ => panic!("{}", text(&response[0])),
        }
    }

    fn in_transaction(&self) -> bool {
        text(&self.command("sql-in-transaction", &[])[0]) == "true"
    }

    fn swap_migrations(&self, migrations: &'static [Migration]) -> &'static [Migration] {
        self.migrations.replace(migrations)
    }
}

fn number<T: FromStr>(field: &Option<Vec<u8>>) -> T {
    text(field).parse().ok().expect("the test host sends a number")
}

fn encode(value: &Value) -> Vec<u8> {
    let tagged = |tag: u8, data: &[u8]| [&[tag], data].concat();
    match value {
        Value::Null => tagged(b'n', &[]),
        Value::Integer(number) => tagged(b'i', &number.to_be_bytes()),
        Value::Real(number) => tagged(b'r', &number.to_be_bytes()),
        Value::Text(text) => tagged(b't', text.as_bytes()),
        Value::Blob(bytes) => tagged(b'b', bytes),
    }
}

fn decode(field: &Option<Vec<u8>>) -> Value {
    let number_bytes = |data: &[u8]| data.try_into().expect("the test host sends 8 bytes for a number");
    match field.as_deref().unwrap_or_default() {
        [b'n'] => Value::Null,
        [b'i', data @ ..] => Value::Integer(i64::from_be_bytes(number_bytes(data))),
        [b'r', data @ ..] => Value::Real(f64::from_be_bytes(number_bytes(data))),
        [b't', data @ ..] => Value::Text(String::from_utf8_lossy(data).into_owned()),
        [b'b', data @ ..] => Value::Blob(data.to_vec()),
        other => panic!("the test host sent an unknown SQL value: {other:?}"),
    }
}
