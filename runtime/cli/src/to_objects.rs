//! `shardloom to-objects`: a workload that keeps its state by shard keeps it by key from then on.
//!
//! It is undeployed, backed up, and restored alone with its rows in their new places. So the state as it was is in a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::Args;
use serde_json::json;
use shardloom_api::backup::NAMES;
use shardloom_api::operations::{
    OperationList, OperationState, OperationSummary, OperationType, StartOperation,
};
use shardloom_api::restore::Begin;
use shardloom_api::status::STATUS;
use shardloom_api::workloads::{LIST, SHOW, UNDEPLOY, UndeployQuery};
use shardloom_api::{Code, timers};
use shardloom_objects::bounds::WriteBounds;
use shardloom_objects::feed::is_of_feed;
use shardloom_objects::key_layout::split;
use shardloom_objects::object::KEY_BYTES_MAX;
use shardloom_objects::replies;
use shardloom_objects::rescoping::Rescoping;
use shardloom_protocol::grant::Grant;
use shardloom_protocol::kept::{KeptName, KeptVersion, KeptWorkload};
use shardloom_protocol::shard_file::StateRow;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::key::shard_of_str;

use super::backup_dir::BackupDir;
use super::client::{Client, ClientError, SLOW};
use super::global::Global;
use super::question::{self, Reader};
use super::restore_partial::RowsOf;
use super::restore_steps::{Checked, Take};
use super::row_pattern::RowPattern;
use super::shard_work::each_shard;
use super::to_objects_plan::Plan;
use super::{backup, contents, operation_client, output, restore_partial};

/// The level of formats that it takes.
const LEVEL: u32 = 9;

/// Convert a workload from shard scope to object scope.
///
/// Each row moves to the object whose key appears in the row's name. The row keeps its name, but is then
/// accessible only to that object.
///
/// The command first checks every row while the workload is still serving. It then undeploys the workload,
/// backs up the cluster, and deploys a new version with `--state-scope object`. To resume an interrupted
/// conversion, run the same command again.
///
/// In a pattern, `{key}` matches the object's key, `\0` matches a zero byte, and a leading or trailing `*`
/// matches any text. If you give no patterns, rows must be named `{key}` or `{key}\0*`, or be in buckets
/// named `*/{key}`.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom to-objects carts ./carts-by-shard
  shardloom to-objects accounts ./before --row 'balance {key}' --row 'notes {key}' --check")]
pub struct ToObjects {
    /// Workload name.
    name: String,
    /// Directory for the backup. It must be empty or not exist.
    directory: PathBuf,
    /// Pattern for row names. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    row: Vec<RowPattern>,
    /// Pattern for bucket names. All rows in a matching bucket move to the same object. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    bucket: Vec<RowPattern>,
    /// Check that every row maps to an object, without changing anything.
    #[arg(long)]
    check: bool,
    /// Do not prompt for confirmation. When not run in a terminal, the command proceeds without prompting.
    #[arg(long, short)]
    yes: bool,
}

/// A conversion whose workload is undeployed.
struct Conversion {
    plan: Plan,
    directory: BackupDir,
    /// The id of its operation, or `None` below format level 10.
    operation: Option<u64>,
    /// Whether an earlier run has deleted the original rows.
    replaces_state: bool,
}

/// The result of converting the rows of one shard, computed before anything changes.
#[derive(Default)]
struct ShardPreview {
    rescoping: Rescoping,
    objects: BTreeSet<String>,
    bytes: u64,
}

/// Whose the rows of a workload are.
struct Owners<'a> {
    asked: &'a ToObjects,
    /// The cluster's, where the built-in shard function places keys: then only a key of the row's shard can be its object.
    shard_count: Option<u32>,
}

impl ToObjects {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        self.run_since(global, &client, &operation_client::list(&client)?)
    }

    /// Runs the command. It does not start a conversion if the workload has changed since `seen` was read.
    pub(super) fn run_since(
        mut self,
        global: &Global,
        client: &Client,
        seen: &OperationList,
    ) -> anyhow::Result<()> {
        let name = &self.name.clone();
        let Conversion { plan, directory, operation, replaces_state } = match self
            .interrupted(client, seen)?
        {
            Some(conversion) => {
                self.complete_patterns(&conversion.plan.kept)?;
                if let Some(running) = conversion.operation.and_then(|id| seen.get(id)) {
                    ensure!(
                        running.options == self.options(),
                        "operation {0} was started with other patterns ({1}). Run `shardloom operations resume \
                         {0}` to keep them, or `shardloom operations abort {0}` and start again",
                        running.summary.id,
                        running.options.join(" ")
                    );
                }
                conversion
            }
            None => {
                let (plan, senders) = self.plan(client)?;
                self.complete_patterns(&plan.kept)?;
                let objects = self.count_objects(client, &plan.kept)?;
                if self.check {
                    let told = || {
                        format!(
                            "every row of {name} belongs to one of {objects} object(s); nothing was changed"
                        )
                    };
                    return global.output().print(&json!({ "name": name, "objects": objects }), told);
                }
                self.ask(objects, &senders)?;
                self.start(client, seen, plan)?
            }
        };
        if let Some(id) = operation {
            operation_client::announce(id);
        }
        if directory.is_unfinished() {
            let deployed = BTreeMap::from([(name.clone(), KeptName::Deployed(plan.kept))]);
            backup::make(client, &directory, deployed).map_err(|error| match operation {
                Some(id) => self.explain_failure(client, id, error),
                None => error.context(format!(
                    "{name} is undeployed and its state is unchanged. Run the same command again to resume"
                )),
            })?;
        }
        let backup = Checked::open(&self.directory)?;
        let (version, rows) = self.bring_back(client, &backup, operation, replaces_state)?;
        Plan::remove(&directory)?;
        // The last step of an operation resumes the timers itself.
        if !plan.was_paused && operation.is_none() {
            client.ask(&timers::RESUME, name, &(), &(), SLOW)?;
        }
        let left = backup.left(client, &BTreeMap::from([(name.clone(), KeptName::Rows)]));
        global.output().print(&json!({ "name": name, "version": version, "rows": rows, "paused": left.paused }), || {
            format!(
                "converted {name} to object scope as version {version}. Use --state-scope object in future \
                 deploys. The original state is backed up in {}{}",
                self.directory.display(),
                left.told()
            )
        })
    }

    /// The conversion that an earlier run with this directory has left unfinished.
    ///
    /// # Errors
    /// Another operation locks the workload, or that run is still using the directory.
    fn interrupted(&self, client: &Client, seen: &OperationList) -> anyhow::Result<Option<Conversion>> {
        let plan = Plan::read(&self.directory).filter(|plan| !self.check && plan.name == self.name);
        let holder = seen.running().find(|operation| operation.summary.workloads.contains(&self.name));
        let is_resumed = match (&plan, holder) {
            (Some(Plan { token: None, cluster, .. }), _) => {
                *cluster == client.read(&STATUS)?.value.cluster_id
                    && client.read(&LIST)?.value.iter().all(|workload| workload.name != self.name)
            }
            (Some(plan), Some(holder)) => plan.token == holder.token,
            _ => false,
        };
        let Some(plan) = plan.filter(|_| is_resumed) else {
            let Some(OperationSummary { id, kind, .. }) = holder.map(|holder| &holder.summary) else {
                return Ok(None);
            };
            ensure!(
                !self.check,
                "{} cannot be checked while operation {id} ({kind}) locks it. Wait for it to finish. If it \
                 was interrupted, run `shardloom operations resume {id}`",
                self.name
            );
            bail!(
                "{} is locked by operation {id} ({kind}), which was not started with this directory. Wait \
                 for it to finish, or resume it with its own directory. Keep that directory: it may hold \
                 the only complete copy of the state. If it is lost, run `shardloom operations abort {id}`, \
                 which may leave the workload without state",
                self.name
            );
        };
        let holder = holder.filter(|_| plan.token.is_some());
        Ok(Some(Conversion {
            plan,
            directory: BackupDir::lock(&self.directory)?,
            operation: holder.map(|holder| holder.summary.id),
            replaces_state: holder.is_some_and(|holder| holder.replaces_state),
        }))
    }

    /// The patterns as command-line options.
    fn options(&self) -> Vec<String> {
        let rows = self.row.iter().map(|pattern| format!("--row={}", pattern.source));
        rows.chain(self.bucket.iter().map(|pattern| format!("--bucket={}", pattern.source))).collect()
    }

    /// Stores the plan and undeploys the workload, unless that has changed since it was checked.
    fn start(&self, client: &Client, seen: &OperationList, mut plan: Plan) -> anyhow::Result<Conversion> {
        let name = &self.name;
        let Some(invocation) = operation_client::invocation(seen, &self.directory, self.options()) else {
            // Below format level 10, a deploy can still slip in between this check and the undeploy.
            let (latest, _) = self.plan(client)?;
            ensure!(
                latest.kept == plan.kept,
                "{name} was deployed or rolled back during the check; nothing was changed. Run the command \
                 again"
            );
            let directory = BackupDir::create(&self.directory)?;
            latest.write(&directory)?;
            client.ask(&UNDEPLOY, name, &UndeployQuery::default(), &(), SLOW)?;
            return Ok(Conversion { plan: latest, directory, operation: None, replaces_state: false });
        };
        let (directory, token) = (BackupDir::create(&self.directory)?, operation_client::random_token()?);
        plan.token = Some(token);
        plan.write(&directory)?;
        let request = StartOperation {
            kind: OperationType::ToObjects,
            token,
            workload: Some(name.clone()),
            invocation,
        };
        match operation_client::start(client, &request) {
            Ok(id) => Ok(Conversion { plan, directory, operation: Some(id), replaces_state: false }),
            Err(error) => {
                // After any other error the operation may be running, and needs its plan.
                let is_rejected = matches!(error.downcast_ref(), Some(ClientError::Refused { problem, .. })
                    if problem.is(Code::Refused) || problem.is(Code::UnknownWorkload));
                if is_rejected && Plan::remove(&directory).is_ok() {
                    directory.discard();
                }
                Err(error)
            }
        }
    }

    /// Takes the usual patterns where none is given.
    fn complete_patterns(&mut self, kept: &KeptWorkload) -> anyhow::Result<()> {
        if self.row.is_empty() && self.bucket.is_empty() {
            // Any name fits `{key}`, and only the built-in function can tell that it is no key.
            ensure!(
                current(kept)?.shard_function.is_none(),
                "{} has a custom shard function; use --row or --bucket to specify where the key appears in \
                 its row names",
                self.name
            );
            let known = |pattern: &str| pattern.parse().expect("it is a pattern");
            (self.row, self.bucket) = (vec![known("{key}"), known("{key}\\0*")], vec![known("*/{key}")]);
        }
        Ok(())
    }

    /// Asks a person; a script is told of the senders.
    fn ask(&self, objects: usize, senders: &[String]) -> anyhow::Result<()> {
        let name = &self.name;
        if !senders.is_empty() {
            output::say(format!(
                "shardloom: {} cannot send to {name} during the conversion; check `shardloom messages NAME \
                 --dead-letters` afterwards",
                senders.join(", ")
            ));
        }
        if Reader::of(self.yes) == Reader::Nobody {
            return Ok(());
        }
        question::go_on(&format!(
            "{name} will be split into {objects} object(s), each with access to only its own rows. The \
             workload will be offline until the conversion completes."
        ))
    }

    /// Says what is deployed, and which other workloads may send it messages.
    fn plan(&self, client: &Client) -> anyhow::Result<(Plan, Vec<String>)> {
        let (name, status) = (&self.name, client.read(&STATUS)?.value);
        let level = status.formats.map_or(0, |formats| formats.level);
        ensure!(level >= LEVEL, "to-objects requires format level {LEVEL}; upgrade all nodes first");
        let mut names = client.read(&NAMES)?.value;
        let Some(KeptName::Deployed(kept)) = names.remove(name).map(|kept| kept.0) else {
            bail!("workload {name:?} not found; run `shardloom workloads` to list workloads");
        };
        ensure!(kept.canary.is_none(), "{name} has a canary: promote it or roll it back first");
        let grant = Grant::Call { workload: name.clone() };
        names.retain(|_, other| match &other.0 {
            KeptName::Deployed(other) => current(other).is_ok_and(|spec| spec.grants.contains(&grant)),
            _ => false,
        });
        let was_paused = client.read_of(&SHOW, name)?.value.workload.paused;
        let plan = Plan { cluster: status.cluster_id, name: name.clone(), was_paused, kept, token: None };
        Ok((plan, names.into_keys().collect()))
    }

    /// Counts the objects. Fails if a row has no object, or if the converted rows would exceed `state_bytes`.
    fn count_objects(&self, client: &Client, kept: &KeptWorkload) -> anyhow::Result<usize> {
        let (name, shard_count) = (&self.name, client.read(&STATUS)?.value.shard_count);
        let owners = self.owners(kept, shard_count)?;
        let shards = each_shard(0..shard_count, |shard| {
            let preview = contents::fold_rows(client, shard, |preview: &mut ShardPreview, row| {
                let (of, key) = row.split_key()?;
                if of != name {
                    return Ok(());
                }
                if split(&key).is_some() {
                    preview.objects.insert(owners.of(shard, &key)?);
                }
                let converted = preview.rescoping.row((key, row.value), |key| owners.of(shard, key))?;
                preview.bytes += metered_bytes(&converted);
                Ok(())
            })?;
            Ok((preview.objects.len(), preview.bytes + metered_bytes(&preview.rescoping.end()?)))
        });
        let shards = shards.context("nothing was changed")?;
        let fullest = shards.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        let limit = WriteBounds::of(&current(kept)?.limits).state_bytes;
        ensure!(
            fullest <= limit,
            "{name} would store {fullest} bytes on one shard after the conversion, over its limit of {limit}, because \
             each row grows by its object's key. Nothing was changed. Deploy it with a higher --limit state_bytes first"
        );
        Ok(shards.iter().map(|(objects, _)| objects).sum())
    }

    fn owners(&self, kept: &KeptWorkload, shard_count: u32) -> anyhow::Result<Owners<'_>> {
        let spec = current(kept)?;
        ensure!(spec.state_scope == StateScope::Shard, "{} already uses object scope", self.name);
        Ok(Owners { asked: self, shard_count: spec.shard_function.is_none().then_some(shard_count) })
    }

    /// Says as which version, and with how many rows.
    fn bring_back(
        &self,
        client: &Client,
        backup: &Checked,
        operation: Option<u64>,
        replaces_state: bool,
    ) -> anyhow::Result<(u64, u64)> {
        let name = &self.name;
        let Some(KeptName::Deployed(mut kept)) = backup.names().remove(name) else {
            bail!("{} does not contain a backup of {name}", self.directory.display());
        };
        let owners = self.owners(&kept, backup.manifest.shard_count)?;
        let mut spec = current(&kept)?.clone();
        spec.state_scope = StateScope::Object;
        let version = kept.newest + 1;
        // No rollback can go to a version by shard.
        kept.versions = vec![KeptVersion { version, before: None, spec }];
        (kept.current, kept.newest) = (version, version);
        let names = BTreeMap::from([(name.clone(), KeptName::Deployed(kept))]);
        let rows_of: &RowsOf<'_> = &|entry, take| {
            let mut rescoping = Rescoping::default();
            backup.directory.rows(entry, |row| match row.split_key()? {
                (of, key) if of == name => give(
                    name,
                    rescoping.row((key, row.value.clone()), |key| owners.of(entry.shard, key))?,
                    take,
                ),
                _ => Ok(()),
            })?;
            give(name, rescoping.end()?, take)
        };
        let expected = match (restore_partial::expected_contents(backup, rows_of), operation) {
            // A row that fits no pattern can be written between the check and the undeploy.
            (Err(error), Some(id)) if !replaces_state => {
                operation_client::abort(client, id).with_context(|| format!("{error:#}; aborting failed"))?;
                return Err(
                    error.context(format!("the conversion was aborted, and {name} is serving as before"))
                );
            }
            (expected, _) => expected?,
        };
        let undeployed_after = Some(version - 1).filter(|_| operation.is_none());
        let begin = Begin { undeployed_after, operation, ..restore_partial::begin_request(backup, &names) };
        let rows = restore_partial::bring(client, backup, &begin, &expected, rows_of);
        let rows = rows.map_err(|error| match operation {
            Some(id) => self.explain_failure(client, id, error),
            None => error,
        })?;
        Ok((version, rows))
    }

    /// Adds the workload's current state to an error. Another command may have ended the operation.
    fn explain_failure(&self, client: &Client, id: u64, error: anyhow::Error) -> anyhow::Error {
        let (name, list) = (&self.name, operation_client::list(client).unwrap_or_default());
        error.context(match list.get(id).map(|own| (own.state, own.replaces_state)) {
            Some((OperationState::Running, false)) => format!(
                "{name} stays offline until you run `shardloom operations resume {id}` to convert it, or \
                 `shardloom operations abort {id}` to serve it as before"
            ),
            Some((OperationState::Running, true)) => {
                format!("{name} stays offline until you run `shardloom operations resume {id}`")
            }
            Some((OperationState::Aborted, false)) => {
                format!("operation {id} was aborted, which redeployed {name} with its state unchanged")
            }
            Some((OperationState::Aborted, true)) => format!(
                "operation {id} was aborted, which left {name} without state. The original state is in {}",
                self.directory.display()
            ),
            _ => format!("{name} may be offline; run `shardloom operations` to check operation {id}"),
        })
    }
}

fn current(kept: &KeptWorkload) -> anyhow::Result<&WorkloadSpec> {
    Ok(&kept.version(kept.current).context("the workload has no current version")?.spec)
}

/// The bytes of these rows that count towards `state_bytes`. Idempotency records and feeds do not.
fn metered_bytes(rows: &[(Bytes, Bytes)]) -> u64 {
    let is_reply = |key: &Bytes| key.first().is_some_and(|kind| replies::KINDS.contains(kind));
    let metered = rows.iter().filter(|(key, _)| !is_reply(key) && !is_of_feed(key));
    metered.map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

fn give(workload: &str, rows: Vec<(Bytes, Bytes)>, take: &mut Take<'_>) -> anyhow::Result<()> {
    rows.into_iter().try_for_each(|(key, value)| take(StateRow::of(workload, &key, value)))
}

impl Owners<'_> {
    /// The object of a value on a shard. Nothing is guessed: exactly one key has to fit.
    fn of(&self, shard: u32, row: &[u8]) -> anyhow::Result<String> {
        let (bucket, name) = split(row).context("the row is not a state value")?;
        let by_bucket =
            bucket.iter().flat_map(|bucket| self.asked.bucket.iter().flat_map(|one| one.keys(bucket)));
        let mut keys: BTreeSet<&str> = by_bucket.collect();
        if keys.is_empty() {
            keys.extend(self.asked.row.iter().flat_map(|pattern| pattern.keys(name)));
        }
        let is_here = |key: &str| self.shard_count.is_none_or(|count| shard_of_str(key, count).0 == shard);
        keys.retain(|key| key.len() <= KEY_BYTES_MAX && is_here(key));
        let shown = || {
            let bucket = bucket.map(|bucket| format!(" in bucket {:?}", String::from_utf8_lossy(bucket)));
            format!("row {:?}{}", String::from_utf8_lossy(name), bucket.unwrap_or_default())
        };
        match Vec::from_iter(keys)[..] {
            [key] => Ok(key.to_owned()),
            [] => bail!(
                "no pattern maps {} to a key on its shard; add a --row or --bucket pattern for it",
                shown()
            ),
            ref keys => {
                bail!("{} matches several keys ({keys:?}); use patterns that match only one", shown())
            }
        }
    }
}
