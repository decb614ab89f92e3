//! The client through which the cases call a deployed handler.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::{REPLY_TIMEOUT, Reply};

use super::CALL_TIMEOUT;
use super::style::{Rejection, WorkloadStyle};

pub(super) struct HandlerClient<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: String,
    /// The name of the same component deployed with object scope.
    pub(super) object_workload: String,
    pub(super) style: WorkloadStyle,
}

impl HandlerClient<'_> {
    /// Returns a client for the object-scoped workload.
    pub(super) fn with_object_scope(&self) -> Self {
        HandlerClient { workload: self.object_workload.clone(), object_workload: String::new(), ..*self }
    }

    pub(super) fn call(&self, key: &str, method: &str, body: &[u8]) -> Result<Reply> {
        self.call_with_headers(key, method, body, &[])
    }

    pub(super) fn call_with_headers(
        &self,
        key: &str,
        method: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> Result<Reply> {
        let request =
            self.cluster.request(0, "POST", &self.style.path(&self.workload, key, method)).body(body);
        let request = request.timeout(CALL_TIMEOUT + REPLY_TIMEOUT);
        headers.iter().fold(request, |request, (name, value)| request.header(name, value)).send()
    }

    pub(super) fn expect_reply(&self, key: &str, method: &str, body: &str, expected: &str) -> Result<()> {
        let reply = self.call(key, method, body.as_bytes())?.ensure_ok()?;
        ensure!(reply.text() == expected, "{method} answered {:?} instead of {expected:?}", reply.text());
        Ok(())
    }

    pub(super) fn expect_rejection(
        &self,
        key: &str,
        method: &str,
        body: &str,
        kind: Rejection,
        message: &str,
    ) -> Result<()> {
        let reply = self.call(key, method, body.as_bytes())?;
        self.style.check_rejection(&reply, kind, message).with_context(|| method.to_owned())
    }

    /// Expects a guest fault, which the host reports in the same way for both styles.
    pub(super) fn expect_fault(&self, method: &str, body: &str, code: &str) -> Result<()> {
        let problem: Value = self.call("k", method, body.as_bytes())?.json()?;
        ensure!(
            problem["code"] == code && problem["executed"] == "rolled-back",
            "{method} answered {problem} instead of {code}"
        );
        Ok(())
    }
}
