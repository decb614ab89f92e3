//! A recorded node with SQL databases. Each stores the hashes of its applied migrations, and becomes unusable
//! if a later build computes another hash for the same script.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::artefacts;
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::s3::S3Server;

use crate::backup::{pack_backup, pack_bucket};
use crate::nodes::{pack_nodes, single_node, start_cluster};
use crate::tables::wait_for_flush;

/// The subdirectory of a recording that holds this node. Builds before format level 10 have none.
pub const SQL: &str = "sql";
const WORKLOAD: &str = "tenants";
/// The object that its handler migrated.
const BY_HANDLER: &str = "by-handler";
/// The object that `shardloom sql --migrate` migrated.
const BY_COMMAND: &str = "by-command";
/// The file with the reply of each object to [`CONTENTS`].
const CONTENTS_FILE: &str = "contents.json";
/// The file with the scripts that the databases have applied. Those of 0.1.0 include forms that later
/// releases accept only if they are applied already, such as other tools' down markers, which it ran and
/// hashed.
const MIGRATIONS_FILE: &str = "migrations.json";

/// The scripts for a new recording. Down sections and line ends must not change their hashes.
const MIGRATIONS: [&str; 7] = [
    "CREATE TABLE users(name TEXT, role TEXT)",
    "-- migrate:up\nINSERT INTO users VALUES ('system', 'bot');\n-- migrate:down\nDELETE FROM users;\n",
    "-- +goose Up\nCREATE TABLE g(x);\n-- +goose Down\nDROP TABLE g;\n",
    "CREATE TABLE a(x);\rCREATE TABLE b(x);\r",
    "CREATE TABLE cities(name TEXT);\r\nINSERT INTO cities VALUES ('München');\r\n",
    "\u{feff}INSERT INTO cities\r\nVALUES ('Zürich');\r\n",
    "CREATE TABLE items(id INTEGER PRIMARY KEY, name TEXT UNIQUE, price REAL, image BLOB)",
];

/// Fills interior, index, overflow and free pages.
const INSERTS: [&str; 3] = [
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) \
     INSERT INTO items SELECT i, 'item ' || i, i / 4.0, CAST(i AS BLOB) FROM n",
    "UPDATE items SET image = zeroblob(100000) WHERE id = 7",
    "DELETE FROM items WHERE id BETWEEN 500 AND 1000",
];

const CONTENTS: [&str; 7] = [
    "SELECT number, name, hash FROM _shardloom_migrations ORDER BY number",
    "SELECT group_concat(name) FROM sqlite_schema WHERE name NOT LIKE '%shardloom%'",
    "SELECT * FROM users",
    "SELECT * FROM cities",
    "SELECT count(*), sum(id * price), sum(length(image)) FROM items",
    "SELECT * FROM items WHERE name = 'item 1999'",
    "PRAGMA integrity_check",
];

/// Builds the node with the binary under test, and saves it and its backups in `destination`.
pub(crate) fn record_sql(destination: &Path) -> Result<()> {
    let server = S3Server::start()?;
    let mut cluster = start_cluster(single_node()?)?;
    let cli = cluster.command_line();
    // `--migrate` needs an existing database.
    deploy(&cli, &MIGRATIONS[..1])?;
    execute(&cli, BY_COMMAND, &["INSERT INTO users VALUES ('bob', 'admin')"])?;
    deploy(&cli, &MIGRATIONS)?;
    migrate_from_files(&cli, BY_COMMAND, &MIGRATIONS)?;
    for object in [BY_HANDLER, BY_COMMAND] {
        execute(&cli, object, &INSERTS)?;
    }
    wait_for_flush(&cluster)?;
    // This write is still in the log when the backups are taken.
    execute(&cli, BY_HANDLER, &["INSERT INTO users VALUES ('ada', 'admin')"])?;
    fs::write(destination.join(CONTENTS_FILE), format!("{:#}\n", contents(&cli)?))?;
    fs::write(destination.join(MIGRATIONS_FILE), format!("{:#}\n", json!(MIGRATIONS)))?;
    pack_backup(&cluster, destination)?;
    pack_bucket(&cluster, &server, destination)?;
    pack_nodes(&mut cluster, destination)
}

/// Checks that the databases are unchanged, still match their migrations, and accept a new one.
pub fn verify_sql(cli: &CommandLine, recording: &Path) -> Result<()> {
    let expected: Value = serde_json::from_slice(&fs::read(recording.join(CONTENTS_FILE))?)?;
    let scripts: Vec<String> = serde_json::from_slice(&fs::read(recording.join(MIGRATIONS_FILE))?)?;
    let mut migrations = Vec::from_iter(scripts.iter().map(String::as_str));
    for object in [BY_HANDLER, BY_COMMAND] {
        migrate_from_files(cli, object, &migrations)?;
    }
    let actual = contents(cli)?;
    ensure!(actual == expected, "the databases contain {actual}, not {expected}");

    migrations.push("ALTER TABLE items ADD COLUMN stock INTEGER DEFAULT 3");
    deploy(cli, &migrations)?;
    for object in [BY_HANDLER, BY_COMMAND] {
        let rows = execute(cli, object, &["SELECT stock FROM items WHERE id = 1"])?;
        ensure!(rows == json!([[[3]]]), "{object} has the stock {rows}");
    }

    // A build that ignored the recorded hashes would pass the checks above.
    let edited = scripts[1].replace("system", "robot");
    migrations[1] = &edited;
    deploy(cli, &migrations)?;
    let result = execute(cli, BY_HANDLER, &["SELECT 1"]);
    ensure!(
        result.as_ref().is_err_and(|error| error.to_string().contains("this object has applied")),
        "an edited migration was not detected: {result:?}"
    );
    Ok(())
}

fn deploy(cli: &CommandLine, migrations: &[&str]) -> Result<()> {
    let component = artefacts::guest("sql")?.display().to_string();
    let flag = |(number, script)| format!("--config=migration.{number:03}={script}");
    let flags: Vec<String> = migrations.iter().enumerate().map(flag).collect();
    let mut args = vec!["deploy", &component, "--name", WORKLOAD, "--state-scope", "object"];
    args.extend(flags.iter().map(String::as_str));
    cli.run(&args).map(drop)
}

fn migrate_from_files(cli: &CommandLine, object: &str, migrations: &[&str]) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut command = cli.command(&["sql", WORKLOAD, object, "--migrate"])?;
    for (number, script) in migrations.iter().enumerate() {
        // The path is relative, because the database stores it as the migration's name.
        let file = format!("{number:03}.sql");
        fs::write(directory.path().join(&file), script)?;
        command.arg(file);
    }
    let output = command.current_dir(&directory).output()?;
    ensure!(output.status.success(), "migrating {object}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn contents(cli: &CommandLine) -> Result<Value> {
    [BY_HANDLER, BY_COMMAND]
        .into_iter()
        .map(|object| Ok((object, execute(cli, object, &CONTENTS)?)))
        .collect()
}

/// Runs statements in the handler, which first checks the applied migrations. Returns the rows of each.
fn execute(cli: &CommandLine, object: &str, statements: &[&str]) -> Result<Value> {
    let reply = cli.run(&["call", WORKLOAD, object, "--body", &json!(statements).to_string()])?;
    let results: Vec<Value> = serde_json::from_str(&reply)?;
    Ok(results.iter().map(|result| result["rows"].clone()).collect())
}
