//! Queries and exports the database of an earlier state, in the CLI.

use std::fs::File;
use std::io::{Seek, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use shardloom_api::sql::{JsonSqlValue, LIST_TABLES, SqlRequest, SqlResult};
use shardloom_host::sql::{SqlCall, SqlValue, Statement, with_line_feeds};
use shardloom_objects::object::ObjectState;
use shardloom_objects::page_file::PageFile;
use shardloom_objects::sql_pages::PAGE_BYTES;
use shardloom_objects::transaction::Transaction;

use super::local_copy::LocalCopy;
use crate::commands::data::restore::past::PastObject;

pub(super) fn query(past: &PastObject<'_>, request: &SqlRequest) -> anyhow::Result<SqlResult> {
    open(past)?;
    let mut copy = LocalCopy::open(past.key, past.file.clone())?;
    // A damaged database must stay readable.
    let migrations = copy.migration_count().ok().filter(|count| *count > 0);
    let statement = Statement {
        text: with_line_feeds(request.statement.as_deref().unwrap_or(LIST_TABLES)),
        values: request
            .params
            .iter()
            .chain(request.named_params.values())
            .map(|value| value.0.clone().into())
            .collect(),
        names: request.named_params.keys().cloned().collect(),
    };
    let mut call = SqlCall { is_read_only: true, ..copy.call() };
    if let Some(ms) = request.timeout_ms {
        call.deadline = Instant::now() + Duration::from_millis(ms.into());
    }
    let result = copy.run(&statement, call)?.map_err(|error| anyhow!("{}: {}", error.name, error.message))?;
    let to_json = |row: Vec<SqlValue>| row.into_iter().map(|value| JsonSqlValue(value.into())).collect();
    Ok(SqlResult {
        columns: result.columns,
        rows: result.rows.into_iter().map(to_json).collect(),
        migrations,
        ..SqlResult::default()
    })
}

/// Writes the database, rewinds the file, and returns its size.
pub(super) fn write(past: &PastObject<'_>, file: &mut File) -> anyhow::Result<u64> {
    let (transaction, database) = open(past)?;
    let mut page = [0; PAGE_BYTES];
    for number in 1..=database.page_count() {
        database.read(&transaction, number, &mut page)?;
        file.write_all(&page)?;
    }
    file.rewind()?;
    Ok(u64::from(database.page_count()) * PAGE_BYTES as u64)
}

fn open(past: &PastObject<'_>) -> anyhow::Result<(Transaction, PageFile)> {
    let transaction = Transaction::unlimited(Arc::new(ObjectState::new(past.file.clone(), past.key)));
    let database = PageFile::open(&transaction)??;
    ensure!(database.page_count() > 0, "{:?} had no SQL database at that time", past.key);
    Ok((transaction, database))
}
