//! Sends an operator's SQL statement to the object's owner.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use shardloom::access::AuthorizedAction;
use shardloom::calls::object_key;
use shardloom::calls::task::sql::MIGRATIONS_HEADER;
use shardloom::problem::{Code, Problem};
use shardloom_api::sql::{
    JsonSqlValue, LIST_TABLES, SqlRequest, SqlResult, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX,
};
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::objects::ObjectCommand;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::sql::{SqlCommand, SqlReply};

use super::inspect::object_scoped_workload;
use super::internal_call::{exchange, restore_point, send};
use crate::server::NodeServer;

/// The time that a statement may wait before it starts. The owner may first have to compile SQLite.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A validated request.
#[derive(Clone, Debug)]
pub struct OperatorCommand {
    pub sql: SqlCommand,
    skip_migrations: bool,
}

/// Checks that an object can have a database.
pub fn check_target(server: &NodeServer, name: &str, key: &str) -> Result<(), Problem> {
    object_scoped_workload(server, name)?;
    object_key::check(key)
}

/// Validates a request, and returns the command for the owner.
pub fn to_command(request: SqlRequest) -> Result<OperatorCommand, Problem> {
    let bad_request = |message: String| Err(Problem::new(Code::BadRequest, message));
    let SqlRequest { statement, params, named_params, write, skip_migrations, timeout_ms, .. } = request;
    let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return bad_request(format!("the timeout is {timeout_ms} ms; expected 1 to {TIMEOUT_MS_MAX}"));
    }
    if !params.is_empty() && !named_params.is_empty() {
        return bad_request("bind the parameters either by position or by name, not both".into());
    }
    let (names, named_values): (Vec<String>, Vec<JsonSqlValue>) = named_params.into_iter().unzip();
    let values: Vec<_> = params.into_iter().chain(named_values).map(|value| value.0).collect();
    let statement = match statement {
        Some(statement) => statement,
        None if write || !values.is_empty() => return bad_request("the statement is missing".into()),
        None => LIST_TABLES.to_owned(),
    };
    Ok(OperatorCommand {
        sql: SqlCommand { statement, values, names, is_write: write, timeout_ms },
        skip_migrations,
    })
}

/// Runs a command on the object's owner. The caller must record it in the audit log.
pub async fn execute(
    server: &NodeServer,
    name: &str,
    key: &str,
    command: OperatorCommand,
) -> Result<SqlResult, Problem> {
    let timeout = START_TIMEOUT + Duration::from_millis(command.sql.timeout_ms.into());
    let headers =
        Vec::from_iter((!command.skip_migrations).then(|| (MIGRATIONS_HEADER.to_owned(), String::new())));
    let request =
        GuestRequest { key: key.to_owned(), method: String::new(), headers, body: Bytes::new(), http: None };
    let reply = send(server, name, request, Operation::Sql(Arc::new(command.sql)), timeout).await?;
    let migrations = reply.headers.iter().find(|(header, _)| header == MIGRATIONS_HEADER);
    let SqlReply { columns, rows, changes, is_changed, is_created } = decode_reply(&reply.body)?;
    let rows = rows.into_iter().map(|row| row.into_iter().map(JsonSqlValue).collect()).collect();
    Ok(SqlResult {
        columns,
        rows,
        changes,
        committed: is_changed,
        created: is_created,
        restore_point: restore_point(&reply),
        migrations: migrations.and_then(|(_, count)| count.parse().ok()),
    })
}

/// Runs a command on the object's owner, and returns the encoded reply.
pub async fn run_command(
    server: &NodeServer,
    name: &str,
    key: &str,
    command: ObjectCommand,
) -> Result<Bytes, Problem> {
    check_target(server, name, key)?;
    Ok(exchange(server, name, key, Operation::Command(Arc::new(command)), START_TIMEOUT).await?.body)
}

pub fn decode_reply<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    postcard::from_bytes(body)
        .map_err(|error| Problem::new(Code::Internal, format!("invalid reply from the owner: {error:?}")))
}

/// Like [`execute`], and records the write in the audit log. Statements and SQLite's messages can contain
/// user data, and readers can see the log, so the entry has neither.
pub async fn execute_write(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    key: &str,
    command: OperatorCommand,
) -> Result<SqlResult, Problem> {
    let result = execute(server, name, key, command).await;
    let rejection = result.as_ref().err().map(|problem| match problem.detail.split_once(':') {
        Some((sqlite_code, _)) if problem.code == Code::Invalid => sqlite_code.to_owned(),
        _ => problem.detail.clone(),
    });
    let action = format!("write to the database of {key:?} in {name}");
    server.cluster.record_audit(authorization, action, None, rejection).await;
    result
}
