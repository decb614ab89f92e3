//! `shardloom migrate`: tries, applies or counts the SQL migrations of all objects of a workload.

mod report;
mod source;
mod without_keys;

use std::path::PathBuf;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use rand::seq::SliceRandom;
use shardloom_api::Code;
use shardloom_api::migrations::{CheckRequest, MigrateRequest, RUN};
use shardloom_api::objects::ObjectListQuery;
use shardloom_protocol::migrations::MigrationScript;

use self::report::{Mode, Summary};
use self::source::MigrationSource;
use super::all_objects;
use super::sql::local_copy::LocalCopy;
use super::sql::migrate::migrate_copy;
use crate::client::LONG_TIMEOUT;
use crate::global::Global;
use crate::staged_object::is_rejection;

/// Apply pending SQL migrations to all objects, or try them first.
///
/// An object normally migrates at its next call. This command applies the deployed version's migrations now,
/// while calls continue. It can be interrupted and repeated. It fails if any object fails, and lists those.
///
/// A `deployer` token can use `--dry-run` and `--status`. It sees no keys, and no error that may quote a row.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom migrate shop ./shop --dry-run
  shardloom migrate shop migrations/*.sql --dry-run --sample 100
  shardloom migrate shop
  shardloom migrate shop --status")]
pub struct Migrate {
    /// Workload name.
    workload: String,
    /// A project, a component, or the files of all migrations, oldest first. Defaults to the deployed
    /// version.
    ///
    /// TypeScript and Python builds list their migrations. For other components, pass the files.
    #[arg(value_name = "SOURCE")]
    sources: Vec<PathBuf>,
    /// Commit nothing, and list the objects that would fail or come close to a limit.
    #[arg(long)]
    dry_run: bool,
    /// Commit nothing, count the objects at each migration, and list those that fail.
    #[arg(long, conflicts_with = "dry_run")]
    status: bool,
    /// Use only this many objects, chosen at random.
    #[arg(long, value_name = "COUNT")]
    sample: Option<std::num::NonZeroUsize>,
    /// Use only the objects whose keys start with this prefix.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// The number of objects to migrate at a time, up to 64.
    #[arg(long, value_name = "COUNT", default_value_t = all_objects::CONCURRENCY_DEFAULT)]
    #[arg(value_parser = all_objects::concurrency_parser())]
    concurrency: usize,
    /// Apply files without confirmation. Required outside a terminal, unless the deployed version lists them.
    #[arg(long, short)]
    yes: bool,
}

impl Migrate {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let workload = &self.workload;
        let mode = match (self.dry_run, self.status) {
            (true, _) => Mode::DryRun,
            (_, true) => Mode::Status,
            _ => Mode::Apply,
        };
        let client = global.client()?;
        let source = MigrationSource::resolve(&client, workload, &self.sources)?;
        if mode == Mode::Apply {
            source.check_deployed(workload, self.yes)?;
        }
        let query = ObjectListQuery { prefix: self.prefix.clone(), ..ObjectListQuery::default() };
        let mut keys = match all_objects::list(&client, workload, query) {
            Err(error) if mode != Mode::Apply && is_rejection(&error, &[Code::Forbidden]) => {
                ensure!(self.prefix.is_empty(), "--prefix needs an admin token, because it reveals keys");
                // The node hides the text of most errors, but a mistake in a script also fails locally.
                if mode == Mode::DryRun {
                    check_new_object(&source.migrations)?;
                }
                let sample = self.sample.map(usize::from);
                let request = CheckRequest { migrations: source.migrations, limits: source.limits, sample };
                let (total, reports) = without_keys::check(&client, workload, &request)?;
                let summary = Summary::new(mode, &request.migrations, total, reports.into_iter());
                return self.print(global, &summary);
            }
            list => list?.objects,
        };
        let total = keys.len();
        ensure!(total > 0 || self.prefix.is_empty(), "no key of {workload} starts with {:?}", self.prefix);
        if let Some(count) = self.sample {
            keys.shuffle(&mut rand::rng());
            keys.truncate(count.get());
            keys.sort();
        }
        let request = MigrateRequest {
            key: String::new(),
            migrations: source.migrations,
            commit_for_version: (mode == Mode::Apply).then_some(source.version),
            limits: source.limits,
        };
        let run = |key: &str| {
            let request = MigrateRequest { key: key.to_owned(), ..request.clone() };
            Ok(client.request(&RUN, workload, &(), &request, LONG_TIMEOUT)?.value)
        };
        let label = if mode == Mode::Apply { "objects migrated" } else { "objects checked" };
        let mut reports = all_objects::map(label, &keys, self.concurrency, run)
            .context("the command stopped early, and can be repeated")?;
        for (key, report) in
            keys.iter().zip(&mut reports).filter(|(_, report)| mode == Mode::Apply && report.exceeds_call)
        {
            // Another attempt stops the command if the version has been rolled back meanwhile.
            *report = run(key)?;
            if report.exceeds_call {
                let result = migrate_copy(global, workload, key, &request.migrations);
                report.error = result.err().map(|error| format!("{error:#}"));
            }
        }
        let summary = Summary::new(mode, &request.migrations, total, keys.into_iter().zip(reports));
        self.print(global, &summary)?;
        if mode == Mode::DryRun { check_new_object(&request.migrations) } else { Ok(()) }
    }

    /// Prints the summary, and fails if the migrations fail on any object.
    fn print(&self, global: &Global, summary: &Summary) -> anyhow::Result<()> {
        global.output().print(&serde_json::to_value(summary)?, || summary.describe())?;
        let has_files =
            self.sources.iter().any(|path| path.extension().is_some_and(|extension| extension == "sql"));
        let hint = if has_files && summary.succeeded == 0 {
            ". The files must be all migrations, oldest first"
        } else {
            ""
        };
        ensure!(summary.failed.is_empty(), "the migrations fail on {} object(s){hint}", summary.failed.len());
        Ok(())
    }
}

fn check_new_object(migrations: &[MigrationScript]) -> anyhow::Result<()> {
    let mut copy = LocalCopy::empty("")?;
    copy.set_migrations(migrations);
    copy.execute("")?.map(drop).map_err(|error| anyhow!("every new object would fail: {}", error.message))
}
