//! Kills the leader during the demo and waits for the other nodes to take over.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use shardloom_api::shards::{Shard, ShardState};
use shardloom_harness::cluster::Cluster;

/// The failover timeout, which is far longer than a failover should take.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which the survivors are polled.
const POLL: Duration = Duration::from_millis(10);

/// Kills the leader and prints how long it took until all shards were served again.
pub(crate) fn kill_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    let id = cluster.id_of(leader)?;
    println!("killing the leader, {id}, with kill -9 while calls are in flight");
    let started = Instant::now();
    cluster.kill(leader)?;
    let spinner = ProgressBar::new_spinner().with_message("waiting for failover");
    let result = wait_for_failover(cluster, &id, started, &spinner);
    spinner.finish_and_clear();
    let result = result?;
    println!("all {} shards were served again after {:.2} s", result.1, result.0.as_secs_f64());
    Ok(())
}

/// Waits until every survivor reports that all shards are served and none is owned by the victim.
fn wait_for_failover(
    cluster: &Cluster,
    victim: &str,
    started: Instant,
    spinner: &ProgressBar,
) -> Result<(Duration, usize)> {
    loop {
        let poll_result: Result<Vec<Vec<Shard>>> =
            cluster.running().map(|node| cluster.shards(node.index)).collect();
        if let Ok(views) = poll_result {
            let count_waiting = |shards: &Vec<Shard>| {
                let is_served = |shard: &&Shard| {
                    shard.state == ShardState::Served
                        && shard.owner.as_deref().is_some_and(|owner| owner != victim)
                };
                shards.len() - shards.iter().filter(is_served).count()
            };
            let waiting_count = views.iter().map(count_waiting).max().unwrap_or(usize::MAX);
            let shards = views.first().map_or(0, Vec::len);
            if waiting_count == 0 && shards > 0 {
                return Ok((started.elapsed(), shards));
            }
            spinner.set_message(format!("{waiting_count} shards are waiting for a new owner"));
        }
        spinner.tick();
        if started.elapsed() > FAILOVER_TIMEOUT {
            bail!("some shards are still unavailable after {FAILOVER_TIMEOUT:?}");
        }
        thread::sleep(POLL);
    }
}
