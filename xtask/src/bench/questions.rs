//! `cargo xtask bench questions`: one question to each of very many objects, and what calls beside it notice.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use shardloom_harness::Options;
use shardloom_harness::cluster::Cluster;

use super::beside::{calls_beside, post, told};
use super::connection::Connection;
use super::prepare;

/// The guest that answers, and the name it is deployed under.
const WORKLOAD: &str = "live";
/// Clients that make the objects.
const CLIENTS: usize = 64;
/// How long calls are timed alone.
const ALONE_FOR: Duration = Duration::from_secs(5);
/// How long the workload may take to be deployed, and the objects to answer.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Measure a question to all objects.
#[derive(Args)]
pub(crate) struct Questions {
    /// How many objects there are.
    #[arg(long, default_value_t = 100_000)]
    objects: usize,
    /// How many shards the cluster has.
    #[arg(long, default_value_t = 256)]
    shards: u32,
}

impl Questions {
    pub(crate) fn run(self) -> Result<()> {
        prepare()?;
        let cluster = Cluster::start_with(Options { shards: self.shards, ..Options::of(3)? })?;
        cluster.wait("the workload deployed", WAIT_MAX, |cluster| {
            cluster.deploy(WORKLOAD, WORKLOAD, &["--state-scope", "object"])
        })?;
        self.fill(&cluster)?;
        let rest = || {
            thread::sleep(ALONE_FOR);
            Ok(())
        };
        // The first pause is for what the filling has left to be flushed.
        calls_beside(&cluster, WORKLOAD, rest)?;
        let ((), alone) = calls_beside(&cluster, WORKLOAD, rest)?;
        let (took, beside) = calls_beside(&cluster, WORKLOAD, || self.ask(&cluster))?;
        println!("{} objects have answered in {:.1} s", self.objects, took.as_secs_f64());
        println!("calls that write, alone: {}; beside the question: {}", told(&alone), told(&beside));
        Ok(())
    }

    fn fill(&self, cluster: &Cluster) -> Result<()> {
        let client = |client: usize| -> Result<()> {
            let mut connection = Connection::open(cluster.node(client % cluster.size()).addresses.http)?;
            let mut keys = (client..self.objects).step_by(CLIENTS).map(|number| format!("object-{number}"));
            keys.try_for_each(|key| connection.exchange(&post(WORKLOAD, &key, "add", "")))
        };
        thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || client(number))).collect();
            clients
                .into_iter()
                .try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
        })
    }

    fn ask(&self, cluster: &Cluster) -> Result<Duration> {
        let (begun, path) =
            (Instant::now(), format!("/v1/workloads/{WORKLOAD}/ask?method=get&prefix=object-"));
        let reply = cluster.admin(0, "POST", &path).within(WAIT_MAX).send()?.good()?;
        let answers = reply.text().lines().filter(|line| line.ends_with(r#""answer":"1"}"#)).count();
        ensure!(answers == self.objects, "{answers} of {} objects have answered", self.objects);
        Ok(begun.elapsed())
    }
}
