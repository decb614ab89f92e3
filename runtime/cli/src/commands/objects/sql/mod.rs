//! `shardloom sql`: runs a statement on an object's database, or exports, imports or migrates it.

mod export;
mod file_header;
mod history;
mod import;
mod local_copy;
mod migrate;
mod page_rows;
mod page_store;
mod parameters;
mod result_table;

use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use shardloom_api::Code;
use shardloom_api::endpoint::JSON_BODY_BYTES_MAX;
use shardloom_api::sql::{EXECUTE, SqlRequest, SqlResult};
use shardloom_api::text::{confusable_hint, decode};

use self::import::Replacement;
use self::parameters::Parameter;
use crate::client::{ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::client_error::parse;
use crate::duration::Timeout;
use crate::global::Global;
use crate::terminal;

/// Run SQL on an object's database, or export or import it.
///
/// The statement runs on the object's owner, and sees only committed data. It is read-only unless you pass
/// `--write`. Without a statement, the command reads one from standard input. If that is a terminal or is
/// empty, the command lists the tables.
///
/// A script of several statements runs as one transaction, and prints the result of the last one. Reads,
/// writes and exports are recorded in the audit log, without the statement.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom sql issues acme
  shardloom sql issues acme 'SELECT * FROM issues ORDER BY id DESC LIMIT 20'
  shardloom sql issues acme 'SELECT * FROM issues WHERE author = :who' --param who=ada
  shardloom sql issues acme --write < repair.sql
  shardloom sql issues acme --export acme.sqlite
  shardloom sql issues acme-copy --import acme.sqlite
  shardloom sql issues acme --migrate drizzle/*.sql")]
#[command(group(ArgGroup::new("history").conflicts_with_all(["statement", "param", "timeout", "export"])))]
pub struct Sql {
    /// Workload name.
    workload: String,
    /// Object key.
    key: String,
    /// The SQL to run, or `-` for standard input.
    statement: Option<String>,
    /// Allow the statement to change the database.
    #[arg(long)]
    write: bool,
    /// Bind a parameter: `who=ada` for `:who`, or `1=ada` for the first `?`. Can be repeated.
    ///
    /// The value is text, unless it is a number, `NULL`, a blob such as `x'00ff'`, or a quoted string such as
    /// `'42'`.
    #[arg(long, value_name = "NAME=VALUE")]
    param: Vec<Parameter>,
    /// Stop the statement after this long, up to 2m. The object's writes wait while it runs. Defaults to 10s.
    #[arg(long, value_name = "DURATION")]
    timeout: Option<Timeout>,
    /// Write a snapshot of the database to an SQLite file, or to standard output with `-`.
    #[arg(long, value_name = "FILE", group = "file", conflicts_with_all = ["statement", "write", "param", "timeout"])]
    export: Option<PathBuf>,
    /// Create the object from an SQLite file, after checking its integrity.
    #[arg(long, value_name = "FILE", group = "file", conflicts_with_all = ["statement", "param", "timeout"])]
    import: Option<PathBuf>,
    /// Let `--export` replace an existing file, or let `--import` replace an existing object, including its
    /// values, timers and messages.
    #[arg(long, requires = "file")]
    force: bool,
    /// Let `--import` replace an existing database, and keep the object's values, timers and messages.
    #[arg(long, requires = "import", conflicts_with_all = ["force", "export", "statement", "migrate"])]
    replace_database: bool,
    /// Record the workload's first COUNT migrations as applied, without running them. Pass it with
    /// `--import` if another tool has migrated the file. COUNT may be 0.
    #[arg(long, value_name = "COUNT", group = "history")]
    mark_applied: Option<u16>,
    /// Apply the migrations that the object lacks, without the limits of a call. Pass the files of all of the
    /// workload's migrations, oldest first.
    #[arg(long, value_name = "FILE", num_args = 1.., group = "history", conflicts_with = "import")]
    migrate: Vec<PathBuf>,
}

impl Sql {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        if let Some(path) = self.import {
            let replacement = match (self.force, self.replace_database) {
                (true, _) => Replacement::Object,
                (_, true) => Replacement::Database,
                _ => Replacement::Nothing,
            };
            return import::Import {
                workload: self.workload,
                key: self.key,
                path,
                replacement,
                applied: self.mark_applied,
            }
            .run(global);
        }
        if let Some(count) = self.mark_applied {
            return history::mark_applied(global, &self.workload, self.key, count);
        }
        if !self.migrate.is_empty() {
            return migrate::Migrate { workload: self.workload, key: self.key, paths: self.migrate }
                .run(global);
        }
        let Sql { workload, key, statement, write, param, timeout, export, force, .. } = self;
        if let Some(path) = export {
            return export::Export { workload, key, path, may_replace: force }.run(global);
        }
        let statement = read_statement(statement)?;
        ensure!(
            statement.is_some() || !write && param.is_empty(),
            "the statement is missing: pass it after the key, or on standard input"
        );
        let timeout_ms = timeout.map(|timeout| timeout.ms);
        let mut request = SqlRequest { key, statement, write, timeout_ms, ..SqlRequest::default() };
        parameters::bind(&mut request, param)?;
        let body = serde_json::to_vec(&request)?;
        ensure!(
            body.len() <= JSON_BODY_BYTES_MAX,
            "the statement and its parameters take {} bytes; the limit is {JSON_BODY_BYTES_MAX}. Split them into \
             several commands, or load a whole database with --import",
            body.len()
        );
        let outgoing = OutgoingRequest::for_endpoint(&EXECUTE, &workload, &())
            .body(&body)
            .header("content-type", "application/json")
            .deadline(LONG_TIMEOUT);
        let statement = request.statement.as_deref().unwrap_or_default();
        let response = global.client()?.send(outgoing).map_err(|error| explain(error, statement))?;
        let result: SqlResult = parse(&response.server, &response.body)?;
        if global.output().is_json() {
            // Printed as received, because `serde_json::Value` may change the last bit of a real number.
            return global.output().print_bytes(&[&response.body[..], b"\n"].concat());
        }
        global.output().print_bytes(describe(&request, &result).as_bytes())
    }
}

/// Returns the statement from the argument or from standard input, or `None` if there is none.
fn read_statement(argument: Option<String>) -> anyhow::Result<Option<String>> {
    let text = match argument {
        Some(text) if text != "-" => text,
        None if io::stdin().is_terminal() => return Ok(None),
        _ => {
            let mut bytes = Vec::new();
            io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?;
            ensure!(
                !bytes.starts_with(file_header::MAGIC),
                "the input is an SQLite file: pass it to --import"
            );
            decode(&bytes).context("cannot read standard input")?
        }
    };
    ensure!(
        !text.trim_start().starts_with('.'),
        "commands that start with a dot belong to the `sqlite3` program. To list the tables, omit the statement. \
         To show the schema, run `SELECT sql FROM sqlite_schema`"
    );
    Ok(Some(text).filter(|text| !text.trim().is_empty()))
}

/// Adds the likely cause to an error: a pasted character in `statement`, or a node of an earlier release.
fn explain(mut error: ClientError, statement: &str) -> ClientError {
    if let ClientError::Rejected { problem, hint } = &mut error {
        if problem.is(Code::UnknownRoute) {
            "the node runs a release without SQL: upgrade all nodes".clone_into(&mut problem.detail);
            *hint = "";
        } else if problem.detail.contains("sqlite_master may not be modified") {
            problem
                .detail
                .push_str(". Load a dump with virtual tables into `sqlite3`, and pass its file to --import");
        } else if problem.detail.starts_with("SQLITE_ERROR") {
            problem.detail.push_str(&confusable_hint(statement));
        }
    }
    error
}

fn describe(request: &SqlRequest, result: &SqlResult) -> String {
    let mut text = match (result.rows.is_empty(), &request.statement) {
        (false, _) => result_table::render(result, terminal::size().map(|screen| screen.columns)),
        (true, None) => "no tables\n".to_owned(),
        (true, Some(_)) if request.write && result.columns.is_empty() => String::new(),
        (true, Some(_)) => "no rows\n".to_owned(),
    };
    if result.created {
        text.push_str(&format!("created the database of {:?}\n", request.key));
    }
    if request.write {
        text.push_str(&match (result.committed, result.changes) {
            (false, _) => "nothing changed\n".to_owned(),
            (true, 0) => "committed\n".to_owned(),
            (true, count) => format!("committed; the last statement changed {count} row(s)\n"),
        });
    }
    text
}
