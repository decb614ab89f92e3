//! The cases for SQL. Each uses objects of its own.

use anyhow::{Result, ensure};

use super::client::HandlerClient;
use super::style::Rejection;

const ITEMS: &str = "SELECT group_concat(concat_ws(' ', id, name, size) ORDER BY id) FROM items";

/// Each storage class survives the way from SQLite to the guest and back.
pub(super) fn values(client: &HandlerClient<'_>) -> Result<()> {
    let client = client.with_object_scope();
    let values = [
        "NULL",
        "-9223372036854775808",
        "9223372036854775807",
        "1.5",
        "'a' || char(0) || 'ü😀'",
        "''",
        "x'00ff'",
        "x''",
    ];
    client.expect_reply("sql values", "sql-copy", &format!("SELECT {}", values.join(", ")), "")?;
    // `quote` stops at a NUL.
    let copies = "SELECT group_concat(iif(typeof(value) = 'text', '<' || hex(value) || '>', quote(value)), ' ' \
                  ORDER BY rowid) FROM copies";
    let expected = "NULL -9223372036854775808 9223372036854775807 1.5 <6100C3BCF09F9880> <> X'00FF' X''";
    client.expect_reply("sql values", "sql", copies, expected)?;
    client.expect_reply("sql values", "sql", "SELECT value FROM copies WHERE rowid = 5", "a\0ü😀")
}

pub(super) fn named_parameters(client: &HandlerClient<'_>) -> Result<()> {
    let client = client.with_object_scope();
    client.expect_reply("sql names", "sql-insert", "'); --ü", "1 1")?;
    client.expect_reply("sql names", "sql-insert", "b", "1 2")?;
    client.expect_reply("sql names", "sql", ITEMS, "1 '); --ü 9007199254740993,2 b 9007199254740993")
}

pub(super) fn errors(client: &HandlerClient<'_>) -> Result<()> {
    let rejection = client.call("sql errors", "sql", b"SELECT 'a'")?;
    let (status, message) = (rejection.status, rejection.text());
    ensure!(
        status == 422 && message.contains("state-scope object"),
        "with shard scope, got {status} {message:?}"
    );
    let client = client.with_object_scope();
    client.expect_reply("sql errors", "sql-insert", "a", "1 1")?;
    let message = "SQLITE_CONSTRAINT_UNIQUE: UNIQUE constraint failed: items.name";
    client.expect_rejection("sql errors", "sql-insert", "a", Rejection::Failed, message)?;
    client.expect_reply("sql errors", "sql-insert", "b", "1 2")
}

/// Every object applies both migrations, although the guest sets them only once.
pub(super) fn migrations(client: &HandlerClient<'_>) -> Result<()> {
    let client = client.with_object_scope();
    for key in ["sql migrations 1", "sql migrations 2"] {
        client.expect_reply(key, "sql", "SELECT CAST(count(*) AS TEXT) FROM _shardloom_migrations", "2")?;
        client.expect_reply(key, "sql-insert", "a", "1 1")?;
    }
    Ok(())
}

pub(super) fn rollback(client: &HandlerClient<'_>) -> Result<()> {
    let client = client.with_object_scope();
    // The first rollback includes the migrations.
    client.expect_rejection("sql rollback", "sql-rollback", "first", Rejection::RolledBack, "rolled back")?;
    client.expect_reply("sql rollback", "sql-insert", "kept", "1 1")?;
    client.expect_rejection(
        "sql rollback",
        "sql-rollback",
        "second",
        Rejection::RolledBack,
        "rolled back",
    )?;
    client.expect_reply("sql rollback", "sql", ITEMS, "1 kept 9007199254740993")
}
