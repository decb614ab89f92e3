//! The client of one counter object.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::http::{HttpClient, Reply, call_path};
use shardloom_harness::until;

/// The guest that is deployed, and its workload name.
pub(super) const WORKLOAD: &str = "counter";
/// The time for which a call is retried, which is far longer than a failover takes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Counter {
    pub(super) key: &'static str,
    /// The number of additions that the cluster has acknowledged.
    pub(super) count: u64,
    /// The ID of the node that ran the last call.
    pub(super) node: String,
    http: HttpClient,
    /// The URLs of all nodes. The first gets the next call.
    urls: Vec<String>,
}

impl Counter {
    pub(super) fn new(key: &'static str, urls: Vec<String>) -> Counter {
        Counter { key, count: 0, node: String::new(), http: HttpClient::new(), urls }
    }

    /// Adds one, and checks that the object has counted this call and every earlier one exactly once.
    pub(super) fn add(&mut self) -> Result<()> {
        let expected = self.count + 1;
        let reply = until("a reply", RETRY_TIMEOUT, || self.send(expected))?;
        ensure!(reply.text() == expected.to_string(), "{} has {}, not {expected}", self.key, reply.text());
        self.count = expected;
        self.node = reply.owner_and_epoch().context("the reply does not identify its node")?.node;
        Ok(())
    }

    /// Sends a call to the next node. A retry has the same idempotency key, so it cannot add twice.
    fn send(&mut self, number: u64) -> Result<Reply> {
        self.urls.rotate_left(1);
        let url = format!("{}{}", self.urls[0], call_path(WORKLOAD, self.key, "add"));
        let request = self.http.request("POST", url).header("idempotency-key", &number.to_string());
        request.body("1").send()?.ensure_ok()
    }
}
