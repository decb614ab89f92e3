//! Write fences, which make a workload or the cluster read-only for handlers. They need format level 11.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Deployer};

use crate::endpoint::EndpointScope::{Cluster, Workload};
use crate::endpoint::{Endpoint, Verb};

const WORKLOAD_PATH: &str = "/v1/workloads/{name}/fence";
const CLUSTER_PATH: &str = "/v1/admin/fence";

/// Fences a workload. After a successful response, no write of its handlers commits.
pub const FENCE: Endpoint<(), (), Fences> =
    Endpoint::new(Verb::Put, WORKLOAD_PATH, Deployer, Workload, "Make a workload read-only");
/// Lifts a workload's own fence.
pub const UNFENCE: Endpoint<(), (), Fences> =
    Endpoint::new(Verb::Delete, WORKLOAD_PATH, Deployer, Workload, "Lift a workload's write fence");
/// Fences all workloads, including those that are deployed later.
pub const FENCE_CLUSTER: Endpoint<(), (), Fences> =
    Endpoint::new(Verb::Put, CLUSTER_PATH, Admin, Cluster, "Make all workloads read-only");
/// Lifts the cluster's fence. The fences of individual workloads remain.
pub const UNFENCE_CLUSTER: Endpoint<(), (), Fences> =
    Endpoint::new(Verb::Delete, CLUSTER_PATH, Admin, Cluster, "Lift the cluster's write fence");

/// Write fences, each with a random ID that lasts until it is lifted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Fences {
    /// The fence of the whole cluster, if there is one.
    pub cluster: Option<u64>,
    /// The fences of individual workloads.
    pub workloads: BTreeMap<String, u64>,
}

impl Fences {
    pub fn is_empty(&self) -> bool {
        *self == Fences::default()
    }

    pub fn covers(&self, workload: &str) -> bool {
        self.cluster.is_some() || self.workloads.contains_key(workload)
    }

    /// Removes the fences that were lifted before the same cluster reported `later`.
    pub fn retain_held(&mut self, later: &Fences) {
        self.cluster = self.cluster.filter(|_| self.cluster == later.cluster);
        self.workloads.retain(|name, since| later.workloads.get(name) == Some(since));
    }

    /// Returns whether one fence has covered a workload ever since the same cluster reported `earlier`.
    pub fn has_held_since(&self, earlier: &Fences, workload: &str) -> bool {
        let own = self.workloads.get(workload);
        self.cluster.is_some() && self.cluster == earlier.cluster
            || own.is_some() && own == earlier.workloads.get(workload)
    }
}

impl From<&shardloom_control::Fences> for Fences {
    fn from(fences: &shardloom_control::Fences) -> Fences {
        Fences { cluster: fences.cluster, workloads: fences.workloads.clone() }
    }
}
