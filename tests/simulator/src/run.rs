//! The first process in a sandbox. It runs one scenario, and prints the report.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use shardloom_harness::simulation::Simulation;
use shardloom_preload::world::{Hashes, MILLISECOND, SECOND, SyncTarget, Timing};
use shardloom_preload::{log, send_signal, world};

use crate::nemesis::Nemesis;
use crate::plan::{Mutation, Plan, Stream};
use crate::report::Report;
use crate::sandbox::Sandbox;
use crate::scenarios;

pub(crate) fn main() -> Result<()> {
    let plan = Sandbox::enter()?;
    shardloom_preload::start(plan.seed).context("cannot start the simulation")?;
    configure(&plan);
    let mut nemesis = Nemesis::new(&plan);
    let result = scenarios::run(&plan, &mut nemesis);

    let Hashes { schedule, packets, replies, logs } = &world().hashes;
    let hashes = [("schedule", schedule), ("packets", packets), ("replies", replies), ("logs", logs)];
    let report = Report {
        violation: result.err().map(|error| format!("{error:#}")),
        simulated_seconds: world().now.get() / SECOND,
        switches: world().switches.load(Ordering::Relaxed),
        hashes: hashes.map(|(name, hash)| (name.to_owned(), hash.get())).into(),
        faults: nemesis.counts,
        reshards: scenarios::reshards::counts(),
        disturbed: world().disturbed.load(Ordering::Relaxed),
    };
    println!("{}", serde_json::to_string(&report)?);
    Ok(())
}

/// Picks the speed of the hardware and of the clients.
fn configure(plan: &Plan) {
    let mut random = plan.random(Stream::Timing);
    let timing = Timing {
        packet_latency: *random.pick(&[0, MILLISECOND / 10, MILLISECOND, 5 * MILLISECOND]),
        sync_latency: *random.pick(&[MILLISECOND / 10, 2 * MILLISECOND, 20 * MILLISECOND]),
        stall_one_in: *random.pick(&[0, 50, 1_000]),
        cold_read_one_in: *random.pick(&[0, 4]),
        cpu_wait_percent: *random.pick(&[0, 0, 50]),
    };
    let think_time = Duration::from_millis(*random.pick(&[100, 200, 400]));
    let call_timeout = Duration::from_millis(*random.pick(&[300, 1_000, 3_000, 10_000]));
    log("setup", &format!("{timing:?}, think time {think_time:?}, call timeout {call_timeout:?}"));
    world().timing.set(timing);
    world().ignored_syncs.set(match plan.options.mutation {
        Some(Mutation::LogSync) => SyncTarget::Log,
        Some(Mutation::TableSync) => SyncTarget::Table,
        Some(Mutation::ManifestSync) => SyncTarget::Manifest,
        Some(Mutation::DirectorySync) => SyncTarget::StateDirectory,
        // The node itself implements the other mutations.
        _ => SyncTarget::Nothing,
    });
    Simulation { send_signal, think_time, call_timeout }.enable();
}
