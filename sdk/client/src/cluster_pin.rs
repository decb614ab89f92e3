//! Keeps a client in one cluster, even if one of its URLs belongs to another. It uses no clock and no I/O.

use std::collections::HashMap;

use http::HeaderName;
use shardloom_sharding::ids::ClusterId;

use crate::address::Address;

/// In a request, the intended cluster. In a response, the node's cluster.
pub(crate) const CLUSTER_HEADER: HeaderName = HeaderName::from_static("shardloom-cluster");

/// The cluster that a response names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterReport {
    pub(crate) id: ClusterId,
    /// Whether the response ends the call, as a reply or a workload's error does.
    pub(crate) is_final: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterPin {
    id: Option<ClusterId>,
    /// Whether the user has set the ID.
    is_fixed: bool,
    /// The ID that each configured node reported last.
    reports: HashMap<Address, ClusterId>,
}

impl ClusterPin {
    pub(crate) fn new(id: Option<ClusterId>) -> ClusterPin {
        ClusterPin { id, is_fixed: id.is_some(), reports: HashMap::new() }
    }

    /// Returns the ID that requests carry, once it is known.
    pub(crate) fn id(&self) -> Option<ClusterId> {
        self.id
    }

    /// Records a response. Returns true if the client has switched from one disposable cluster to another,
    /// which most of the `configured` nodes now report.
    pub(crate) fn observe(&mut self, configured: &[Address], from: &Address, report: ClusterReport) -> bool {
        if configured.contains(from) && self.reports.get(from) != Some(&report.id) {
            self.reports.insert(from.clone(), report.id);
        }
        if self.id.is_none() && report.is_final {
            self.id = Some(report.id);
        }
        let votes = || configured.iter().filter(|node| self.reports.get(*node) == Some(&report.id)).count();
        let is_successor = |id: ClusterId| id != report.id && id.is_disposable() && report.id.is_disposable();
        let must_switch =
            self.id.is_some_and(is_successor) && !self.is_fixed && 2 * votes() > configured.len();
        if must_switch {
            self.id = Some(report.id);
        }
        must_switch
    }
}
