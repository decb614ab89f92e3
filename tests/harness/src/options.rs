//! Cluster configuration.

use std::path::PathBuf;

use anyhow::Result;

use crate::mount::DiskKind;
use crate::network::Network;

/// The configuration of a test cluster.
pub struct ClusterOptions {
    pub nodes: usize,
    pub shards: u32,
    /// Replicas per shard.
    pub replicas: u32,
    pub disks: DiskKind,
    pub network: Network,
    /// The binary for every node. `None` selects the binary under test.
    pub binary: Option<PathBuf>,
    /// Extra flags for every node.
    pub flags: Vec<String>,
    /// Extra flags for the node that bootstraps the cluster.
    pub bootstrap_flags: Vec<String>,
    /// Called as each node starts.
    pub progress: Box<dyn Fn(&str)>,
}

impl ClusterOptions {
    /// Returns the options for `nodes` nodes with few shards, on their own loopback network.
    pub fn new(nodes: usize) -> Result<Self> {
        Ok(Self {
            nodes,
            shards: 64,
            replicas: 3,
            disks: DiskKind::default(),
            network: Network::loopback()?,
            binary: None,
            flags: Vec::new(),
            bootstrap_flags: Vec::new(),
            progress: Box::new(|_| {}),
        })
    }
}
