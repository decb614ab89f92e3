//! Client observations, and the invariants that must hold in every state.

use shardloom_sharding::ids::{Epoch, Position};
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::disk::CompactEntry;
use super::message::NodeNumber;
use super::state::ModelState;
use super::system::Model;

/// Records every write that the owner considers committed as observed by a client.
pub(super) fn acknowledge(state: &mut ModelState, id: NodeNumber, epoch: Epoch) {
    let epoch = epoch.0 as u8;
    let node = state.node(id);
    let commit = node.core.owner().map_or(Position(0), |owner| owner.commit());
    let entries = &node.disk.including_unsynced.cells;
    let committed_entries: Vec<CompactEntry> = entries.iter().take(commit.0 as usize).copied().collect();
    let observations = &mut state.observations;
    let mut has_new_ack = false;
    for (index, entry) in committed_entries.iter().enumerate().filter(|(_, entry)| entry.value > 0) {
        let ack = &mut observations.ack_position_and_epoch[usize::from(entry.value) - 1];
        if ack.0 == 0 {
            *ack = (index as u8 + 1, epoch);
            has_new_ack = true;
        }
    }
    if has_new_ack {
        let acked_by = observations
            .acked_by
            .iter()
            .find(|(ack_epoch, _)| *ack_epoch == epoch)
            .map(|(_, acked_by)| *acked_by);
        observations.out_of_order |=
            epoch < observations.newest_epoch || acked_by.is_some_and(|acked_by| acked_by != id);
        observations.newest_epoch = observations.newest_epoch.max(epoch);
        if acked_by.is_none() {
            observations.acked_by.push((epoch, id));
        }
    }
}

impl Model {
    /// Returns the invariant that a state violates, if any.
    pub(super) fn find_violation(&self, state: &ModelState) -> Option<String> {
        let observations = &state.observations;
        if observations.out_of_order {
            return Some(
                "(b) an acknowledgement under an older epoch after one under a newer, or by two nodes".into(),
            );
        }
        for (write_index, (position, _)) in
            observations.ack_position_and_epoch.iter().enumerate().filter(|(_, (position, _))| *position > 0)
        {
            if observations.ack_position_and_epoch[write_index + 1..]
                .iter()
                .any(|(other, _)| other == position)
            {
                return Some(format!("(a) two writes acknowledged at {position}"));
            }
        }
        for id in self.active.iter().copied() {
            let node = state.node(id);
            for other in self.active.iter().map(|id| state.node(*id)) {
                if node.state.iter().zip(&other.state).any(|(a, b)| a != b) {
                    return Some(format!("(a) node {id} has applied what another has not"));
                }
            }
            if !node.disk.including_unsynced.cells.starts_with(&node.state) {
                return Some(format!("(a) the log of node {id} lacks what it has applied"));
            }
            let Some(epoch) = node.core.serving(self.rules) else { continue };
            let may_read = !node.lease_expired || !self.rules.is_enabled(Rule::ReplyWithLease);
            for (write, (position, ack_epoch)) in observations
                .ack_position_and_epoch
                .iter()
                .enumerate()
                .filter(|(_, (position, _))| *position > 0)
            {
                let entry = node.disk.including_unsynced.cells.get(usize::from(*position) - 1);
                let has_write = entry.is_some_and(|entry| usize::from(entry.value) == write + 1);
                if !has_write && u64::from(*ack_epoch) <= epoch.0 {
                    return Some(format!("(a) node {id} serves under {epoch} without write {}", write + 1));
                }
                if !has_write && may_read {
                    return Some(format!(
                        "(c) node {id} may answer a read under {epoch} without write {}",
                        write + 1
                    ));
                }
            }
        }
        None
    }
}
