//! The queue of simulation events, ordered by time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use shardloom_sharding::ids::{Boot, NodeId, ShardId, Term};
use shardloom_sharding::protocol::messages::{PeerMessage, ShardEpoch};
use shardloom_sharding::protocol::node::SentRange;
use shardloom_sharding::protocol::record::WriteSeq;
use shardloom_sharding::protocol::timing::Time;

use super::disk::DiskSnapshot;

/// A message between nodes.
#[derive(Clone, Debug)]
pub(super) enum WireMessage {
    /// A protocol message.
    Peer(PeerMessage),
    Snapshot(ShardEpoch, DiskSnapshot),
    /// A heartbeat from the leader of a term, with the send time on the leader's clock.
    Heartbeat(Term, Time),
    /// The reply to a heartbeat, with the time since the sender last heard from a leader of an earlier term.
    HeartbeatAck(Term, Time, Duration),
}

/// A scheduled simulation event.
#[derive(Clone, Debug)]
pub(super) enum ClusterEvent {
    /// A process's periodic tick.
    Tick(NodeId, Boot),
    /// A process reports the large ranges that it has sent to a node.
    AppendsSent(NodeId, Boot, NodeId, Vec<SentRange>),
    /// A message arrives.
    Deliver(NodeId, NodeId, WireMessage),
    /// A disk sync completes.
    Synced(NodeId, Boot, WriteSeq),
    /// A process applies new entries of the control log.
    Apply(NodeId, Boot),
    /// These shards have no more calls in flight.
    Drained(NodeId, Boot, Vec<ShardId>),
    /// A process makes some state durable and truncates its log.
    Checkpoint(NodeId),
    /// A process learns that it is no longer the leader.
    Depose(NodeId, Boot, Term),
    /// The leader of a term starts or continues a change of voters.
    ChangeVoters(NodeId, Term),
    /// The leader sends heartbeats.
    Heartbeat,
    /// A periodic check that starts an election if there is no leader.
    Election,
    /// The next write to the control log completes.
    Decide,
    /// A client sends a request.
    Client,
    /// A fault is injected.
    Fault,
    /// A node starts.
    Start(NodeId),
    /// A paused node resumes.
    Resume(NodeId),
    /// Cut links are restored.
    RestoreLinks(Vec<(NodeId, NodeId)>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct EventQueue {
    order: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, ClusterEvent>,
    count: u64,
}

impl EventQueue {
    pub(super) fn push(&mut self, due_time: u64, event: ClusterEvent) {
        self.count += 1;
        self.order.push(Reverse((due_time, self.count)));
        self.events.insert(self.count, event);
    }

    pub(super) fn pop(&mut self) -> Option<(u64, ClusterEvent)> {
        loop {
            let Reverse((due_time, number)) = self.order.pop()?;
            if let Some(event) = self.events.remove(&number) {
                return Some((due_time, event));
            }
        }
    }

    /// Drops the events of a node's process, because a later process will reuse its boot number.
    pub(super) fn remove_node_events(&mut self, id: NodeId) {
        let is_for_node = |event: &ClusterEvent| match event {
            ClusterEvent::Tick(node, _)
            | ClusterEvent::Synced(node, _, _)
            | ClusterEvent::Apply(node, _)
            | ClusterEvent::AppendsSent(node, ..)
            | ClusterEvent::Drained(node, _, _)
            | ClusterEvent::Checkpoint(node)
            | ClusterEvent::Start(node)
            | ClusterEvent::Depose(node, _, _) => *node == id,
            _ => false,
        };
        self.events.retain(|_, event| !is_for_node(event));
    }
}
