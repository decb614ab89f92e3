//! `shardloom sql --mark-applied`, which edits an object's record of migrations.

use serde_json::json;
use shardloom_api::sql::{EXECUTE, SqlRequest};
use shardloom_host::sql::mark_applied_script;

use super::explain;
use crate::client::LONG_TIMEOUT;
use crate::commands::durable_objects;
use crate::global::Global;
use crate::output;

pub(super) fn mark_applied(global: &Global, workload: &str, key: String, count: u16) -> anyhow::Result<()> {
    let client = global.client()?;
    let execute = |request: &SqlRequest| {
        client.request(&EXECUTE, workload, &(), request, LONG_TIMEOUT).map_err(|error| explain(error, ""))
    };
    // Read first, because a write would create a database for a mistyped key.
    let read = SqlRequest { key, skip_migrations: true, ..SqlRequest::default() };
    execute(&read)
        .map_err(|error| durable_objects::explain_failure(global, workload, &read.key, error.into()))?;
    let write = SqlRequest { statement: Some(mark_applied_script(count)), write: true, ..read };
    let changes = execute(&write)?.value.changes;
    let later = format!("FROM _shardloom_migrations WHERE number > {count}");
    let read = SqlRequest { statement: Some(format!("SELECT 1 {later}")), write: false, ..write };
    let key = &read.key;
    if let extra @ 1.. = execute(&read)?.value.rows.len() {
        output::print_stderr(format!(
            "shardloom: warning: {key:?} also records {extra} later migration(s), which will not run. To remove \
             marks that were a mistake, use --write \"DELETE {later} AND hash = ''\""
        ));
    }
    global.output().print(&json!({ "changes": changes }), || match changes {
        0 if count == 0 => {
            format!("{key:?} applies the migrations that it has no record of at its next call")
        }
        0 => format!("{key:?} has already applied the first {count} migration(s)"),
        _ => format!("marked {changes} migration(s) as applied; {key:?} continues after number {count}"),
    })
}
