//! Partitions a cluster into two sites, with the leader in the site that has fewer voters.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_api::nodes::NodeRole;

use crate::cluster::{Cluster, READY_TIMEOUT};
use crate::namespaces::Cut;
use crate::wait::until;

/// The cluster size. Five of the nodes vote.
pub const NODES: usize = 7;
const VOTERS: usize = 5;
/// How long the voters must stay unchanged. A membership change takes less than this.
const SETTLED: Duration = Duration::from_millis(1500);
/// The time after which every lease in the smaller site has expired, even on a busy machine.
const LEASES_EXPIRED_AFTER: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The nodes of each site.
#[derive(Clone, Debug)]
pub struct Sites {
    /// The leader first, then one more voter, and all learners.
    pub smaller: Vec<usize>,
    /// The other voters.
    pub larger: Vec<usize>,
}

impl Sites {
    /// Waits until the voters are stable, and then assigns the nodes to sites.
    pub fn split(cluster: &Cluster) -> Result<Sites> {
        let mut previous_voters: Option<(Instant, Vec<String>)> = None;
        until("a stable set of five voters", READY_TIMEOUT, || {
            let status = cluster.status(cluster.first_running()?)?;
            let leader = status.leader.context("there is no leader")?;
            let voters =
                status.nodes.iter().filter(|node| node.role != NodeRole::Learner).map(|node| node.id.clone());
            let voters: Vec<String> = [leader].into_iter().chain(voters).collect();
            // The leader is listed twice.
            ensure!(voters.len() == VOTERS + 1, "the voters are {voters:?}");
            match &previous_voters {
                Some((stable_since, last_voters)) if *last_voters == voters => {
                    ensure!(stable_since.elapsed() >= SETTLED, "the voters changed recently")
                }
                _ => {
                    previous_voters = Some((Instant::now(), voters.clone()));
                    ensure!(false, "the voters have changed");
                }
            }
            let voters: Vec<usize> = voters.iter().map(|id| cluster.index_of(id)).collect::<Result<_>>()?;
            let leader = voters[0];
            let other_voters = || voters[1..].iter().copied().filter(move |voter| *voter != leader);
            let learners = (0..cluster.size()).filter(|node| !voters.contains(node));
            let smaller = [leader].into_iter().chain(other_voters().take(1)).chain(learners).collect();
            Ok(Sites { smaller, larger: other_voters().skip(1).collect() })
        })
    }

    /// Returns the cuts between the two sites.
    pub fn cuts(&self) -> Vec<Cut> {
        let pairs = self.smaller.iter().flat_map(|one| self.larger.iter().map(|other| (*one, *other)));
        pairs.flat_map(|(one, other)| Cut::between(one, other)).collect()
    }

    /// Checks for `duration` after a partition that the larger site has a leader, and that no node in the
    /// smaller site gets a lease.
    pub fn watch(&self, cluster: &Cluster, duration: Duration) -> Result<()> {
        let started = Instant::now();
        until("a leader on the larger site", duration, || {
            let leader = cluster.status(self.larger[0])?.leader.context("there is no leader")?;
            let leader = cluster.index_of(&leader)?;
            ensure!(self.larger.contains(&leader), "node {leader} is still the leader");
            Ok(())
        })?;
        while started.elapsed() < duration {
            if started.elapsed() > LEASES_EXPIRED_AFTER {
                for node in &self.smaller {
                    let ready = cluster.request(*node, "GET", "/readyz").send()?;
                    let elapsed = started.elapsed();
                    ensure!(
                        ready.status == 503,
                        "node {node} of the smaller site has a lease after {elapsed:?}"
                    );
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
