//! Tracks the control log entries that each member has acknowledged. Other nodes may rely on these entries,
//! so a node that restarts from an older copy of its disk and lacks some must not participate.
//!
//! A leader records acknowledgements and keeps them until its process exits, even after losing leadership. A
//! starting node queries all peers. Only committed entries count, because a later leader may have truncated
//! uncommitted ones. Only entries on the node's current disk count, because a node that lost its logs
//! legitimately starts over with a new disk. A leader's own entries are not recorded, because they can commit
//! before they reach its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::{DiskId, NodeId};
use tokio::time::{Instant, timeout_at};

use super::applied::SharedAppliedState;
use super::config::LogId;
use crate::nodes::join::ATTACH_WAIT;
use crate::nodes::peers::Peers;

/// How long a starting node waits for further responses after the first. This limits the startup delay when
/// peers are down.
const OTHERS_WAIT: Duration = Duration::from_millis(300);

/// The acknowledgements that this process received while it was the leader.
#[derive(Debug)]
pub struct AckTracker {
    applied: Arc<SharedAppliedState>,
    members: Mutex<BTreeMap<NodeId, (DiskId, LogId)>>,
}

impl AckTracker {
    /// Creates an empty tracker. `applied` provides each member's disk.
    pub fn new(applied: Arc<SharedAppliedState>) -> AckTracker {
        AckTracker { applied, members: Mutex::default() }
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, (DiskId, LogId)>> {
        self.members.lock()
    }

    /// Returns a member's disk, if known. Call this before sending the request, because a later disk has not
    /// acknowledged it.
    pub(super) fn disk_of(&self, node: NodeId) -> Option<DiskId> {
        Some(self.applied.read().control.as_ref()?.members.get(&node)?.disk)
    }

    /// Records that a member has all entries up to `committed` on `disk`.
    pub(super) fn record(&self, node: NodeId, disk: DiskId, committed: LogId) {
        let mut members = self.members();
        let known_ack = members.entry(node).or_insert((disk, committed));
        *known_ack = if known_ack.0 == disk { (disk, known_ack.1.max(committed)) } else { (disk, committed) };
    }

    /// Handles a member's request for the newest entry that it has acknowledged.
    pub fn handle_request(&self, sender: NodeId, body: &Bytes) -> Result<Bytes, EnvelopeError> {
        let disk: DiskId = envelope::decode(MessageKind::Acknowledged, body)?;
        let known_ack = self
            .members()
            .get(&sender)
            .filter(|(known_disk, _)| *known_disk == disk)
            .map(|(_, entry)| *entry);
        envelope::encode(MessageKind::AcknowledgedReply, &known_ack)
    }
}

/// Queries all peers for the newest entry that this node has acknowledged from `disk`. Returns `None` if no
/// peer knows.
///
/// # Cancel safety
///
/// Cancel safe.
pub(crate) async fn query_peers(peers: &Peers, disk: DiskId) -> Option<LogId> {
    let body = envelope::encode(MessageKind::Acknowledged, &disk).ok()?;
    let requests =
        peers.known().into_iter().map(|node| peers.request_control(node, body.clone(), ATTACH_WAIT));
    let mut requests: FuturesUnordered<_> = requests.collect();
    let (mut deadline, mut newest) = (Instant::now() + ATTACH_WAIT, None);
    while let Ok(Some(response)) = timeout_at(deadline, requests.next()).await {
        let Ok(response) = response else { continue };
        deadline = deadline.min(Instant::now() + OTHERS_WAIT);
        let known_ack = envelope::decode::<Option<LogId>>(MessageKind::AcknowledgedReply, &response);
        newest = newest.max(known_ack.ok().flatten());
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{AppliedState, log_id};

    const NODE: NodeId = NodeId(7);

    fn entry(term: u64, index: u64) -> LogId {
        log_id(term, NodeId(1), index)
    }

    fn query(tracker: &AckTracker, disk: DiskId) -> Option<LogId> {
        let request = envelope::encode(MessageKind::Acknowledged, &disk).unwrap();
        envelope::decode(MessageKind::AcknowledgedReply, &tracker.handle_request(NODE, &request).unwrap())
            .unwrap()
    }

    #[test]
    fn reports_newest_ack_per_disk() {
        let tracker = AckTracker::new(Arc::new(SharedAppliedState::new(AppliedState::default())));
        assert_eq!(query(&tracker, DiskId(1)), None);
        tracker.record(NODE, DiskId(1), entry(2, 9));
        tracker.record(NODE, DiskId(1), entry(2, 8));
        assert_eq!(
            query(&tracker, DiskId(1)),
            Some(entry(2, 9)),
            "an old copy that answers takes nothing back"
        );
        tracker.record(NODE, DiskId(2), entry(3, 4));
        assert_eq!((query(&tracker, DiskId(1)), query(&tracker, DiskId(2))), (None, Some(entry(3, 4))));
    }

    #[test]
    fn encoding_is_stable() {
        assert_eq!(&envelope::encode(MessageKind::Acknowledged, &DiskId(5)).unwrap()[..4], b"SL\x01\x13");
        let reply = envelope::encode(MessageKind::AcknowledgedReply, &Some(entry(3, 4))).unwrap();
        assert_eq!(&reply[..], b"SL\x01\x14\x01\x03\x01\x04");
    }
}
