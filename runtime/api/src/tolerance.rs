//! Fault tolerance as the API reports it, now and after the removal of a node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_sharding::tolerance::{Candidate, Tolerance, Topology};

use crate::nodes::{Node, NodeState};

/// The failures that the cluster can survive, in addition to the nodes that are already down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FaultTolerance {
    /// The number of simultaneous node failures that the cluster is guaranteed to survive.
    pub node_failures: usize,
    /// The number of shards that one more failure can make unavailable.
    pub shards_at_risk: usize,
    /// The zones whose loss stops the cluster or some shards. Nodes without a zone share the empty name.
    pub critical_zones: Vec<String>,
}

impl From<&Tolerance> for FaultTolerance {
    fn from(tolerance: &Tolerance) -> FaultTolerance {
        FaultTolerance {
            node_failures: tolerance.node_failures,
            shards_at_risk: tolerance.shards_at_risk,
            critical_zones: tolerance.critical_zones.keys().cloned().collect(),
        }
    }
}

/// Formats zones for a message, such as "zone a or zone b".
pub fn any_zone<'a>(zones: impl IntoIterator<Item = &'a String>) -> String {
    let name = |zone: &String| match zone.as_str() {
        "" => "the nodes without a zone".to_owned(),
        zone => format!("zone {zone}"),
    };
    zones.into_iter().map(name).collect::<Vec<_>>().join(" or ")
}

/// Describes the fault tolerance that is lost by draining or removing the node `id`, once all moves have
/// finished. Returns `None` if nothing is lost, or if the node is already draining.
pub fn removal_warning(nodes: &[Node], replicas: u32, id: &str) -> Option<String> {
    let replicas = replicas as usize;
    let is_active = |node: &&Node| !matches!(node.state, NodeState::Draining | NodeState::Pending);
    let mut members: Vec<&Node> = nodes.iter().filter(is_active).collect();
    let before = project(&members, replicas);
    members.remove(members.iter().position(|node| node.id == id)?);
    let after = project(&members, replicas);

    let mut losses = Vec::new();
    let live = members.iter().filter(|node| node.state != NodeState::Silent).count();
    if after.voter_failures == 0 {
        losses.push(match live {
            0 => "no live node is left".to_owned(),
            1 => "one live node is left, and its failure would stop the cluster".to_owned(),
            _ => format!("{live} live nodes are left, and one more failure can stop the cluster"),
        });
    } else if after.node_failures < before.node_failures {
        let (before, after) = (before.node_failures, after.node_failures);
        losses.push(format!("the cluster survives {after} node failure(s) instead of {before}"));
    }
    let is_new = |zone: &&String| !before.critical_zones.contains_key(*zone);
    let zones = any_zone(after.critical_zones.keys().filter(is_new));
    if !zones.is_empty() {
        losses.push(format!("the loss of {zones} can stop the cluster or some of its shards"));
    }
    if live < replicas {
        losses.push(format!("each shard can have only {live} of {replicas} replicas"));
    }
    (!losses.is_empty()).then(|| losses.join("; "))
}

fn project(members: &[&Node], replicas: usize) -> Tolerance {
    let live = members.iter().filter(|node| node.state != NodeState::Silent);
    let candidates: Vec<Candidate<'_>> =
        live.map(|node| Candidate { zone: &node.zone, stores_replicas: node.capacity > 0 }).collect();
    Topology::projected(&candidates, replicas).tolerance()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one live node per letter, which names its zone. Node IDs start at 0.
    fn nodes(zones: &str) -> Vec<Node> {
        let node = |(id, zone): (usize, char)| Node {
            id: id.to_string(),
            zone: zone.into(),
            state: NodeState::Live,
            capacity: 100,
            ..Node::default()
        };
        zones.chars().enumerate().map(node).collect()
    }

    #[test]
    fn warns_about_lost_node_tolerance() {
        let warning = removal_warning(&nodes("aaa"), 3, "0").unwrap();
        assert!(warning.contains("one more failure") && warning.contains("2 of 3 replicas"), "{warning}");
        assert_eq!(removal_warning(&nodes("aaaa"), 3, "0"), None);
        let warning = removal_warning(&nodes("aa"), 1, "1").unwrap();
        assert!(warning.contains("one live node") && !warning.contains("replicas"), "{warning}");
        let warning = removal_warning(&nodes("aaaaa"), 5, "0").unwrap();
        assert!(warning.contains("1 node failure(s) instead of 2"), "{warning}");
    }

    #[test]
    fn names_the_zone_that_becomes_critical() {
        let warning = removal_warning(&nodes("aabc"), 3, "3").unwrap();
        assert!(warning.contains("the loss of zone a can"), "{warning}");
        assert_eq!(removal_warning(&nodes("aabc"), 3, "0"), None);
    }

    #[test]
    fn ignores_unreachable_and_draining_nodes() {
        let mut nodes = nodes("aaaa");
        for state in [NodeState::Silent, NodeState::Draining] {
            nodes[3].state = state;
            assert!(removal_warning(&nodes, 2, "0").is_some(), "{state}");
        }
        assert_eq!(removal_warning(&nodes, 3, "3"), None, "it is already draining");
    }
}
