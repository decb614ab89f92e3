//! A deployed handler, as the cases talk to it.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::http::Reply;

use super::style::{Refusal, Style};

/// The deployed handler.
pub(super) struct Talk<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: String,
    /// The same component, deployed so that each key has state of its own.
    pub(super) objects: String,
    pub(super) style: Style,
}

impl Talk<'_> {
    /// The same with the workload whose keys have state of their own.
    pub(super) fn of_objects(&self) -> Self {
        Talk { workload: self.objects.clone(), objects: String::new(), ..*self }
    }

    pub(super) fn ask(&self, key: &str, method: &str, body: &[u8]) -> Result<Reply> {
        self.ask_with(key, method, body, &[])
    }

    pub(super) fn ask_with(
        &self,
        key: &str,
        method: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> Result<Reply> {
        let ask = self.cluster.ask(0, "POST", &self.style.path(&self.workload, key, method)).body(body);
        headers.iter().fold(ask, |ask, (name, value)| ask.header(name, value)).send()
    }

    pub(super) fn says(&self, key: &str, method: &str, body: &str, expected: &str) -> Result<()> {
        let reply = self.ask(key, method, body.as_bytes())?.good()?;
        ensure!(reply.text() == expected, "{method} answered {:?} instead of {expected:?}", reply.text());
        Ok(())
    }

    pub(super) fn refuses(
        &self,
        key: &str,
        method: &str,
        body: &str,
        kind: Refusal,
        words: &str,
    ) -> Result<()> {
        let reply = self.ask(key, method, body.as_bytes())?;
        self.style.check_refusal(&reply, kind, words).with_context(|| method.to_owned())
    }

    /// Whatever the style, it is the host that says that a guest was at fault.
    pub(super) fn faults(&self, method: &str, body: &str, code: &str) -> Result<()> {
        let problem: Value = self.ask("k", method, body.as_bytes())?.json()?;
        ensure!(
            problem["code"] == code && problem["executed"] == "rolled-back",
            "{method} answered {problem} instead of {code}"
        );
        Ok(())
    }
}
