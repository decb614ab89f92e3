//! The oracle, which observes all nodes and checks the invariants: acknowledged writes keep their log
//! positions and are visible to reads, and only one node serves a shard at a time.

use std::collections::{BTreeMap, BTreeSet};

use shardloom_sharding::ids::{Epoch, NodeId, Position, ShardId};
use shardloom_sharding::protocol::messages::ShardEpoch;

use super::disk::EntryValue;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

impl From<shardloom_objects::StateError> for Violation {
    fn from(error: shardloom_objects::StateError) -> Violation {
        Violation(error.to_string())
    }
}

/// The state that a client could have observed when it sent a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Invocation {
    /// The newest epoch in which the shard had replied.
    epoch: Epoch,
    /// The number of required values at that time.
    required: usize,
}

#[derive(Clone, Debug, Default)]
struct ShardHistory {
    /// Values that were acknowledged to or read by a client, in reply order. Each has its position and the
    /// epoch of the first reply that depended on it.
    required: Vec<(Position, u64, Epoch)>,
    by_position: BTreeMap<Position, u64>,
    /// The node that replied in each epoch.
    responders: BTreeMap<Epoch, NodeId>,
    /// The value that was applied at each position, on any node.
    applied: Vec<EntryValue>,
    /// The IDs of the writes in `applied`.
    executed: BTreeSet<u64>,
}

/// The observed history of a run.
#[derive(Clone, Debug)]
pub(super) struct Oracle {
    shards: Vec<ShardHistory>,
    /// The number of replies to writes and to reads.
    pub(super) replies: (u64, u64),
}

impl Oracle {
    pub(super) fn new(shard_count: u32) -> Oracle {
        Oracle { shards: vec![ShardHistory::default(); shard_count as usize], replies: (0, 0) }
    }

    /// Records the observable state at the time a client sends a request.
    pub(super) fn invoked(&self, shard: ShardId) -> Invocation {
        let history = &self.shards[shard.index()];
        let epoch = history.responders.last_key_value().map_or(Epoch(0), |(epoch, _)| *epoch);
        Invocation { epoch, required: history.required.len() }
    }

    fn check_responder(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        node: NodeId,
        invocation: Invocation,
    ) -> Result<(), Violation> {
        let history = &mut self.shards[shard.index()];
        if epoch < invocation.epoch {
            let newer = invocation.epoch;
            return Err(Violation(format!(
                "(b) shard {shard}: {node} answers under {epoch} what was sent after a reply under {newer}"
            )));
        }
        let first = *history.responders.entry(epoch).or_insert(node);
        if first != node {
            return Err(Violation(format!("(b) shard {shard}: {first} and {node} answer under {epoch}")));
        }
        Ok(())
    }

    fn require(
        &mut self,
        shard: ShardId,
        position: Position,
        id: u64,
        epoch: Epoch,
    ) -> Result<(), Violation> {
        let history = &mut self.shards[shard.index()];
        match history.by_position.get(&position) {
            Some(other) if *other != id => {
                return Err(Violation(format!(
                    "(a) shard {shard}: {other} and {id} were both acknowledged at {position}"
                )));
            }
            Some(_) => {}
            None => {
                history.by_position.insert(position, id);
                history.required.push((position, id, epoch));
            }
        }
        Ok(())
    }

    /// Records and checks an acknowledged write.
    pub(super) fn check_write(
        &mut self,
        ShardEpoch { shard, epoch }: ShardEpoch,
        node: NodeId,
        position: Position,
        id: u64,
        invocation: Invocation,
    ) -> Result<(), Violation> {
        self.replies.0 += 1;
        self.check_responder(shard, epoch, node, invocation)?;
        self.require(shard, position, id, epoch)
    }

    /// Records and checks a read that returned `visible_values`. Fails if a value that a client already knew
    /// of is missing.
    pub(super) fn check_read(
        &mut self,
        ShardEpoch { shard, epoch }: ShardEpoch,
        node: NodeId,
        visible_values: &[EntryValue],
        invocation: Invocation,
    ) -> Result<(), Violation> {
        self.replies.1 += 1;
        self.check_responder(shard, epoch, node, invocation)?;
        for (position, id, _) in &self.shards[shard.index()].required[..invocation.required] {
            let actual = visible_values.get(position.0 as usize - 1).copied().flatten();
            if actual != Some(*id) {
                return Err(Violation(format!(
                    "(c) shard {shard}: a read at {node} under {epoch} finds {actual:?} at {position}, not {id}"
                )));
            }
        }
        for (i, id) in visible_values.iter().enumerate() {
            if let Some(id) = id {
                self.require(shard, Position(i as u64 + 1), *id, epoch)?;
            }
        }
        Ok(())
    }

    /// Checks that a node that starts serving a shard with the log `visible_values` has every acknowledged
    /// write.
    pub(super) fn check_serving(
        &self,
        ShardEpoch { shard, epoch }: ShardEpoch,
        node: NodeId,
        visible_values: &[EntryValue],
    ) -> Result<(), Violation> {
        let history = &self.shards[shard.index()];
        for (position, id, since) in &history.required {
            let actual = visible_values.get(position.0 as usize - 1).copied().flatten();
            if *since <= epoch && actual != Some(*id) {
                return Err(Violation(format!(
                    "(a) shard {shard}: {node} serves under {epoch} with {actual:?} at {position}, not {id}"
                )));
            }
        }
        Ok(())
    }

    /// Records that a node applied `values`, starting at index `start`. Fails if another node applied a
    /// different value at the same position, or if a write appears at two positions.
    pub(super) fn check_applied(
        &mut self,
        shard: ShardId,
        node: NodeId,
        start: usize,
        values: &[EntryValue],
    ) -> Result<(), Violation> {
        let history = &mut self.shards[shard.index()];
        for (i, value) in values.iter().enumerate() {
            match history.applied.get(start + i) {
                Some(known_value) if known_value != value => {
                    let position = start + i + 1;
                    return Err(Violation(format!(
                        "(a) shard {shard}: {node} applies {value:?} at {position} where another applied {known_value:?}"
                    )));
                }
                Some(_) => {}
                None => {
                    history.applied.push(*value);
                    if let Some(id) = value
                        && !history.executed.insert(*id)
                    {
                        let position = start + i + 1;
                        return Err(Violation(format!(
                            "(d) shard {shard}: {id} is executed again at {position}"
                        )));
                    }
                }
            }
        }
        Ok(())
    }
}
