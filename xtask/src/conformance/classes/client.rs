//! The client through which the cases call a deployed class.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{REPLY_TIMEOUT, Reply, call_path};

use crate::conformance::style::{Rejection, WorkloadStyle};
use crate::conformance::subscriber::FeedSubscriber;

/// Attempts of a case that needs a stable owner. A busy machine rarely disturbs more than one.
const ATTEMPTS_MAX: usize = 3;

pub(super) struct ClassClient<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: String,
    /// The classes of all languages, including this one.
    pub(super) workloads: &'a [String],
}

impl ClassClient<'_> {
    /// Returns a client for the deploy of this class that may address all `workloads`.
    pub(super) fn with_grants(&self) -> Self {
        self.for_workload(&format!("{}-granted", self.workload))
    }

    pub(super) fn for_workload(&self, workload: &str) -> Self {
        ClassClient { workload: workload.to_owned(), ..*self }
    }

    pub(super) fn path(&self, key: &str, method: &str) -> String {
        call_path(&self.workload, key, method)
    }

    pub(super) fn call(&self, key: &str, method: &str, body: &str) -> Result<Reply> {
        self.cluster.call(0, &self.workload, key, method, body.as_bytes())
    }

    /// Expects the JSON text `expected`, or an empty reply if that is empty.
    pub(super) fn expect(&self, key: &str, method: &str, body: &str, expected: &str) -> Result<()> {
        let reply = self.call(key, method, body)?.ensure_ok().with_context(|| format!("{method} {body}"))?;
        ensure!(
            reply.text() == expected,
            "{method} {body} returned {:?} instead of {expected:?}",
            reply.text()
        );
        let content_type = reply.header("content-type");
        ensure!(
            expected.is_empty() != (content_type == "application/json"),
            "{method} returned {content_type:?}"
        );
        Ok(())
    }

    /// Repeats a query without arguments until it returns `expected`.
    pub(super) fn wait_for(&self, key: &str, method: &str, expected: &str) -> Result<()> {
        self.cluster.wait(method, REPLY_TIMEOUT, |_| self.expect(key, method, "", expected))
    }

    pub(super) fn expect_rejection(
        &self,
        key: &str,
        method: &str,
        body: &str,
        kind: Rejection,
        message: &str,
    ) -> Result<()> {
        let reply = self.call(key, method, body)?;
        WorkloadStyle::ShardHandler
            .check_rejection(&reply, kind, message)
            .with_context(|| format!("{method} {body}"))
    }

    /// Subscribes through another node than the one that takes the calls. `params` starts with `&`, or is
    /// empty.
    pub(super) fn subscribe(&self, key: &str, method: &str, params: &str) -> Result<FeedSubscriber> {
        FeedSubscriber::open(self.cluster.node(1).addresses.http, &(self.path(key, method) + params))
    }

    /// Runs a case that a new epoch would disturb, because that drops resident objects and retries calls. If
    /// the case fails and the epoch has changed, it runs again. `check` receives a fresh key each time.
    pub(super) fn in_one_epoch(&self, name: &str, check: impl Fn(&str) -> Result<()>) -> Result<()> {
        let owner = || anyhow::Ok(self.call(name, "visit", "")?.owner_and_epoch());
        for attempt in 1..ATTEMPTS_MAX {
            let (before, result) = (owner()?, check(&format!("{name}/{attempt}")));
            if result.is_ok() || owner()? == before {
                return result;
            }
        }
        check(&format!("{name}/{ATTEMPTS_MAX}"))
    }

    /// Returns the deployed workload as the HTTP API describes it.
    pub(super) fn describe(&self) -> Result<Value> {
        self.cluster.admin(0, "GET", &format!("/v1/workloads/{}", self.workload)).send()?.ensure_ok()?.json()
    }
}
