//! `shardloom sql --mark-applied`, `--lock` and `--unlock`, which edit an object's record of migrations.

use serde_json::json;
use shardloom_api::sql::{EXECUTE, SqlRequest};
use shardloom_host::sql::HistoryEdit;

use super::explain;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;

pub(super) fn edit(global: &Global, workload: &str, key: String, edit: HistoryEdit) -> anyhow::Result<()> {
    let client = global.client()?;
    let execute = |request: &SqlRequest| {
        client.request(&EXECUTE, workload, &(), request, LONG_TIMEOUT).map_err(|error| explain(error, ""))
    };
    // Read first, because a write would create a database for a mistyped key.
    let read = SqlRequest { key, ..SqlRequest::default() };
    execute(&read)?;
    let write = SqlRequest { statement: Some(edit.script()), write: true, ..read };
    let (changes, key) = (execute(&write)?.value.changes, &write.key);
    global.output().print(&json!({ "changes": changes }), || match (edit, changes) {
        (HistoryEdit::MarkApplied(count), 0) => {
            format!("{key:?} has already applied the first {count} migration(s)")
        }
        (HistoryEdit::MarkApplied(count), _) => {
            format!("marked {changes} migration(s) as applied; {key:?} continues after number {count}")
        }
        (HistoryEdit::Lock, 0) => format!("the database of {key:?} is already locked"),
        (HistoryEdit::Lock, _) => format!("locked the database of {key:?}"),
        (HistoryEdit::Unlock, 0) => format!("the database of {key:?} is not locked"),
        (HistoryEdit::Unlock, _) => format!("unlocked the database of {key:?}"),
    })
}
