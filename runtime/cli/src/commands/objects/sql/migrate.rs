//! `shardloom sql --migrate`, for migrations that exceed the limits of a call. They run on a local copy of
//! the database, which then replaces the original atomically, unless that has changed.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;
use shardloom_api::Code;
use shardloom_api::migrations::LIST;
use shardloom_api::text::decode;
use shardloom_host::sql::migration_hashes;
use shardloom_protocol::migrations::MigrationScript;
use shardloom_protocol::objects::CommitMode;

use super::local_copy::{LocalCopy, read_stamp};
use super::pasted_text;
use crate::client::Client;
use crate::commands::data::restore::past::undo_hint;
use crate::commands::durable_objects;
use crate::global::Global;
use crate::shard_work::with_retry_if;
use crate::staged_object::is_rejection;
use crate::{output, progress};

pub(crate) struct Migrate {
    pub(crate) workload: String,
    pub(crate) key: String,
    /// All migrations of the workload, oldest first.
    pub(crate) paths: Vec<PathBuf>,
}

impl Migrate {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let Migrate { workload, key, paths } = &self;
        let migrations = read_migrations(paths)?;
        let client = global.client()?;
        durable_objects::check_key(&client, workload, key)?;
        if let (version, Some(deployed)) = deployed_migrations(&client, workload)? {
            ensure!(
                migration_hashes(&deployed).starts_with(&migration_hashes(&migrations)),
                "these are not the migrations of version {version} of {workload}, so nothing was changed. First \
                 deploy the version that has them"
            );
        }
        let (count_before, point) = migrate_copy(global, workload, key, &migrations)?;
        let count = paths.len();
        if let Some(last) = paths[..count_before].last() {
            output::print_stderr(format!(
                "shardloom: skipped the files up to {}, because {key:?} records {count_before} migration(s)",
                last.display()
            ));
        }
        let applied = &paths[count_before..];
        global.output().print(&json!({ "applied": applied, "total": count, "restore_point": point }), || {
            let lines = applied.iter().map(|path| format!("applied {}\n", path.display()));
            format!(
                "{}{key:?} in {workload} has applied all {count} migration(s)\n{}",
                String::from_iter(lines),
                undo_hint(workload, key, point)
            )
        })
    }
}

/// Migrates an object on a local copy. Returns the number of migrations that it had before, and the restore
/// point of the change.
pub(crate) fn migrate_copy(
    global: &Global,
    workload: &str,
    key: &str,
    migrations: &[MigrationScript],
) -> anyhow::Result<(usize, Option<u64>)> {
    let total = migrations.len();
    let client = global.client()?;
    let is_unavailable = |error: &anyhow::Error| is_rejection(error, &[Code::ShardUnavailable]);
    // Read before the download, so that any write that the copy lacks changes the stamp.
    let stamp = with_retry_if("finding the database", is_unavailable, || read_stamp(&client, workload, key))?
        .with_context(|| format!("{key:?} in {workload} has no SQL database"))?;
    let mut copy = LocalCopy::download(global, workload, key)?;
    let spinner = progress::spinner("migrating a local copy");
    let result = apply(&mut copy, migrations);
    spinner.finish_and_clear();
    let (count_before, count) = result.with_context(|| format!("{key:?} is unchanged"))?;
    ensure!(
        count_before <= total,
        "{key:?} is unchanged: it has applied {count_before} migrations, but you passed {} file(s). Pass \
             all of the workload's migrations, oldest first",
        total
    );
    ensure!(count == total, "{key:?} is unchanged: a script changes the table _shardloom_migrations");
    let point = if count > count_before { upload(&client, workload, key, &copy, stamp)? } else { None };
    Ok((count_before, point))
}

/// Applies the missing migrations. Returns the numbers of recorded migrations before and after.
fn apply(copy: &mut LocalCopy<'_>, migrations: &[MigrationScript]) -> anyhow::Result<(usize, usize)> {
    let count_before = copy.migration_count()?;
    copy.set_migrations(migrations);
    Ok((count_before, copy.migration_count()?))
}

fn upload(
    client: &Client,
    workload: &str,
    key: &str,
    copy: &LocalCopy<'_>,
    stamp: u128,
) -> anyhow::Result<Option<u64>> {
    let bytes = copy.bytes()?;
    match copy.upload(client, workload, CommitMode::Migration { stamp }) {
        Err(error) if is_rejection(&error, &[Code::Conflict]) => Err(anyhow!(
            "the database of {key:?} was written while its copy was migrated, so the copy was discarded. \
                 Run the command again. If calls keep writing, first deploy the version with the new migration"
        )),
        result => result.with_context(|| {
            format!("cannot store the migrated database ({bytes} bytes, including free pages)")
        }),
    }
}

/// Returns a workload's current version, and its migrations if it lists them.
pub(crate) fn deployed_migrations(
    client: &Client,
    workload: &str,
) -> anyhow::Result<(u64, Option<Vec<MigrationScript>>)> {
    let current = client.read_resource(&LIST, workload)?.value;
    let migrations = current.migrations.map(|list| {
        list.into_iter().map(|listed| MigrationScript { name: listed.name, script: listed.script }).collect()
    });
    Ok((current.version, migrations))
}

pub(crate) fn read_migrations(paths: &[PathBuf]) -> anyhow::Result<Vec<MigrationScript>> {
    check_distinct(paths)?;
    check_order(paths)?;
    paths.iter().map(|path| read_migration(path)).collect()
}

/// Rejects a file that is listed twice, as by overlapping globs. It would run twice.
fn check_distinct(paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut seen = HashSet::new();
    for path in paths {
        let file = fs::canonicalize(path).unwrap_or_else(|_| path.clone());
        ensure!(seen.insert(file), "{} is listed twice: pass each file once", path.display());
    }
    Ok(())
}

/// Rejects numbered files that are out of order, as when a shell puts `10_b.sql` before `9_a.sql`. Records
/// without a hash would not reveal that.
fn check_order(paths: &[PathBuf]) -> anyhow::Result<()> {
    let leading_number = |name: &OsStr| {
        let name = name.to_str()?.trim_start_matches(|letter: char| !letter.is_ascii_digit());
        name.split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u128>().ok()
    };
    for (earlier, later) in paths.iter().zip(&paths[1..]) {
        if let Some((first, second)) = earlier.iter().zip(later).find(|(first, second)| first != second)
            && let (Some(first), Some(second)) = (leading_number(first), leading_number(second))
            && first > second
        {
            bail!(
                "{} comes before {}: pass the files oldest first, for example as `$(ls -v *.sql)`",
                earlier.display(),
                later.display()
            );
        }
    }
    Ok(())
}

fn read_migration(path: &Path) -> anyhow::Result<MigrationScript> {
    let name = path.display().to_string();
    ensure!(!path.is_dir(), "{name} is a directory: pass its files, as in {}", path.join("*.sql").display());
    let is_down = path.file_name().is_some_and(|file| format!(".{}", file.display()).ends_with(".down.sql"));
    ensure!(!is_down, "{name} reverts a migration: pass only the files that the workload applies");
    let cannot_read = || format!("cannot read {name}");
    let script = decode(&fs::read(path).with_context(cannot_read)?).with_context(cannot_read)?;
    // Not an error, because a migration that objects have applied can no longer be edited.
    if let Err(error) = pasted_text::check_spaces(&script) {
        output::print_stderr(format!("shardloom: warning: {name}: {error}"));
    }
    Ok(MigrationScript { name, script })
}
