//! A simulated operator that keeps working during faults. It drains and re-adds nodes, deploys versions and
//! canaries, promotes and rolls back, sets and runs weighers, and executes plans. An explicit rejection by
//! the cluster is not a failure.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use shardloom_api::nodes::{Node, NodeState};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::HttpClient;
use shardloom_harness::random::Random;
use shardloom_harness::until;

/// The time that a drained node gets to hand over its shards.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The deploy timeout. A deploy waits for every live node to compile the component, and a node that has just
/// died counts as live for a second.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for which a membership change is retried. A drained node must always be added back.
const RETRY_TIMEOUT: Duration = Duration::from_secs(90);
/// The operator's random stream. Clients use the streams from 0.
const OPERATOR_STREAM: u64 = 1_001;

/// Runs admin operations sequentially, through any node that responds.
pub(super) struct Operator {
    http: HttpClient,
    nodes: Vec<String>,
    token: String,
    random: Random,
    may_drain: bool,
    stats: OperatorStats,
}

/// Counts of the completed and rejected operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OperatorStats {
    /// Nodes that were fully drained and then added back.
    pub(super) drains: usize,
    deploys: usize,
    canaries: usize,
    promotions: usize,
    rollbacks: usize,
    weighings: usize,
    plans: usize,
    rejected: usize,
}

impl Operator {
    pub(super) fn new(cluster: &Cluster, seed: u64) -> Self {
        let nodes = cluster.urls();
        let random = Random::new(seed, OPERATOR_STREAM);
        Self {
            http: HttpClient::new(),
            nodes,
            token: cluster.token().to_owned(),
            random,
            may_drain: true,
            stats: OperatorStats::default(),
        }
    }

    /// Disables draining.
    pub(super) fn without_drains(self) -> Self {
        Self { may_drain: false, ..self }
    }

    /// Drains and re-adds one node after another, so that shards are always moving. Fails if a node cannot be
    /// added back in time.
    pub(super) fn drain_until(mut self, end: &AtomicBool) -> Result<OperatorStats> {
        while !end.load(Ordering::Relaxed) {
            self.drain(end)?;
        }
        Ok(self.stats)
    }

    /// Runs random operations on these workloads and on the nodes. Fails if a node cannot be added back in
    /// time.
    pub(super) fn run_until(mut self, workloads: &[&str], end: &AtomicBool) -> Result<OperatorStats> {
        for iteration in 0_u64.. {
            if end.load(Ordering::Relaxed) {
                break;
            }
            let workload = *self.random.pick(workloads);
            let outcome = match self.random.below(6) {
                0 if self.may_drain => {
                    self.drain(end)?;
                    Ok(())
                }
                1 => self.deploy(workload, iteration, None),
                2 => self.canary(workload, iteration),
                3 => self.roll_back(workload),
                4 => self.weigh(),
                _ => self.execute_plan(),
            };
            self.stats.rejected += usize::from(outcome.is_err());
        }
        // Remove the weigher. With `by-load`, a few hot shards can outweigh all others and leave some nodes
        // without shards.
        until("the weigher to be unset", RETRY_TIMEOUT, || {
            self.request("DELETE", "/v1/admin/weigher", None, REPLY_TIMEOUT).map(drop)
        })?;
        Ok(self.stats)
    }

    fn drain(&mut self, end: &AtomicBool) -> Result<()> {
        // A node that is removed in the meantime rejoins with a different ID.
        let ids: Vec<String> = match self.list_nodes() {
            Ok(nodes) => {
                nodes.into_iter().filter(|node| node.state == NodeState::Live).map(|node| node.id).collect()
            }
            Err(_) => return Ok(()),
        };
        if ids.len() < 2 {
            return Ok(());
        }
        let id = self.random.pick(&ids).clone();
        self.change_member(&id, "drain")?;
        let drain_result = until("the node to be drained", DRAIN_TIMEOUT, || {
            let nodes = self.list_nodes()?;
            let Some(node) = nodes.iter().find(|node| node.id == id) else { return Ok(false) };
            ensure!(node.shards_owned == 0 || end.load(Ordering::Relaxed), "{node:?}");
            Ok(node.shards_owned == 0)
        });
        // A drain may take longer during a fault. The node is added back regardless.
        self.stats.drains += usize::from(drain_result.unwrap_or(false));
        self.change_member(&id, "add")
    }

    fn deploy(&mut self, workload: &str, iteration: u64, canary: Option<&str>) -> Result<()> {
        let current = self.request("GET", &format!("/v1/workloads/{workload}"), None, REPLY_TIMEOUT)?;
        let mut manifest = json!({
            "component": current["component"],
            "config": current["config"],
            "canary": canary,
            "state_scope": current["state_scope"],
            "read_only": current["read_only"],
        });
        manifest["config"]["turn"] = iteration.to_string().into();
        // Older builds reject this field.
        if current["resident"] == true {
            manifest["resident"] = true.into();
        }
        self.request("PUT", &format!("/v1/workloads/{workload}"), Some(&manifest), DEPLOY_TIMEOUT)?;
        self.stats.deploys += 1;
        Ok(())
    }

    fn canary(&mut self, workload: &str, iteration: u64) -> Result<()> {
        self.deploy(workload, iteration, Some("30%"))?;
        self.stats.canaries += 1;
        if self.random.percent(50) {
            self.request("POST", &format!("/v1/workloads/{workload}/promote"), None, REPLY_TIMEOUT)?;
            self.stats.promotions += 1;
            return Ok(());
        }
        self.roll_back(workload)
    }

    fn roll_back(&mut self, workload: &str) -> Result<()> {
        self.request("POST", &format!("/v1/workloads/{workload}/rollback"), None, REPLY_TIMEOUT)?;
        self.stats.rollbacks += 1;
        Ok(())
    }

    fn weigh(&mut self) -> Result<()> {
        let built_in = *self.random.pick(&["by-load", "uniform"]);
        self.request("POST", "/v1/admin/weigher", Some(&json!({ "built_in": built_in })), REPLY_TIMEOUT)?;
        self.request("POST", "/v1/admin/weigher/run", None, REPLY_TIMEOUT)?;
        self.stats.weighings += 1;
        Ok(())
    }

    fn execute_plan(&mut self) -> Result<()> {
        let plan = self.request("GET", "/v1/admin/plan", None, REPLY_TIMEOUT)?;
        let moves = plan["moves"].as_array().map_or(0, Vec::len);
        self.request("POST", "/v1/admin/rebalance", Some(&json!({ "plan": plan["plan"] })), REPLY_TIMEOUT)?;
        self.stats.plans += usize::from(moves > 0);
        Ok(())
    }

    fn change_member(&self, id: &str, action: &str) -> Result<()> {
        until("a membership change", RETRY_TIMEOUT, || {
            match self.request("POST", &format!("/v1/admin/nodes/{id}/{action}"), None, REPLY_TIMEOUT) {
                Err(error) if error.to_string().contains("no node") => Ok(()),
                result => result.map(drop),
            }
        })
    }

    fn list_nodes(&self) -> Result<Vec<Node>> {
        Ok(serde_json::from_value(self.request("GET", "/v1/nodes", None, REPLY_TIMEOUT)?)?)
    }

    /// Tries each node in order and returns the first successful reply.
    fn request(
        &self,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<Value> {
        let mut last = anyhow!("there is no node");
        for node in &self.nodes {
            let request =
                self.http.request(method, format!("{node}{path}")).token(&self.token).timeout(timeout);
            let request = match body {
                Some(body) => request.json(body),
                None => request,
            };
            match request.send().and_then(|reply| reply.ensure_ok()) {
                Ok(reply) => return reply.json(),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

impl OperatorStats {
    /// Adds the counts of another run.
    pub(super) fn merge(&mut self, other: OperatorStats) {
        self.drains += other.drains;
        self.deploys += other.deploys;
        self.canaries += other.canaries;
        self.promotions += other.promotions;
        self.rollbacks += other.rollbacks;
        self.weighings += other.weighings;
        self.plans += other.plans;
        self.rejected += other.rejected;
    }
}

impl fmt::Display for OperatorStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OperatorStats {
            drains,
            deploys,
            canaries,
            promotions,
            rollbacks,
            weighings,
            plans,
            rejected: rejections,
        } = self;
        write!(
            f,
            "meanwhile {drains} drains, {deploys} deploys ({canaries} canaries), {promotions} promotions, {rollbacks} rollbacks, \
             {weighings} runs of a weigher, {plans} plans with moves, {rejections} refused"
        )
    }
}
