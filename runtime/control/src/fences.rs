//! Write fences, which make a workload or the whole cluster read-only for handlers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The fences in force, each with its ID. Only an operator lifts a fence, so it
/// outlasts deploys, undeploys and restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fences {
    pub cluster: Option<u64>,
    pub workloads: BTreeMap<String, u64>,
}

impl Fences {
    pub fn covers(&self, workload: &str) -> bool {
        self.cluster.is_some() || self.workloads.contains_key(workload)
    }
}
