//! Checks that a node that reports itself ready serves every key.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::clients::run_clients;
use shardloom_harness::http::call_path;
use shardloom_harness::{Cluster, HttpClient};

/// The time within which a ready node serves every key when a node or a link fails.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Half of the keys get calls with streamed bodies, which take another path between nodes.
pub(crate) const KEYS: usize = 12;
/// A node that answers `/readyz` later is not ready.
const READINESS_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(250);

pub(crate) fn deploy(cluster: &Cluster) -> Result<()> {
    cluster.deploy("counter", "probe", &["--state-scope=object", "--callers=token"])?;
    cluster.deploy("web-stream", "stream", &["--state-scope=object", "--key-from=header:x-key", "--stream"])
}

/// A client with a valid token, which calls through one node.
pub(crate) struct Probe {
    node: usize,
    url: String,
    token: String,
    http: HttpClient,
}

impl Probe {
    pub(crate) fn for_each_node(cluster: &Cluster) -> Vec<Probe> {
        let probe = |(node, url)| Probe {
            node,
            url,
            token: cluster.token().to_owned(),
            http: HttpClient::with_connections(1),
        };
        cluster.urls().into_iter().enumerate().map(probe).collect()
    }

    pub(crate) fn is_ready(&self) -> bool {
        let request = self.http.request("GET", format!("{}/readyz", self.url)).timeout(READINESS_TIMEOUT);
        request.send().is_ok_and(|reply| reply.status == 200)
    }

    /// Writes once, and returns the error, if any. Fails if the error tells the client not to retry.
    pub(crate) fn write(&self, key: usize, timeout: Duration) -> Result<Option<String>> {
        let name = format!("key-{key}");
        let path = if key.is_multiple_of(2) {
            call_path("probe", &name, "add")
        } else {
            "/w/stream/count".to_owned()
        };
        let request = self
            .http
            .request("POST", self.url.clone() + &path)
            .token(&self.token)
            .header("x-key", &name)
            .body("1");
        let request = request.header("shardloom-timeout-ms", &timeout.as_millis().max(1).to_string());
        let reply = match request.timeout(timeout + READINESS_TIMEOUT).send() {
            Ok(reply) if reply.status == 200 => return Ok(None),
            Ok(reply) => reply,
            Err(error) => return Ok(Some(format!("{error:#}"))),
        };
        let problem: Value = reply.json()?;
        // A streamed call that meets a moving shard is rolled back, and `retryable` is then always false.
        let is_transient = problem["retryable"] == true
            || problem["code"] == "resharding"
            || problem["executed"] == "unknown";
        ensure!(is_transient, "node-{} permanently rejects a valid call: {problem}", self.node + 1);
        Ok(Some(reply.text()))
    }

    /// Retries a write until it succeeds, or the node is no longer ready.
    fn check_served(&self, key: usize, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        while let Some(error) = self.write(key, deadline.saturating_duration_since(Instant::now()))? {
            if !self.is_ready() {
                break;
            }
            thread::sleep(RETRY_DELAY);
            ensure!(
                Instant::now() < deadline,
                "node-{} is ready, but has not served key-{key} within {timeout:?}: {error}",
                self.node + 1
            );
        }
        Ok(())
    }
}

/// Writes all keys through all ready nodes at once.
pub(crate) fn check_ready_nodes_serve(cluster: &Cluster, timeout: Duration) -> Result<()> {
    let check = |probe: Probe| {
        let keys = if probe.is_ready() { KEYS } else { 0 };
        run_clients(0..keys, |key| probe.check_served(key, timeout))
    };
    run_clients(Probe::for_each_node(cluster), check).map(drop)
}
