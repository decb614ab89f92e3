//! `cargo xtask demo`: calls counter objects on three nodes, kills a node, and checks that every object keeps
//! its count.

mod counter;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use indicatif::ProgressBar;
use shardloom_harness::clients::{run_clients, run_clients_during};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::call_path;
use shardloom_harness::mount::DiskKind;
use shardloom_harness::network::Network;
use shardloom_harness::{ClusterOptions, artefacts};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use self::counter::{Counter, WORKLOAD};
use crate::{guests, step, wasm_target};

const NODES: usize = 3;
/// Few enough for a debug build to fail over promptly.
const SHARDS: u32 = 16;
/// The objects. The node of the first one is killed.
const KEYS: [&str; 6] = ["ada", "alan", "barbara", "edsger", "grace", "leslie"];
/// The calls to each object before the node is killed.
const FIRST_CALLS: usize = 100;

/// Call counter objects on three nodes, kill a node, and check that every object keeps its count.
#[derive(Args)]
pub(crate) struct Demo {
    /// Exit after the demo. The exit code is 0 only if every check passed.
    #[arg(long)]
    once: bool,
}

impl Demo {
    pub(crate) fn run(self) -> Result<()> {
        guests::build_one(&wasm_target::ensure()?, WORKLOAD)?;
        artefacts::use_binary(step::build_for_tests("shardloom")?);

        // The demo takes seconds, so Ctrl-C lets it finish, and stop its nodes.
        let is_interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, is_interrupted.clone())?;
        }
        let mut cluster = start()?;
        run_demo(&mut cluster).inspect_err(|_| eprintln!("{}", cluster.logs()))?;
        if !self.once && !is_interrupted.load(Ordering::Relaxed) {
            leave_running(&cluster)?;
        }
        Ok(())
    }
}

fn start() -> Result<Cluster> {
    let spinner = ProgressBar::new_spinner();
    spinner.enable_steady_tick(Duration::from_millis(120));
    let progress_spinner = spinner.clone();
    let options = ClusterOptions {
        disks: DiskKind::default(),
        nodes: NODES,
        shards: SHARDS,
        replicas: 3,
        network: Network::localhost(),
        binary: None,
        flags: Vec::new(),
        bootstrap_flags: Vec::new(),
        progress: Box::new(move |message| progress_spinner.set_message(message.to_owned())),
    };
    let cluster = Cluster::start_with(options);
    spinner.finish_and_clear();
    cluster
}

fn run_demo(cluster: &mut Cluster) -> Result<()> {
    cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"]).context("the deploy failed")?;
    println!("deployed {WORKLOAD} on {NODES} nodes; each key is an object with its own count");
    let urls = Vec::from_iter(cluster.running().map(|node| cluster.url(node.index, "")));
    let mut counters = KEYS.map(|key| Counter::new(key, urls.clone()));
    run_clients(&mut counters, |counter| (0..FIRST_CALLS).try_for_each(|_| counter.add()))?;
    print_objects(&counters);

    let [first, others @ ..] = &mut counters;
    let keep_adding = |counter: &mut Counter, stop: &AtomicBool| {
        while !stop.load(Ordering::Relaxed) {
            counter.add()?;
        }
        counter.add()
    };
    run_clients_during(others, keep_adding, || kill_owner(cluster, first))?;
    print_objects(&counters);
    println!("every call was counted exactly once");
    Ok(())
}

/// Kills the node of an object, and calls the object until another node replies.
fn kill_owner(cluster: &mut Cluster, counter: &mut Counter) -> Result<()> {
    let is_owner = |index: &usize| cluster.id_of(*index).is_ok_and(|id| id == counter.node);
    let owner = (0..NODES).find(is_owner).context("the object's node is not in the cluster")?;
    println!("killing {}, the node of {}, with kill -9 while calls are in flight", counter.node, counter.key);
    let started = Instant::now();
    cluster.kill(owner)?;
    counter.add()?;
    println!("{} replied again after {:.2} s", counter.key, started.elapsed().as_secs_f64());
    Ok(())
}

fn print_objects(counters: &[Counter]) {
    println!("\n{:<10} {:>6}  node", "object", "count");
    for Counter { key, count, node, .. } in counters {
        println!("{key:<10} {count:>6}  {node}");
    }
    println!();
}

/// Keeps the cluster running for the user to try, until Ctrl-C.
fn leave_running(cluster: &Cluster) -> Result<()> {
    println!("\nthe cluster keeps running until you press Ctrl-C:");
    for node in cluster.running() {
        println!("  http://{}", node.addresses.http);
    }
    let first = cluster.first_running()?;
    println!("try this in another terminal:");
    println!("  export SHARDLOOM_SERVER={}", cluster.url(first, ""));
    println!("  export SHARDLOOM_ADMIN_TOKEN={}", cluster.token());
    println!("  {} status", artefacts::binary()?.display());
    println!("  curl -d 1 '{}'", cluster.url(first, &call_path(WORKLOAD, KEYS[0], "add")));
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    if signals.forever().next().is_none() {
        bail!("cannot wait for Ctrl-C");
    }
    Ok(())
}
