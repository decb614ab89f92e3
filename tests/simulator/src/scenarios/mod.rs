//! The scenarios. Each combines a load, a checker and faults. Most loads and checkers are the harness's.

mod admin;
mod bootstrap;
mod history;
mod ledger;
mod liveness;
mod regions;
mod releases;
mod replacement;
pub(crate) mod reshards;

use std::sync::atomic::AtomicU64;

use anyhow::{Context, Result, ensure};
use shardloom_harness::durable_calls::DurableCallLoad;
use shardloom_harness::mount::DiskKind;
use shardloom_harness::procedures::PROCEDURES;
use shardloom_harness::random::Random;
use shardloom_harness::shared::SharedLoad;
use shardloom_harness::sql::SqlLoad;
use shardloom_harness::{Cluster, ClusterOptions};
use shardloom_preload::log;

use crate::nemesis::Nemesis;
use crate::plan::{FaultKind, Plan, Scenario, Stream};
use crate::probes;

/// Small disks take less time to fill. A node reserves about 150 MiB.
const SMALL_DISK_BYTES: u64 = 320 << 20;
const SMALL_DISK_FLAGS: [&str; 2] =
    ["--set=limits.disk_low_bytes=67108864", "--set=limits.disk_high_bytes=83886080"];

pub(crate) fn run(plan: &Plan, nemesis: &mut Nemesis) -> Result<()> {
    let random = &mut plan.random(Stream::Scenario);
    match plan.scenario {
        Scenario::Calls => calls(&mut start_cluster(nemesis, random)?, plan, nemesis),
        Scenario::Messages => messages(&mut start_cluster(nemesis, random)?, plan, nemesis),
        Scenario::Sql => sql(&mut start_cluster(nemesis, random)?, plan, nemesis),
        Scenario::Admin => admin::run(&mut start_cluster(nemesis, random)?, plan, nemesis, random),
        Scenario::Replacement => {
            replacement::run(&mut start_cluster(nemesis, random)?, plan, nemesis, random)
        }
        Scenario::Releases => releases::run(&mut start_cluster(nemesis, random)?, plan, nemesis, random),
        Scenario::Liveness => {
            liveness::restrict_faults(plan, nemesis, random);
            liveness::run(&mut start_cluster(nemesis, random)?, plan, nemesis, random)
        }
        Scenario::Procedures => procedure(plan.seed),
        Scenario::Bootstrap => bootstrap::run(plan, random),
        Scenario::Regions => regions::run(plan),
    }
}

/// Returns whether a scenario can inject this kind of fault.
pub(crate) fn injects(scenario: Scenario, kind: FaultKind) -> bool {
    match scenario {
        Scenario::Calls
        | Scenario::Messages
        | Scenario::Sql
        | Scenario::Admin
        | Scenario::Replacement
        | Scenario::Releases => true,
        Scenario::Liveness => liveness::KINDS.contains(&kind),
        Scenario::Procedures | Scenario::Bootstrap | Scenario::Regions => false,
    }
}

fn start_cluster(nemesis: &Nemesis, random: &mut Random) -> Result<Cluster> {
    let mut options = ClusterOptions::new(*random.pick(&[3, 3, 3, 3, 4, 5]))?;
    options.shards = *random.pick(&[3, 8, 16]);
    if nemesis.kinds.contains(&FaultKind::FullDisk) {
        options.disks = DiskKind::Tmpfs { bytes: SMALL_DISK_BYTES };
        options.flags.extend(SMALL_DISK_FLAGS.map(str::to_owned));
    }
    log("setup", &format!("{} nodes, {} shards", options.nodes, options.shards));
    let cluster = Cluster::start_with(options)?;
    for node in 0..cluster.size() {
        log("setup", &format!("node-{} is {}", node + 1, cluster.id_of(node)?));
    }
    // So many failures in a minute would quarantine the nodes.
    cluster.cli(&["settings", "set", "flap_limit=0"])?;
    probes::deploy(&cluster)?;
    Ok(cluster)
}

fn calls(cluster: &mut Cluster, plan: &Plan, nemesis: &mut Nemesis) -> Result<()> {
    SharedLoad::deploy(cluster)?;
    SharedLoad::deploy_gateway(cluster)?;
    let load = SharedLoad {
        with_gateway: true,
        healthy: Vec::new(),
        faulty: cluster.urls(),
        clients: 8,
        seed: plan.seed,
        name: "object".to_owned(),
        completed: AtomicU64::new(0),
    };
    // The register has shard scope.
    let ((), report) =
        load.run_during(|| reshard_under_faults(cluster, plan, nemesis, &SharedLoad::WORKLOADS[1..]))?;
    log("checker", &format!("{:?}", report.stats()));
    ensure!(report.writes > 0, "no write was acknowledged");
    report.verify_safety()?;
    report.verify_strictly_linearizable().context("a call has started after its reply")
}

fn messages(cluster: &mut Cluster, plan: &Plan, nemesis: &mut Nemesis) -> Result<()> {
    DurableCallLoad::deploy(cluster)?;
    let load = DurableCallLoad { nodes: cluster.urls(), clients: 2, name: "account".to_owned() };
    let ((), stats) =
        load.run_during(|| reshard_under_faults(cluster, plan, nemesis, &DurableCallLoad::WORKLOADS))?;
    log("checker", &format!("{stats:?}"));
    Ok(())
}

fn sql(cluster: &mut Cluster, plan: &Plan, nemesis: &mut Nemesis) -> Result<()> {
    SqlLoad::deploy(cluster)?;
    let load = SqlLoad { nodes: cluster.urls(), seed: plan.seed, name: "tenant".to_owned() };
    let ((), stats) = history::check_during(cluster, |cluster| {
        let workloads = [&SqlLoad::WORKLOADS[..], &[history::WORKLOAD]].concat();
        load.run_during(|| reshard_under_faults(cluster, plan, nemesis, &workloads))
    })?;
    log("checker", &stats.to_string());
    Ok(())
}

fn reshard_under_faults(
    cluster: &mut Cluster,
    plan: &Plan,
    nemesis: &mut Nemesis,
    workloads: &[&str],
) -> Result<()> {
    reshards::during(cluster, plan, workloads, |cluster| nemesis.run_for(cluster, plan.duration()))
}

fn procedure(seed: u64) -> Result<()> {
    let procedure = &PROCEDURES[seed as usize % PROCEDURES.len()];
    log("setup", procedure.name);
    procedure.check(&mut Cluster::start_with(procedure.options()?)?, seed).context(procedure.name)
}
