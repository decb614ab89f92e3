//! `cargo xtask bench questions`: a query to each of many objects, and its effect on concurrent calls.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use shardloom_harness::ClusterOptions;
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;

use super::background_calls::{format_percentiles, measure_calls_during};
use super::connection::{Connection, encode_call};
use super::prepare;

/// The guest that is queried, and its workload name.
const WORKLOAD: &str = "live";
/// The number of clients that create the objects.
const CLIENTS: usize = 64;
/// The duration of the baseline measurement.
const BASELINE: Duration = Duration::from_secs(5);
/// The timeout for the deploy and for the query.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Measure a question to all objects.
#[derive(Args)]
pub(crate) struct QueriesBench {
    /// How many objects there are.
    #[arg(long, default_value_t = 100_000)]
    objects: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 256)]
    shards: u32,
}

impl QueriesBench {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let cluster = Cluster::start_with(ClusterOptions { shards: self.shards, ..ClusterOptions::new(3)? })?;
        cluster.wait("the workload to be deployed", WAIT_TIMEOUT, |cluster| {
            cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
        })?;
        self.fill(&cluster)?;
        let idle = || {
            thread::sleep(BASELINE);
            Ok(())
        };
        // The first pause lets the nodes flush the writes that created the objects.
        measure_calls_during(&cluster, WORKLOAD, idle)?;
        let ((), baseline) = measure_calls_during(&cluster, WORKLOAD, idle)?;
        let (elapsed, under_load) = measure_calls_during(&cluster, WORKLOAD, || self.query_all(&cluster))?;
        println!("{} objects have answered in {:.1} s", self.objects, elapsed.as_secs_f64());
        println!(
            "calls that write, alone: {}; beside the question: {}",
            format_percentiles(&baseline),
            format_percentiles(&under_load)
        );
        Ok(())
    }

    fn fill(&self, cluster: &Cluster) -> Result<()> {
        run_clients(0..CLIENTS, |client| {
            let mut connection = Connection::open(cluster.node(client % cluster.size()).addresses.http)?;
            let mut keys = (client..self.objects).step_by(CLIENTS).map(|number| format!("object-{number}"));
            keys.try_for_each(|key| connection.exchange(&encode_call(WORKLOAD, &key, "add", "")))
        })?;
        Ok(())
    }

    fn query_all(&self, cluster: &Cluster) -> Result<Duration> {
        let (started, path) =
            (Instant::now(), format!("/v1/workloads/{WORKLOAD}/ask?method=get&prefix=object-"));
        let reply = cluster.admin(0, "POST", &path).timeout(WAIT_TIMEOUT).send()?.ensure_ok()?;
        let answer_count = reply.text().lines().filter(|line| line.ends_with(r#""answer":"1"}"#)).count();
        ensure!(answer_count == self.objects, "{answer_count} of {} objects have answered", self.objects);
        Ok(started.elapsed())
    }
}
