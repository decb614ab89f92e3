//! Prepares a backup for a cluster with other pools or shard counts, or for other shard functions.
//!
//! [`shardloom_objects::reshard`] decides where each row goes. All of this runs before the restore begins,
//! and changes neither the cluster nor the backup directory.

mod functions;
mod layouts;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use functions::ShardFunctions;
pub(crate) use functions::{FUNCTION_OPTION, FunctionOverride};
use sha2::{Digest as _, Sha256};
use shardloom_api::backup::{POOLS, WorkloadPools};
use shardloom_api::status::STATUS;
use shardloom_api::workloads::LIST;
use shardloom_backup::files::RowSink;
use shardloom_backup::parallel::map_shards;
use shardloom_backup::sent_messages;
use shardloom_objects::limits::WriteLimits;
use shardloom_objects::reshard::{
    FullestShard, KeyMovement, ReshardPlan, SplitSummary, Splitter, merge_shard,
};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::layout::{Layout, unknown_pool};
use shardloom_protocol::saved::SavedWorkloadState;
use shardloom_protocol::workload::{StateScope, WorkloadSpec};
use shardloom_sharding::canary;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::map::ShardMap;

use self::layouts::PoolChange;
use super::spool::Spool;
use super::steps::VerifiedBackup;
use crate::client::Client;
use crate::commands::data::backup::contents::ShardSummary;
use crate::upload::download;
use crate::{output, progress};

/// Bits of the origin of renamed messages. It is smaller than nearly all origins of restores, so that a later
/// backup and restore still delivers these messages before newer ones.
const ORIGIN_BITS: u32 = 40;

type Workloads = BTreeMap<String, SavedWorkloadState>;

/// Adapts `backup` and `names`, the workloads to restore, to the cluster's pools and to `overrides`.
/// Leaves the rows alone if the shard count is the same and no key moves.
pub(crate) fn prepare(
    client: &Client,
    backup: &mut VerifiedBackup,
    names: &mut Workloads,
    overrides: &[FunctionOverride],
) -> anyhow::Result<()> {
    let status = client.read(&STATUS)?.value;
    ensure!(status.shard_count > 0, "the node did not report the cluster's shard count");
    let (original, origin) = (backup.names(), origin(backup.digest, status.shard_count));
    apply_overrides(backup, names, overrides).context("nothing was changed")?;
    let pools = PoolChange { old: backup.manifest.pools(), new: status.pool_table() };
    // A cluster without pools has one possible layout.
    let current = if pools.new.is_initial() { BTreeMap::new() } else { client.read(&POOLS)?.value };
    let adapt = |name: &str, saved: &SavedWorkloadState| {
        let scope = WorkloadPools::from_saved(saved).map(|saved| saved.state_scope);
        let current = current.get(name).filter(|current| Some(current.state_scope) == scope);
        pools.adapt(saved.layout(), current.map(|current| &current.pools))
    };

    let mut movements = BTreeMap::new();
    for (name, saved) in names.iter_mut() {
        let layout = adapt(name, saved);
        if let Some(missing) =
            layout.pools.named_pools().into_iter().find(|pool| pools.new.get(pool).is_none())
        {
            bail!("cannot restore {name}: {}. Nothing was changed", unknown_pool(missing));
        }
        if let Some(digest) =
            layout.pools.function.filter(|digest| saved.layout().pools.function != Some(*digest))
        {
            backup.added_components.insert(digest, download(client, &digest)?);
        }
        saved.set_layout(&layout);
        let old = original.get(name).unwrap_or(saved).layout();
        let shards = saved.layout().pools.shards(&pools.new);
        let movement = pools.movement(old, saved.layout());
        if movement != KeyMovement::None && shards != old.pools.shards(&pools.old) {
            choose_canary_shards(name, saved, &shards, status.shard_count);
        }
        movements.insert(name.clone(), movement);
    }
    let is_unmoved = movements.values().all(|movement| *movement == KeyMovement::None);
    if is_unmoved && status.shard_count == backup.shard_count() && overrides.is_empty() {
        return Ok(());
    }
    // Messages can go to workloads that are not restored.
    let mut layouts =
        BTreeMap::from_iter(original.iter().map(|(name, saved)| (name.clone(), adapt(name, saved))));
    layouts.extend(names.iter().map(|(name, saved)| (name.clone(), saved.layout().to_layout())));
    let plan = ReshardPlan {
        old_pools: pools.old,
        new_pools: pools.new,
        workloads: movements,
        is_same_cluster: status.cluster_id == backup.manifest.cluster,
        origin,
    };
    check_scopes(backup, names, &plan)?;
    reshard(client, backup, names, plan, layouts).context("cannot move the objects; nothing was changed")
}

/// Returns the workloads of the backup whose keys are on other shards in the cluster.
pub(crate) fn moved_since(client: &Client, backup: &VerifiedBackup) -> anyhow::Result<BTreeSet<String>> {
    let pools = PoolChange { old: backup.manifest.pools(), new: client.read(&STATUS)?.value.pool_table() };
    let deployed = client.read(&LIST)?.value;
    let has_moved = |(name, saved): &(String, SavedWorkloadState)| {
        let current = deployed.iter().find(|workload| workload.name == *name);
        let mut layout = pools.adapt(saved.layout(), current.map(|workload| &workload.spec.pools));
        layout.shard_function =
            current.map_or(layout.shard_function, |workload| workload.spec.shard_function);
        pools.movement(saved.layout(), layout.as_ref()) != KeyMovement::None
    };
    Ok(backup.names().into_iter().filter(has_moved).map(|(name, _)| name).collect())
}

/// Returns the deployed workloads whose shard function a restore of `names` replaces.
pub(super) fn changed_functions(client: &Client, names: &Workloads) -> anyhow::Result<Vec<String>> {
    let deployed = client.read(&LIST)?.value.into_iter().filter(|workload| {
        names.get(&workload.name).is_some_and(|saved| {
            matches!(saved, SavedWorkloadState::Deployed(_))
                && saved.layout().shard_function != workload.spec.shard_function
        })
    });
    Ok(deployed.map(|workload| workload.name).collect())
}

/// Replaces the shard functions in `names`, and adds them to the backup's components and digest. A restore
/// with other functions thus cannot resume this one.
fn apply_overrides(
    backup: &mut VerifiedBackup,
    names: &mut Workloads,
    overrides: &[FunctionOverride],
) -> anyhow::Result<()> {
    let mut functions = BTreeMap::new();
    for function in overrides {
        let name = &function.workload;
        let digest = function.read()?.map(|bytes| {
            let digest = Digest(Sha256::digest(&bytes).into());
            backup.added_components.insert(digest, bytes);
            digest
        });
        ensure!(functions.insert(name, digest).is_none(), "--shard-function names {name} more than once");
        match names.get_mut(name) {
            Some(SavedWorkloadState::Deployed(workload)) => {
                workload.versions.iter_mut().for_each(|version| version.spec.shard_function = digest);
            }
            Some(
                SavedWorkloadState::Undeployed(remains)
                | SavedWorkloadState::ObjectsLeft(remains)
                | SavedWorkloadState::Protected { remains, .. },
            ) => {
                remains.shard_function = digest;
            }
            Some(SavedWorkloadState::Rows) => bail!("{name} uses shard scope, so its keys cannot move"),
            None => bail!(
                "--shard-function names {name:?}, which is not among the workloads to restore: {}",
                Vec::from_iter(names.keys().map(String::as_str)).join(", ")
            ),
        }
    }
    if !functions.is_empty() {
        backup.digest = Digest(Sha256::digest(serde_json::to_vec(&(backup.digest, functions))?).into());
    }
    Ok(())
}

/// Checks that no shard-scoped state would have to move.
fn check_scopes(backup: &VerifiedBackup, names: &Workloads, plan: &ReshardPlan) -> anyhow::Result<()> {
    let is_stuck = |name: &&str| {
        let has_rows = backup.contents.iter().any(|shard| shard.names.contains(*name));
        plan.divides(name) && has_rows && scope_of(&names[*name]) == StateScope::Shard
    };
    let (stuck, others): (Vec<&str>, Vec<&str>) = names.keys().map(String::as_str).partition(is_stuck);
    let Some(KeyMovement::ByKey { old, new }) = stuck.first().and_then(|name| plan.workloads.get(*name))
    else {
        return Ok(());
    };
    let (old, new) = (old.pools.shards(&plan.old_pools).len(), new.pools.shards(&plan.new_pools).len());
    let stuck = stuck.join(", ");
    let mut message = match old == new {
        true => format!("cannot change the shard function of {stuck}"),
        false => format!("cannot restore {stuck}: the backup has {old} shards, but the cluster has {new}"),
    };
    message += ". With shard scope, all keys of a shard share its state, so it cannot be divided by key. Nothing \
                was changed. Either:\n  - convert the state with `shardloom to-objects`, and take a new backup";
    if old == new {
        bail!(message + "\n  - restore it without --shard-function");
    }
    if !others.is_empty() {
        message += &format!("\n  - restore only the others, with --workload {}", others.join(" --workload "));
    }
    bail!(
        "{message}\n  - create a cluster in a new data directory with `shardloom node --bootstrap --shards {old}`"
    )
}

/// Gives a canary the same share of the new shards.
fn choose_canary_shards(name: &str, saved: &mut SavedWorkloadState, shards: &[ShardId], shard_count: u32) {
    if let SavedWorkloadState::Deployed(workload) = saved
        && let Some(canary) = &mut workload.canary
    {
        // Ignore the current owners, so that a resumed restore chooses the same shards.
        canary.shards =
            canary::choose(&ShardMap::new(shard_count), shards, canary.share, name, canary.version);
    }
}

/// Replaces the rows of `backup` with those of the new shards.
fn reshard(
    client: &Client,
    backup: &mut VerifiedBackup,
    names: &Workloads,
    plan: ReshardPlan,
    layouts: BTreeMap<String, Layout>,
) -> anyhow::Result<()> {
    let (spool, summary) = split(backup, &plan, layouts)?;
    check_sizes(client, names, &summary.fullest)?;
    let shard_count = plan.new_pools.shard_count();
    let merge = move |shard: u32, sink: &mut RowSink<'_>| {
        merge_shard(&plan, &|staged| spool.read(shard, staged), sink)
    };
    let bar = progress::count("new shards checked", u64::from(shard_count));
    let shards = map_shards(0..shard_count, |shard| {
        let mut contents = ShardSummary::default();
        let dropped_records = merge(shard, &mut |row| contents.add(&row))?;
        bar.inc(1);
        Ok((contents, dropped_records))
    });
    bar.finish_and_clear();
    let (contents, dropped_records): (Vec<_>, Vec<u64>) = shards?.into_iter().unzip();
    let dropped_records = summary.dropped_records + dropped_records.iter().sum::<u64>();
    if dropped_records > 0 {
        output::print_stderr(format!(
            "shardloom: warning: the oldest {dropped_records} idempotency record(s) do not fit on the new shards. \
             If a client retries one of these calls, it runs again"
        ));
    }
    backup.contents = contents;
    backup.resharded_rows = Some(Box::new(move |shard, sink| merge(shard, sink).map(drop)));
    Ok(())
}

fn split(
    backup: &VerifiedBackup,
    plan: &ReshardPlan,
    layouts: BTreeMap<String, Layout>,
) -> anyhow::Result<(Spool, SplitSummary)> {
    let functions = ShardFunctions::load(backup, layouts, &plan.new_pools)?;
    let marks = sent_messages::delivery_marks(&*backup.files, &backup.manifest.shards)?;
    let lookup = |workload: &str, key: &str| functions.shard_of(workload, key);
    let mut splitter = Splitter::new(plan, &lookup, &marks);
    let mut spool = Spool::create(plan.new_pools.shard_count())?;
    let mut stage = |shard: ShardId, row| spool.push(shard.0, &row);
    let bar = progress::count("shards split", u64::from(plan.old_pools.shard_count()));
    let split_result = (0..plan.old_pools.shard_count()).try_for_each(|shard| {
        bar.inc(1);
        splitter.split_shard(ShardId(shard), &|sink| backup.rows(shard, sink), &mut stage)
    });
    bar.finish_and_clear();
    let summary = split_result.and_then(|()| splitter.finish(&mut stage))?;
    spool.flush()?;
    Ok((spool, summary))
}

/// Checks the new shards against `state_bytes`. A workload that was already over its limit may stay so.
fn check_sizes(
    client: &Client,
    names: &Workloads,
    sizes: &BTreeMap<String, FullestShard>,
) -> anyhow::Result<()> {
    let deployed = client.read(&LIST)?.value;
    let limit_of = |spec: &WorkloadSpec| WriteLimits::from_workload(&spec.limits).state_bytes;
    for (name, FullestShard { old_bytes, new_bytes }) in sizes {
        let limit = match &names[name] {
            SavedWorkloadState::Deployed(workload) => {
                workload.running().map(|saved| limit_of(&saved.spec)).min()
            }
            _ => deployed
                .iter()
                .find(|workload| workload.name == *name)
                .map(|workload| limit_of(&workload.spec)),
        };
        if let Some(limit) = limit.filter(|limit| new_bytes > limit.max(old_bytes)) {
            bail!(
                "{name} would store {new_bytes} bytes on one shard, over its limit of {limit}. Use more shards or \
                 a shard function that spreads the keys more evenly, or restore with --no-deploy and deploy \
                 {name} with a higher --limit state_bytes"
            );
        }
    }
    Ok(())
}

/// Derives the origin of renamed messages. Repeating a restore then repeats their names.
fn origin(backup: Digest, shard_count: u32) -> u64 {
    let hash = Sha256::new().chain_update(backup.0).chain_update(shard_count.to_be_bytes()).finalize();
    (hash.first_chunk().copied().map_or(0, u64::from_be_bytes) >> (u64::BITS - ORIGIN_BITS)).max(1)
}

pub(super) fn scope_of(saved: &SavedWorkloadState) -> StateScope {
    match saved {
        SavedWorkloadState::Deployed(workload) => workload.undeployed().remaining_scope(),
        saved => saved.remaining_scope(),
    }
}
