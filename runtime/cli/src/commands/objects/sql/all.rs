//! `shardloom sql --all`: runs a read-only statement on every object, and joins the results.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::ensure;
use shardloom_api::Code;
use shardloom_api::objects::ObjectListQuery;
use shardloom_api::sql::{EXECUTE, JsonSqlValue, SqlRequest, SqlResult};
use shardloom_api::text::escape_line;
use shardloom_protocol::sql::SqlValue;

use super::local_copy::RESULT_BYTES_MAX;
use crate::client::{Client, ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::client_error::parse;
use crate::commands::objects::all_objects;

/// The number of failed objects that the error names.
const FAILURES_LISTED_MAX: usize = 20;
/// The most by which the allocator rounds up a short text or blob.
const ALLOCATION_BYTES: usize = 16;

/// Fails unless every object that has a database returns the same columns, and has the same migrations.
pub(super) fn query(
    client: &Client,
    workload: &str,
    prefix: String,
    concurrency: usize,
    request: &SqlRequest,
) -> anyhow::Result<SqlResult> {
    let keys = all_objects::list(client, workload, ObjectListQuery { prefix, ..ObjectListQuery::default() })?
        .objects;
    let total_bytes = AtomicU64::new(0);
    let results = all_objects::map("objects queried", &keys, concurrency, |key| {
        let body = serde_json::to_vec(&SqlRequest { key: key.to_owned(), ..request.clone() })?;
        let outgoing =
            OutgoingRequest::for_endpoint(&EXECUTE, workload, &()).body(&body).deadline(LONG_TIMEOUT);
        match client.send(outgoing.header("content-type", "application/json")) {
            Ok(response) => {
                let result = parse::<SqlResult>(&response.server, &response.body)?;
                let bytes = joined_bytes(key, &result);
                ensure!(
                    total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= RESULT_BYTES_MAX,
                    "the results take more than {RESULT_BYTES_MAX} bytes of memory: select less, or pass --prefix"
                );
                Ok(Some(Ok(result)))
            }
            Err(ClientError::Rejected { problem, .. }) if problem.is(Code::NotFound) => Ok(None),
            Err(ClientError::Rejected { problem, .. }) if problem.is(Code::Invalid) => {
                ensure!(
                    !problem.detail.starts_with("SQLITE_READONLY"),
                    "--all only reads; change all objects with a migration"
                );
                ensure!(!problem.detail.contains("syntax error"), problem.detail);
                Ok(Some(Err(problem.detail)))
            }
            Err(error) => Err(error.into()),
        }
    })?;
    let first = results.iter().flatten().flatten().next();
    let columns = first.map(|result| result.columns.clone()).unwrap_or_default();
    let migration_count = |result: &SqlResult| result.migrations.unwrap_or(0);
    let newest = results.iter().flatten().flatten().map(migration_count).max().unwrap_or(0);
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (key, result) in keys.iter().zip(results) {
        let with_key =
            |row| Vec::from_iter([JsonSqlValue(SqlValue::Text(key.clone()))].into_iter().chain(row));
        match result {
            Some(Ok(result)) if migration_count(&result) < newest && !request.skip_migrations => failures
                .push(format!(
                    "\n  {key:?}: it has applied {} of {newest} migration(s)",
                    migration_count(&result)
                )),
            Some(Ok(result)) if result.columns == columns => {
                rows.extend(result.rows.into_iter().map(with_key))
            }
            Some(Ok(result)) => {
                failures.push(format!("\n  {key:?}: its columns are {:?}, not {columns:?}", result.columns))
            }
            Some(Err(error)) => failures.push(format!("\n  {key:?}: {}", escape_line(&error))),
            None => {}
        }
    }
    ensure!(
        failures.is_empty(),
        "the statement failed on {} of {} object(s), so there is no result. If they lack migrations, see \
         `shardloom migrate {workload} --status`, or pass --skip-migrations{}",
        failures.len(),
        keys.len(),
        failures[..failures.len().min(FAILURES_LISTED_MAX)].concat()
    );
    Ok(SqlResult { columns: [vec!["_key".to_owned()], columns].concat(), rows, ..SqlResult::default() })
}

/// Returns the most memory that an object's rows take, before or after they get their key.
fn joined_bytes(key: &str, result: &SqlResult) -> u64 {
    let value_bytes = |JsonSqlValue(value): &JsonSqlValue| match value {
        SqlValue::Text(text) => text.len() + ALLOCATION_BYTES,
        SqlValue::Blob(blob) => blob.len() + ALLOCATION_BYTES,
        _ => 0,
    };
    let row_bytes = |row: &Vec<JsonSqlValue>| {
        let slot_bytes = row.capacity().max(row.len() + 1) * size_of::<JsonSqlValue>();
        size_of_val(row)
            + slot_bytes
            + key.len()
            + ALLOCATION_BYTES
            + row.iter().map(value_bytes).sum::<usize>()
    };
    result.rows.iter().map(row_bytes).sum::<usize>() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_rows_count_with_their_overhead_and_key() {
        let result =
            SqlResult { rows: vec![vec![JsonSqlValue(SqlValue::Integer(1))]; 12], ..SqlResult::default() };
        assert!(joined_bytes("a", &result) * 1_000_000 > RESULT_BYTES_MAX);
        assert_eq!(joined_bytes(&"a".repeat(101), &result) - joined_bytes("a", &result), 1200);
    }
}
