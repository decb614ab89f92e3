//! `cargo xtask demo`: counts the words of a text on three nodes, kills the leader midway, and checks every
//! count.

mod failover;
mod report;
mod stream;
mod tokenizer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use indicatif::ProgressBar;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::mount::DiskKind;
use shardloom_harness::network::Network;
use shardloom_harness::{ClusterOptions, artefacts};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::{guests, step, wasm_target};

/// The guest that is deployed, and its workload name.
const WORKLOAD: &str = "word-count";
const NODES: usize = 3;
/// Few enough for a debug build to fail over promptly.
const SHARDS: u32 = 16;
/// The interval at which the stream's progress is polled.
const POLL: Duration = Duration::from_millis(5);
/// A text that exists on every Debian machine.
const DEBIAN_TEXT: &str = "/usr/share/common-licenses/GPL-3";

/// Count the words of a text on three nodes, kill the leader in the middle of it, and check every count.
#[derive(Args)]
pub(crate) struct Demo {
    /// Exit after the demo. The exit code is 0 only if every check passed.
    #[arg(long)]
    once: bool,
    /// The text to count.
    #[arg(long)]
    file: Option<PathBuf>,
}

impl Demo {
    pub(crate) fn run(self) -> Result<()> {
        let text = self.read_text()?;
        guests::build_one(&wasm_target::ensure()?, WORKLOAD)?;
        artefacts::use_binary(step::build_for_tests("shardloom")?);

        let is_interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, is_interrupted.clone())?;
        }
        let mut cluster = start()?;
        let result = run_demo(&mut cluster, &text, &is_interrupted);
        if result.is_err() {
            eprintln!("{}", cluster.logs());
        }
        result?;
        if !self.once && !is_interrupted.load(Ordering::Relaxed) {
            leave_running(&cluster)?;
        }
        Ok(())
    }

    /// Reads the given text, or a default that is known to exist.
    fn read_text(&self) -> Result<String> {
        let license = artefacts::workspace().join("LICENSE");
        let path = match &self.file {
            Some(path) => path.as_path(),
            None if Path::new(DEBIAN_TEXT).exists() => Path::new(DEBIAN_TEXT),
            None => license.as_path(),
        };
        let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
        println!("text: {}, {} bytes", path.display(), bytes.len());
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn start() -> Result<Cluster> {
    let spinner = ProgressBar::new_spinner();
    spinner.enable_steady_tick(std::time::Duration::from_millis(120));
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

/// Runs the steps of the demo.
fn run_demo(cluster: &mut Cluster, text: &str, is_interrupted: &AtomicBool) -> Result<()> {
    let status = cluster.status(0)?;
    println!("cluster {} serves {} shards:", status.cluster_id, status.shards.total);
    for node in &status.nodes {
        println!("  http://{}  {}  {}", node.http, node.id, node.role);
    }
    cluster.deploy(WORKLOAD, WORKLOAD, &[]).context("the deploy failed")?;
    println!("deployed {WORKLOAD} on all nodes");

    let expected = tokenizer::count(text);
    ensure!(!expected.is_empty(), "the text has no words");
    let calls = stream_and_kill(cluster, text, is_interrupted)?;
    let word_counts = stream::read_all(&urls(cluster), &expected, is_interrupted)?;
    let mismatches: Vec<String> = expected
        .iter()
        .filter(|(word, count)| word_counts.get(*word).map(|found| found.total) != Some(**count))
        .map(|(word, count)| {
            format!("{word}: expected {count}, got {:?}", word_counts.get(word).map(|found| found.total))
        })
        .collect();
    ensure!(mismatches.is_empty(), "{} counts are wrong: {}", mismatches.len(), mismatches.join("; "));
    println!("all {} counts are correct ({} words total)\n", expected.len(), expected.values().sum::<u64>());

    let status = cluster.status(cluster.first_running()?)?;
    print!("{}", report::top_words(&word_counts, &status)?);
    print!("{}", report::distribution(&calls, &status));
    Ok(())
}

/// Counts the words, and kills the leader halfway through.
fn stream_and_kill(
    cluster: &mut Cluster,
    text: &str,
    is_interrupted: &AtomicBool,
) -> Result<BTreeMap<String, u64>> {
    let (nodes, half, completed_calls) =
        (urls(cluster), tokenizer::words(text).count() / 2, AtomicUsize::new(0));
    thread::scope(|scope| {
        let stream = scope.spawn(|| stream::add_all(&nodes, text, is_interrupted, &completed_calls));
        while completed_calls.load(Ordering::Relaxed) < half && !stream.is_finished() {
            thread::sleep(POLL);
        }
        let kill_result = if stream.is_finished() { Ok(()) } else { failover::kill_leader(cluster) };
        let calls = stream.join().map_err(|_| anyhow!("the stream of calls panicked"))??;
        kill_result.map(|()| calls)
    })
}

fn urls(cluster: &Cluster) -> Vec<String> {
    cluster.running().map(|node| cluster.url(node.index, "")).collect()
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
    println!("  curl -X POST {}", cluster.url(first, &format!("/v1/call/{WORKLOAD}/shardloom")));
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    if signals.forever().next().is_none() {
        bail!("cannot wait for Ctrl-C");
    }
    Ok(())
}
