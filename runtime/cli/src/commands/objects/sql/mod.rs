//! `shardloom sql`: runs a statement on an object's database, or exports, imports or migrates it.

mod all;
mod csv_file;
mod csv_import;
mod csv_numbers;
mod download;
mod export;
mod file_header;
mod formula_escape;
mod history;
mod import;
mod import_source;
pub(super) mod local_copy;
pub(super) mod migrate;
mod page_rows;
mod parameters;
mod past_database;
mod pasted_text;
mod result_formats;
mod result_table;

use std::io::{self, IsTerminal, Read};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use shardloom_api::Code;
use shardloom_api::endpoint::JSON_BODY_BYTES_MAX;
use shardloom_api::sql::{EXECUTE, SqlRequest, SqlResult};
use shardloom_api::text::{decode, escape_json, escape_multiline};

use self::import::Replacement;
use self::parameters::Parameter;
use super::all_objects;
use crate::client::{ClientError, LONG_TIMEOUT, OutgoingRequest};
use crate::client_error::parse;
use crate::commands::data::restore::past::{PastFlags, undo_hint};
use crate::commands::durable_objects;
use crate::duration::Timeout;
use crate::global::Global;
use crate::terminal;

/// Run SQL on an object's database, or export or import it.
///
/// The statement runs on the object's owner, and sees only committed data. It is read-only unless you pass
/// `--write`. Without a statement, the command reads one from standard input. If that is a terminal or is
/// empty, the command lists the tables. The object's pending migrations apply first, and only a write commits
/// them.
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
  shardloom sql issues acme --import labels.csv --table labels
  shardloom sql issues --all 'SELECT count(*) FROM issues' --csv
  shardloom sql issues acme --before-version 12 'SELECT * FROM issues' --inserts issues
  shardloom sql issues acme --migrate drizzle/*.sql")]
#[command(group(
    ArgGroup::new("history")
        .conflicts_with_all(["statement", "param", "timeout", "export", "past", "all", "format"])
))]
pub struct Sql {
    /// Workload name.
    workload: String,
    /// Object key. Omit it with `--all`.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// The SQL to run, or `-` for standard input.
    statement: Option<String>,
    /// Allow the statement to change the database.
    #[arg(long, conflicts_with_all = ["past", "all", "format"])]
    write: bool,
    /// Use the database as it is stored, even if it may lack migrations, for example to repair rows that make
    /// one fail.
    #[arg(long, conflicts_with_all = ["export", "history"])]
    skip_migrations: bool,
    /// Run the statement on every object that has a database, and add its key as the column `_key`.
    ///
    /// The command fails, and prints no rows, if the statement fails on any object.
    #[arg(long, conflicts_with_all = ["file", "past", "inserts"])]
    all: bool,
    /// With `--all`, read only the objects whose keys start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// With `--all`, the number of objects to read at a time, up to 64.
    #[arg(long, value_name = "COUNT", default_value_t = all_objects::CONCURRENCY_DEFAULT)]
    #[arg(value_parser = all_objects::concurrency_parser())]
    concurrency: usize,
    /// Print the result as CSV. Text is quoted. If a spreadsheet would run it as a formula, it gets a leading
    /// apostrophe, which `--import` removes.
    #[arg(long, group = "format", conflicts_with = "file")]
    csv: bool,
    /// Print the result as a script that inserts the rows that TABLE lacks. The script fails if a different
    /// row has one of their unique keys.
    #[arg(long, value_name = "TABLE", group = "format", conflicts_with = "file")]
    inserts: Option<String>,
    #[command(flatten)]
    past: PastFlags,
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
    /// Create the object from an SQLite file or an SQL dump, or add the rows of a CSV file to its database.
    #[arg(long, value_name = "FILE", group = "file", conflicts_with_all = ["statement", "param", "timeout", "past"])]
    import: Option<PathBuf>,
    #[command(flatten)]
    csv_flags: csv_import::CsvFlags,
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
    pub(crate) fn run(mut self, global: &Global) -> anyhow::Result<()> {
        ensure!(self.all || self.prefix.is_none(), "--prefix requires --all");
        ensure!(
            !global.output().is_json() || !self.csv && self.inserts.is_none(),
            "--json cannot be combined with --csv or --inserts"
        );
        if self.all {
            ensure!(self.statement.is_none(), "--all takes no key: pass only the statement, in quotes");
            self.statement = self.key.take();
        }
        let key = self.key.take().unwrap_or_default();
        if let Some(count) = self.mark_applied
            && let (version, Some(deployed)) =
                migrate::deployed_migrations(&global.client()?, &self.workload)?
        {
            ensure!(
                usize::from(count) <= deployed.len(),
                "version {version} has only {} migration(s), so --mark-applied {count} would skip a future one",
                deployed.len()
            );
        }
        if let Some(path) = self.import {
            let replacement = match (self.force, self.replace_database) {
                (true, _) => Replacement::Object,
                (_, true) => Replacement::Database,
                _ => Replacement::Nothing,
            };
            return import::Import {
                workload: self.workload,
                key,
                path,
                replacement,
                applied: self.mark_applied,
                skip_migrations: self.skip_migrations,
                csv: self.csv_flags,
            }
            .run(global);
        }
        if let Some(count) = self.mark_applied {
            return history::mark_applied(global, &self.workload, key, count);
        }
        if !self.migrate.is_empty() {
            return migrate::Migrate { workload: self.workload, key, paths: self.migrate }.run(global);
        }
        if let Some(path) = self.export {
            return export::Export {
                workload: self.workload,
                key,
                path,
                may_replace: self.force,
                past: self.past,
            }
            .run(global);
        }
        self.run_statement(global, key)
    }

    fn run_statement(self, global: &Global, key: String) -> anyhow::Result<()> {
        let Sql { workload, statement, write, skip_migrations, param, timeout, .. } = self;
        let statement = read_statement(statement)?;
        ensure!(
            statement.is_some() || !write && param.is_empty(),
            "the statement is missing: pass it after the key, or on standard input"
        );
        let timeout_ms = timeout.map(|timeout| timeout.ms);
        let mut request =
            SqlRequest { key, statement, write, skip_migrations, timeout_ms, ..SqlRequest::default() };
        parameters::bind(&mut request, param)?;
        let result = if self.all {
            all::query(
                &global.client()?,
                &workload,
                self.prefix.unwrap_or_default(),
                self.concurrency,
                &request,
            )?
        } else if self.past.is_set() {
            past_database::query(&self.past.read(global, &workload, &request.key)?, &request)?
        } else {
            execute(global, &workload, &request)?
        };
        let text = match self.inserts {
            Some(table) => {
                let required_migrations =
                    result.migrations.filter(|_| self.past.is_set() && !skip_migrations);
                result_formats::to_insert(&result, &table, required_migrations)?
            }
            None if self.csv => {
                return global.output().print_reply(result_formats::to_csv(&result).as_bytes());
            }
            None if global.output().is_json() => escape_json(&serde_json::to_string(&result)?) + "\n",
            None => {
                describe(&request, &result)
                    + &escape_multiline(&undo_hint(&workload, &request.key, result.restore_point))
            }
        };
        global.output().print_bytes(text.as_bytes())
    }
}

fn execute(global: &Global, workload: &str, request: &SqlRequest) -> anyhow::Result<SqlResult> {
    let body = serde_json::to_vec(request)?;
    ensure!(
        body.len() <= JSON_BODY_BYTES_MAX,
        "the statement and its parameters take {} bytes; the limit is {JSON_BODY_BYTES_MAX}. Split them into \
             several commands, or load a whole database with --import",
        body.len()
    );
    let outgoing = OutgoingRequest::for_endpoint(&EXECUTE, workload, &())
        .body(&body)
        .header("content-type", "application/json")
        .deadline(LONG_TIMEOUT);
    let statement = request.statement.as_deref().unwrap_or_default();
    let lacks_key = request.statement.is_none() && request.key.to_ascii_lowercase().starts_with("select ");
    let client = global.client()?;
    if request.write {
        durable_objects::check_key(&client, workload, &request.key)?;
    }
    let response = client.send(outgoing);
    if !lacks_key
        && matches!(&response, Err(ClientError::Rejected { problem, .. }) if problem.is(Code::NotFound))
    {
        durable_objects::check_key(&client, workload, &request.key)?;
    }
    let response = response.map_err(|error| explain(error, statement));
    let response =
        if lacks_key { response.context("pass a key or --all before the statement")? } else { response? };
    Ok(parse(&response.server, &response.body)?)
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
    pasted_text::check_spaces(&text)?;
    Ok(Some(text).filter(|text| !text.trim().is_empty()))
}

/// Adds the likely cause to an error, such as a pasted character in `statement`.
fn explain(mut error: ClientError, statement: &str) -> ClientError {
    if let ClientError::Rejected { problem, .. } = &mut error {
        if problem.detail.contains("sqlite_master may not be modified") {
            problem.detail.push_str(". To load a dump with virtual tables, pass its file to --import");
        } else if problem.detail.starts_with("SQLITE_ERROR") {
            problem.detail.push_str(&pasted_text::hint(&problem.detail, statement));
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
