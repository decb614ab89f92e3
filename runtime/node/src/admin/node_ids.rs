//! Node IDs as the admin API shows them.

use shardloom_sharding::ids::NodeId;

pub(super) fn format_node_id(node: NodeId) -> String {
    node.to_string()
}

pub(super) fn format_node_ids(nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
    nodes.into_iter().map(format_node_id).collect()
}
