//! `shardloom sql --mark-applied`, which edits an object's record of migrations.

use std::num::NonZeroU16;

use serde_json::json;
use shardloom_api::sql::{EXECUTE, SqlRequest};
use shardloom_host::sql::mark_applied_script;

use super::explain;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;

pub(super) fn mark_applied(
    global: &Global,
    workload: &str,
    key: String,
    count: NonZeroU16,
) -> anyhow::Result<()> {
    let client = global.client()?;
    let execute = |request: &SqlRequest| {
        client.request(&EXECUTE, workload, &(), request, LONG_TIMEOUT).map_err(|error| explain(error, ""))
    };
    // Read first, because a write would create a database for a mistyped key.
    let read = SqlRequest { key, ..SqlRequest::default() };
    execute(&read)?;
    let write = SqlRequest { statement: Some(mark_applied_script(count)), write: true, ..read };
    let (changes, key) = (execute(&write)?.value.changes, &write.key);
    global.output().print(&json!({ "changes": changes }), || match changes {
        0 => format!("{key:?} has already applied the first {count} migration(s)"),
        _ => format!("marked {changes} migration(s) as applied; {key:?} continues after number {count}"),
    })
}
