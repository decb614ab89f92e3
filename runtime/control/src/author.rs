//! The author of a command.

use std::fmt;

use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::NodeId;

/// The token or node that issued a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// The holder of the named token.
    Token(String),
    /// A node, acting on its own initiative.
    Node(NodeId),
}

impl fmt::Display for Author {
    /// Token names contain no spaces, so a token cannot be mistaken for a node.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Author::Token(name) => f.write_str(name),
            Author::Node(node) => write!(f, "node {node}"),
        }
    }
}
