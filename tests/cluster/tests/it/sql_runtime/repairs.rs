//! The scripts and commands that the CLI prints to undo a mistake.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::json;
use shardloom_harness::artefacts;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::process::clean_environment;

use super::{check_fails, check_past, deploy, options};

#[test]
fn inserts_fail_if_an_id_was_reused() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &[])?;
        let write = |script: &str| cluster.cli(&["sql", "w", "ada", "--write", script]);
        let select = "SELECT * FROM users";
        write(
            "CREATE TABLE users(id INTEGER PRIMARY KEY ON CONFLICT IGNORE, name COLLATE NOCASE); \
             INSERT INTO users VALUES (1, NULL), (2, 'bob')",
        )?;
        // The script starts with a comment, which would look like a flag.
        let inserts = format!("\n{}", cluster.cli(&["sql", "w", "ada", select, "--inserts=users"])?);
        write("DELETE FROM users; INSERT INTO users VALUES (2, 'BOB')")?;
        check_fails(cluster, &["sql", "w", "ada", "--write", &inserts], "UNIQUE constraint failed")?;
        check_past(cluster, "ada", &[], select, json!([[2, "BOB"]]))?;

        write("UPDATE users SET id = 3")?;
        for _ in 0..2 {
            write(&inserts)?;
            check_past(cluster, "ada", &[], select, json!([[1, null], [2, "bob"], [3, "BOB"]]))?;
        }
        Ok(())
    });
}

#[test]
fn pasted_hints_reach_the_same_key_and_cluster() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &["--history=1h"])?;
        let server = format!("--server={}", cluster.url(0, ""));
        let cli = |args: &[&str]| {
            let output = cluster.cli_command(args)?.arg(&server).env_remove("SHARDLOOM_SERVER").output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?)
        };
        let paste = |command: &str| {
            ensure!(command.contains(&server), "{command}");
            let mut shell = Command::new("bash");
            clean_environment(&mut shell, cluster.directory());
            shell.env("SHARDLOOM_ADMIN_TOKEN", cluster.token());
            let script = format!(r#"shardloom() {{ "$0" "$@"; }}; {command}"#);
            let output = shell.args(["-c", &script]).arg(artefacts::binary()?).output()?;
            ensure!(output.status.success(), "{command}: {output:?}");
            Ok(String::from_utf8(output.stdout)?)
        };
        let key = "a\u{1b}[2J\r'`\\\u{202e}";
        cli(&["sql", "w", key, "--write", "CREATE TABLE notes(n); INSERT INTO notes VALUES (1)"])?;
        let output = cli(&["sql", "w", key, "--write", "DELETE FROM notes"])?;
        paste(output.split_once("later writes: ").context("no hint")?.1)?;
        check_past(cluster, key, &[], "SELECT n FROM notes", json!([[1]]))?;

        let value = "try `shardloom status`";
        cli(&["state", "w", key, "--set", &format!("note={value}")])?;
        let table = cli(&["state", "w", key])?;
        ensure!(table.contains(value), "{table}");
        let tables = paste(table.rsplit('`').nth(1).context("no hint")?)?;
        ensure!(tables.contains("notes"), "{tables}");
        Ok(())
    });
}
