//! `shardloom sql --import`, with files from the `sqlite3` program.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use shardloom_harness::capability;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::tool;

use super::{expect_error, insert_blobs};

const SCHEMA: &str = "CREATE VIRTUAL TABLE notes USING fts5(text); INSERT INTO notes VALUES ('grüße, world')";
const SUMMARY: &str = "SELECT (SELECT count(*) FROM blobs), (SELECT count(*) FROM notes('world')), \
    (SELECT * FROM pragma_integrity_check)";

pub(super) fn imports_files_of_sqlite3(cluster: &Cluster) -> Result<()> {
    if Command::new("sqlite3").arg("-version").output().is_err() {
        capability::skip("sqlite3 is not installed, so no file is imported");
        return Ok(());
    }
    let directory = tempfile::tempdir_in(cluster.directory())?;
    let path = |name: &str| directory.path().join(name).display().to_string();
    let create = |name: &str, pragma: &str| {
        tool::run("sqlite3", &[&path(name), &format!("PRAGMA {pragma}"), SCHEMA, &insert_blobs(600)])
    };
    let sql = |args: &[&str]| cluster.cli(&[&["sql", "w", "copy"], args].concat());
    let has_blobs = |count: usize| {
        let output = sql(&["--json", SUMMARY])?;
        ensure!(output.contains(&format!(r#""rows":[[{count},1,"ok"]]"#)), "{output}");
        Ok(())
    };

    create("plain", "journal_mode = DELETE")?;
    sql(&["--import", &path("plain")])?;
    let exported = cluster.cli_output(&["sql", "w", "copy", "--export", "-"])?;
    ensure!(exported.stdout == fs::read(path("plain"))?, "the export differs from the imported file");
    for (name, pragma) in [("wal", "journal_mode = WAL"), ("vacuumed", "auto_vacuum = FULL")] {
        create(name, pragma)?;
        expect_error(sql(&["--import", &path(name)]), "pass --force")?;
        sql(&["--import", &path(name), "--force"])?;
        has_blobs(600)?;
        sql(&["--write", "DELETE FROM blobs WHERE id > 10"])?;
    }

    // A message is not a row of the object, so only the commit sees it.
    cluster.cli(&["pause", "w"])?;
    cluster.cli(&["send", "w", "queued", "--body", "set name Ada"])?;
    expect_error(cluster.cli(&["sql", "w", "queued", "--import", &path("plain")]), "pass --force")?;
    ensure!(cluster.cli(&["messages", "w"])?.contains("queued"), "the message was lost");

    tool::run("sqlite3", &[&path("fts4"), "CREATE VIRTUAL TABLE old USING fts4(body)", SCHEMA])?;
    cluster.cli(&["sql", "w", "android", "--import", &path("fts4")])?;
    let tables = cluster.cli(&["sql", "w", "android", "--json"])?;
    ensure!(tables.contains(r#"["notes","virtual","text"],["old","virtual",null]"#), "{tables}");

    create("small-pages", "page_size = 1024")?;
    create("utf-16", "encoding = 'UTF-16'")?;
    fs::write(path("truncated"), &fs::read(path("plain"))?[..100_000])?;
    fs::write(path("notes"), "not a database")?;
    fs::write(path("wal-wal"), "frames")?;
    for (name, cause) in [
        ("small-pages", "is not 4 KiB"),
        ("utf-16", "UTF-16"),
        ("truncated", "it is truncated"),
        ("notes", "not an SQLite database"),
        ("wal", "may hold some of its changes"),
        ("missing", "No such file"),
        ("", "not a regular file"),
    ] {
        expect_error(sql(&["--import", &path(name), "--force"]), cause)?;
    }
    has_blobs(10)?;
    let copy = format!("VACUUM INTO '{}'", path("converted"));
    tool::run("sqlite3", &[&path("small-pages"), "PRAGMA page_size = 4096", &copy])?;
    sql(&["--import", &path("converted"), "--force"])?;
    has_blobs(600)
}
