//! `cargo xtask bench timers`: how late timers fire while many more are pending, before and after an owner is
//! killed.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::json;
use shardloom_api::calendar::now_unix_ms;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;

use super::connection::{Connection, encode_call};
use super::prepare;
use super::process_stats::resident_mib;

/// The guest that sets the timers, and its workload name.
const WORKLOAD: &str = "timed";
/// The number of timers that one call sets. A call may change 1,000 keys.
const TIMERS_PER_CALL: u64 = 500;
/// The number of clients that set timers.
const SETTERS: u64 = 16;
/// The delay of the timers that stay pending, in milliseconds.
const DAY_MS: u64 = 24 * 3600 * 1000;
/// The prefix of the lateness histogram's bucket lines.
const LATENESS: &str = "shardloom_timer_lateness_seconds_bucket{le=\"";
/// The time that the remaining timers may take to fire at the end.
const DONE_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure how late timers fire.
#[derive(Args)]
pub(crate) struct TimersBench {
    /// Timers that wait for another day.
    #[arg(long, default_value_t = 1_000_000)]
    waiting: u64,
    /// Timers that are due each second.
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Seconds before an owner is killed, and after that.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Seconds in which nothing is done once all wait: until then their rows are flushed.
    #[arg(long, default_value_t = 60)]
    rest: u64,
    /// Print one JSON value.
    #[arg(long)]
    json: bool,
}

/// A cumulative histogram of timer lateness: each upper bound in seconds, with its count.
type Buckets = Vec<(f64, u64)>;

impl TimersBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let mut cluster = Cluster::start_with(ClusterOptions { shards: 64, ..ClusterOptions::new(3)? })?;
        cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])?;
        let mib_before = resident_mib(&cluster)?;
        let tomorrow = now_unix_ms() + DAY_MS;
        let wait_script = format!("wait {TIMERS_PER_CALL} {tomorrow} 1000 add 1");
        set_timers(&cluster, "waiting", self.waiting / TIMERS_PER_CALL, |_| wait_script.clone())?;
        thread::sleep(Duration::from_secs(self.rest));
        let filled_mib = resident_mib(&cluster)?;

        // Each key has one timer per second, and the keys are staggered within the second.
        let first_due = now_unix_ms() + 1000 * (5 + self.rate / 500);
        let per_key = 2 * self.seconds;
        set_timers(&cluster, "due", self.rate, |key| {
            format!("due {per_key} {} 1000 add 1", first_due + key * 1000 / self.rate)
        })?;
        let half = first_due + 1000 * self.seconds;
        ensure!(now_unix_ms() < first_due, "setting {} timers took too long", per_key * self.rate);
        thread::sleep(Duration::from_millis(half.saturating_sub(now_unix_ms())));
        let steady = lateness(&cluster)?;
        let victim = (cluster.leader()? + 1) % cluster.size();
        cluster.kill(victim)?;
        let lateness_at_kill = lateness(&cluster)?;
        thread::sleep(Duration::from_secs(self.seconds));
        cluster.wait("all timers to fire", DONE_TIMEOUT, |cluster| {
            let total = total(cluster, self.rate)?;
            ensure!(total == per_key * self.rate, "{total} of {} timers have fired", per_key * self.rate);
            Ok(())
        })?;
        let lateness_after = since(&lateness(&cluster)?, &lateness_at_kill);
        let quantiles =
            [&steady, &lateness_after].map(|buckets| [0.5, 0.99, 1.0].map(|part| quantile(buckets, part)));
        if self.json {
            let value = json!({ "waiting": self.waiting, "rate": self.rate, "resident_mib_before": mib_before,
                                "resident_mib": filled_mib, "steady_s": quantiles[0], "after_death_s": quantiles[1] });
            println!("{}", serde_json::to_string_pretty(&value)?);
            return Ok(());
        }
        println!(
            "memory of a node: {mib_before:?} MiB, {filled_mib:?} MiB with {} timers waiting",
            self.waiting
        );
        for (label, [p50, p99, worst]) in ["all nodes up", "after a node has died"].iter().zip(quantiles) {
            println!(
                "{} due a second, {label}: late by at most {p50} s (p50), {p99} s (p99), {worst} s (worst)",
                self.rate
            );
        }
        println!("all {} have fired once", per_key * self.rate);
        Ok(())
    }
}

/// Calls `keys` keys to set their timers.
fn set_timers(cluster: &Cluster, name: &str, keys: u64, body: impl Fn(u64) -> String + Sync) -> Result<()> {
    run_clients(0..SETTERS, |setter| {
        let mut connection = Connection::open(cluster.node(setter as usize % cluster.size()).addresses.http)?;
        (setter..keys).step_by(SETTERS as usize).try_for_each(|key| {
            connection.exchange(&encode_call(WORKLOAD, &format!("{name}-{key}"), "fill", &body(key)))
        })
    })?;
    Ok(())
}

/// Returns the sum of the counters of the keys with due timers.
fn total(cluster: &Cluster, keys: u64) -> Result<u64> {
    let count = |key| {
        let reply = cluster
            .call(cluster.first_running()?, WORKLOAD, &format!("due-{key}"), "get", b"")?
            .ensure_ok()?;
        reply.text().parse::<u64>().context("invalid total")
    };
    (0..keys).map(count).sum()
}

/// Returns the lateness histogram, summed over the running nodes.
fn lateness(cluster: &Cluster) -> Result<Buckets> {
    let mut totals = Buckets::new();
    for node in cluster.running() {
        let text = cluster.admin(node.index, "GET", "/metrics").send()?.ensure_ok()?.text();
        let rows = text.lines().filter_map(|line| line.strip_prefix(LATENESS)?.split_once("\"} "));
        for (index, (bound, count)) in rows.enumerate() {
            let (bound, count) = (bound.replace("+Inf", "inf").parse()?, count.parse::<u64>()?);
            match totals.get_mut(index) {
                Some(bucket) => bucket.1 += count,
                None => totals.push((bound, count)),
            }
        }
    }
    ensure!(!totals.is_empty(), "no node reports timer lateness");
    Ok(totals)
}

fn since(now: &Buckets, earlier: &Buckets) -> Buckets {
    now.iter().zip(earlier).map(|((bound, now), (_, earlier))| (*bound, now - earlier)).collect()
}

/// Returns the first bucket bound that covers the fraction `part` of the samples.
fn quantile(buckets: &Buckets, part: f64) -> f64 {
    let total = buckets.last().map_or(0, |(_, total)| *total);
    let rank = (total as f64 * part).ceil() as u64;
    buckets.iter().find(|(_, count)| *count >= rank).map_or(f64::INFINITY, |(bound, _)| *bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_returns_bucket_bound() {
        let buckets = vec![(0.01, 50), (0.1, 99), (1.0, 100)];
        assert_eq!([0.5, 0.51, 0.99, 1.0].map(|part| quantile(&buckets, part)), [0.01, 0.1, 0.1, 1.0]);
        assert_eq!(since(&buckets, &vec![(0.01, 50), (0.1, 50), (1.0, 50)])[2], (1.0, 50));
    }
}
