//! Messages in the model's network.

use shardloom_sharding::ids::{DiskId, Epoch, Position, Replica, Tail};
use shardloom_sharding::protocol::log::LogIndex;

use super::disk::CompactEntry;

/// A node number.
pub(super) type NodeNumber = u8;

/// A message that has been sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ModelMessage {
    Append {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        previous: Tail,
        cells: Vec<CompactEntry>,
        commit: Position,
    },
    Matched {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        position: Position,
    },
    Mismatch {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        log: LogIndex,
    },
    Fetch {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        disk: DiskId,
        log: LogIndex,
    },
    Fetched {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        previous: Tail,
        cells: Vec<CompactEntry>,
        tail: Tail,
    },
    Snapshot {
        to: NodeNumber,
        from: NodeNumber,
        epoch: Epoch,
        base: Tail,
        cells: Vec<CompactEntry>,
    },
    SealAck {
        from: NodeNumber,
        epoch: Epoch,
        tail: Tail,
    },
    Confirm {
        epoch: Epoch,
    },
}

/// Returns a node's replica.
pub(super) fn replica(id: NodeNumber) -> Replica {
    use shardloom_sharding::ids::NodeId;
    Replica { node: NodeId(u64::from(id)), disk: DiskId(u64::from(id)) }
}
