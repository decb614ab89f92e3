//! Reads a node's metrics.

use std::error::Error;
use std::str::FromStr;

use anyhow::{Context, Result};

use crate::cluster::Cluster;

impl Cluster {
    /// Returns the value of an unlabelled metric of a node.
    pub fn metric<T: FromStr<Err: Error + Send + Sync + 'static>>(
        &self,
        index: usize,
        name: &str,
    ) -> Result<T> {
        let metrics = self.admin(index, "GET", "/metrics").send()?.ensure_ok()?.text();
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let value = value.with_context(|| format!("node {index} has no metric {name}"))?;
        value.parse().with_context(|| format!("{name} is {value:?}"))
    }
}
