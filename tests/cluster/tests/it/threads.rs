//! Calls move between a node's single thread and its thread pool, without callers noticing.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::load::CounterLoad;

/// More than two, so that a saturated machine does not keep calls on the single thread.
const POOL_THREADS: u64 = 4;
/// Enough to saturate one thread on each node.
const CLIENTS: usize = 48;
/// A debug build takes so long over any request that frequent scrapes keep calls in the pool. The pause must
/// exceed the half second of low load after which calls return to the single thread.
const SCRAPE_PAUSE: Duration = Duration::from_secs(1);

fn wait_until_in_use(cluster: &Cluster, threads: u64) -> Result<()> {
    (0..cluster.size()).try_for_each(|node| {
        cluster.wait("the expected number of threads in use", READY_TIMEOUT, |cluster| {
            thread::sleep(SCRAPE_PAUSE);
            let in_use: u64 = cluster.metric(node, "shardloom_call_threads_in_use")?;
            ensure!(in_use == threads, "node {node} uses {in_use} threads, expected {threads}");
            Ok(())
        })
    })
}

#[test]
fn load_moves_calls_to_pool() {
    let flags = vec!["--set".to_owned(), format!("limits.call_threads={POOL_THREADS}")];
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { flags, ..options }), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        for name in ["first", "second"] {
            wait_until_in_use(cluster, 1)?;
            let nodes = cluster.urls();
            let load = CounterLoad::new("counter", nodes, CLIENTS, name);
            let ((), report) = load.run_during(|| {
                wait_until_in_use(cluster, POOL_THREADS)?;
                load.wait_for_calls(5, READY_TIMEOUT)
            })?;
            report.verify()?;
        }
        Ok(())
    });
}
