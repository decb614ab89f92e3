//! Runs the SQL statements in the request body. Deploy it with `--state-scope object --read-only query`.
//!
//! All methods behave the same. The body is a JSON array of steps, and the reply has one result per step.
//!
//! | Step | Result |
//! |---|---|
//! | `"STATEMENT"` | `{"columns", "types", "rows", "changes", "rowid"}`. An error rejects the call |
//! | `{"sql": STATEMENT, "values": [], "names": []}` | The same, with parameters |
//! | `{"sql": STATEMENT, "try": true}` | The same, but an error gives `{"error", "code", "message"}` |
//! | `{"set": KEY, "value": TEXT}` | `null`, after writing a key-value row |
//! | `{"get": KEY}` | The text of a key-value row, or `null` |
//! | `{"do": "in-transaction"}` | Whether an SQL transaction is open |
//! | `{"do": "discard"}`, `{"do": "erase"}` | `null`, after discarding the changes or requesting erasure |
//! | `{"do": "reject"}`, `{"do": "trap"}` | None, because the call ends |
//!
//! An SQL value is `null`, a number, a string or `{"blob": HEX}`. Infinity is `{"real": "inf"}` or
//! `{"real": "-inf"}`. Each config entry `migration.NAME` is a migration. They apply in the order of their
//! names.

use std::sync::Once;

use exports::shardloom::shard::handler::{Failure, Guest, Reply, Request};
use serde::Deserialize;
use serde_json::{Value, json};
use shardloom::shard::sql::{self, Migration, ResultSet, SqlValue};
use shardloom::shard::{erasure, store, transaction};

wit_bindgen::generate!({
    path: "../../wit",
    inline: "
        package shardloom:sql-guest;
        world sql-guest {
            include shardloom:shard/shard-handler-class@0.1.0;
            import shardloom:shard/sql@0.1.0;
        }
    ",
    world: "shardloom:sql-guest/sql-guest",
    generate_all,
});

#[derive(Deserialize)]
#[serde(untagged)]
enum Step {
    Text(String),
    Statement(Statement),
    Set { set: String, value: String },
    Get { get: String },
    Action { r#do: Action },
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Statement {
    sql: String,
    #[serde(default)]
    values: Vec<Value>,
    #[serde(default)]
    names: Vec<String>,
    #[serde(default, rename = "try")]
    returns_error: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Action {
    InTransaction,
    Discard,
    Erase,
    Reject,
    Trap,
}

struct Sql;

export!(Sql);

impl Guest for Sql {
    fn handle(request: Request) -> Result<Reply, Failure> {
        static MIGRATIONS: Once = Once::new();
        MIGRATIONS.call_once(set_migrations);
        let steps: Vec<Step> = serde_json::from_slice(&request.body)
            .map_err(|error| Failure::Invalid(format!("the body is not a list of steps: {error}")))?;
        let results = steps.into_iter().map(run).collect::<Result<Vec<Value>, Failure>>()?;
        Ok(Reply { headers: Vec::new(), body: serde_json::to_vec(&results).map_err(failed)? })
    }
}

fn set_migrations() {
    let mut config = wasi::config::store::get_all().unwrap_or_default();
    config.sort();
    let migrations = config.into_iter().filter_map(|(key, script)| {
        Some(Migration { name: key.strip_prefix("migration.")?.to_owned(), script })
    });
    sql::set_migrations(&migrations.collect::<Vec<_>>());
}

fn run(step: Step) -> Result<Value, Failure> {
    match step {
        Step::Text(sql) => return execute(&Statement { sql, ..Statement::default() }),
        Step::Statement(statement) => return execute(&statement),
        Step::Set { set, value } => store::set(set.as_bytes(), value.as_bytes()).map_err(failed)?,
        Step::Get { get } => {
            return Ok(store::get(get.as_bytes())
                .map(|row| String::from_utf8_lossy(&row).into_owned())
                .into());
        }
        Step::Action { r#do: action } => match action {
            Action::InTransaction => return Ok(sql::in_transaction().into()),
            Action::Discard => transaction::discard(),
            Action::Erase => erasure::erase().map_err(failed)?,
            Action::Reject => return Err(Failure::Conflict("rejected as requested".to_owned())),
            Action::Trap => std::process::abort(),
        },
    }
    Ok(Value::Null)
}

fn execute(statement: &Statement) -> Result<Value, Failure> {
    let values = statement.values.iter().map(|value| {
        from_json(value).ok_or_else(|| Failure::Invalid(format!("{value} is not an SQL value")))
    });
    match sql::execute(&statement.sql, &values.collect::<Result<Vec<_>, _>>()?, &statement.names) {
        Ok(ResultSet { columns, column_types, rows, changes, last_insert_rowid }) => {
            let rows = rows.into_iter().map(|row| row.into_iter().map(to_json).collect::<Value>());
            let mut result = json!({"columns": columns, "types": column_types, "changes": changes, "rowid": last_insert_rowid});
            result["rows"] = rows.collect();
            Ok(result)
        }
        Err(error) if statement.returns_error => {
            Ok(json!({"error": error.name, "code": error.code, "message": error.message}))
        }
        Err(error) => Err(Failure::Failed(format!("{}: {}", error.name, error.message))),
    }
}

fn from_json(value: &Value) -> Option<SqlValue> {
    match value {
        Value::Null => Some(SqlValue::Null),
        Value::Number(number) => {
            number.as_i64().map(SqlValue::Integer).or_else(|| number.as_f64().map(SqlValue::Real))
        }
        Value::String(text) => Some(SqlValue::Text(text.clone())),
        _ => match value["real"].as_str() {
            Some(real) => real.parse().ok().map(SqlValue::Real),
            None => {
                let hex = value["blob"].as_str()?;
                let byte = |start| u8::from_str_radix(hex.get(start..start + 2)?, 16).ok();
                (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>().map(SqlValue::Blob)
            }
        },
    }
}

fn to_json(value: SqlValue) -> Value {
    match value {
        SqlValue::Null => Value::Null,
        SqlValue::Integer(integer) => integer.into(),
        SqlValue::Real(real) if real.is_finite() => real.into(),
        SqlValue::Real(real) => json!({"real": real.to_string()}),
        SqlValue::Text(text) => text.into(),
        SqlValue::Blob(bytes) => {
            let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            json!({"blob": digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect::<String>()})
        }
    }
}

fn failed(error: impl std::fmt::Debug) -> Failure {
    Failure::Failed(format!("{error:?}"))
}
