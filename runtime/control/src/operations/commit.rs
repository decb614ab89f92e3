//! Commits the proposed change of some shards (rule 3).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use shardloom_sharding::ids::{Epoch, NodeId, ShardId, Term};
use shardloom_sharding::map::ShardMap;
use shardloom_sharding::protocol::control::Assignment;

use crate::events::{Event, ShardMove, ranges};
use crate::level::FormatLevel;
use crate::operation::{ApplyContext, AuditSummary, Operation};
use crate::outcome::{ControlOutcome, ControlRejection};
use crate::state::ControlState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The epoch of the proposal.
    pub epoch: Epoch,
    /// The term in which this was decided. The entry has no effect in any other term.
    pub term: Term,
    pub shards: Vec<ShardId>,
}

impl Operation for Commit {
    fn level(&self) -> FormatLevel {
        FormatLevel(1)
    }

    fn apply(
        &self,
        state: &mut ControlState,
        context: &mut ApplyContext,
    ) -> Result<ControlOutcome, ControlRejection> {
        let Commit { epoch, term: decided_in, shards } = self;
        let committed = |shard: &ShardId| (*shard, state.shards.row(*shard).committed);
        let before: BTreeMap<ShardId, Assignment> = shards.iter().map(committed).collect();
        context.changed = state.shards.apply_commit(context.term, *decided_in, *epoch, shards);
        for shard in &context.changed {
            let after = state.shards.row(*shard).committed;
            state.history.record_commit(context.index, *shard, &before[shard], &after);
        }
        if let Some(event) = shards_moved_event(*epoch, &before, state.shards.committed(), &context.changed) {
            state.record_event(context.index, event);
        }
        Ok(ControlOutcome::Done)
    }

    fn audit_summary(&self) -> Option<AuditSummary> {
        None
    }
}

/// Returns the event that lists the old and new owners of the changed shards, or `None` if no shard changed.
fn shards_moved_event(
    epoch: Epoch,
    before: &BTreeMap<ShardId, Assignment>,
    after: &ShardMap,
    changed_shards: &[ShardId],
) -> Option<Event> {
    let mut by_owners: BTreeMap<(Option<NodeId>, Option<NodeId>), Vec<ShardId>> = BTreeMap::new();
    for shard in changed_shards {
        let old_owner = before.get(shard).and_then(|before| before.owner);
        by_owners.entry((old_owner, after.owner(*shard))).or_default().push(*shard);
    }
    let moves: Vec<ShardMove> = by_owners
        .into_iter()
        .map(|((old_owner, to), shards)| ShardMove { from: old_owner, to, shards: ranges(shards) })
        .collect();
    (!moves.is_empty()).then_some(Event::ShardsMoved { epoch, moves })
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::change::Change;
    use shardloom_sharding::ids::{DiskId, Replica};
    use shardloom_sharding::map_codec::encode_changes;

    use super::*;
    use crate::command::ControlCommand;
    use crate::events::ShardRange;
    use crate::operations::*;

    fn bootstrapped() -> Option<ControlState> {
        let mut state = None;
        let bootstrap = ControlCommand::Found(Box::new(BootstrapConfig::example()));
        ControlState::apply(&mut state, 1, Term(1), bootstrap).0.unwrap();
        state
    }

    fn events(state: &Option<ControlState>, since_index: u64) -> Vec<(u64, Event)> {
        state.as_ref().unwrap().events.after(since_index, usize::MAX).events
    }

    fn propose(shards: &[u32], base: u64, node: u64) -> ControlCommand {
        let replica = Replica { node: NodeId(node), disk: DiskId(100 + node) };
        let change = |shard: &u32| Change {
            shard: ShardId(*shard),
            base: Epoch(base),
            owner: NodeId(node),
            replicas: [replica].into_iter().collect(),
        };
        let changes: Vec<Change> = shards.iter().map(change).collect();
        ControlCommand::Propose(Propose {
            changes: encode_changes(&changes).unwrap().into(),
            absent: BTreeMap::new(),
        })
    }

    #[test]
    fn propose_and_commit_emit_events() {
        let mut state = bootstrapped();
        let mut apply = |index, command| ControlState::apply(&mut state, index, Term(1), command).0.unwrap();
        apply(2, propose(&[0, 1, 3], 0, 1));
        apply(
            3,
            ControlCommand::Commit(Commit {
                epoch: Epoch(2),
                term: Term(1),
                shards: [0, 1, 3].map(ShardId).into(),
            }),
        );
        apply(4, propose(&[3], 2, 2));
        // Decided in another term, so it has no effect.
        apply(5, ControlCommand::Commit(Commit { epoch: Epoch(4), term: Term(9), shards: vec![ShardId(3)] }));
        apply(6, ControlCommand::Commit(Commit { epoch: Epoch(4), term: Term(1), shards: vec![ShardId(3)] }));
        let range = |first, last| ShardRange { first: ShardId(first), last: ShardId(last) };
        let shard_move = |from: Option<u64>, to: u64, shards| ShardMove {
            from: from.map(NodeId),
            to: Some(NodeId(to)),
            shards,
        };
        let first = vec![range(0, 1), range(3, 3)];
        assert_eq!(
            events(&state, 1),
            [
                (2, Event::ShardsProposed { epoch: Epoch(2), shards: first.clone() }),
                (3, Event::ShardsMoved { epoch: Epoch(2), moves: vec![shard_move(None, 1, first)] }),
                (4, Event::ShardsProposed { epoch: Epoch(4), shards: vec![range(3, 3)] }),
                (
                    6,
                    Event::ShardsMoved {
                        epoch: Epoch(4),
                        moves: vec![shard_move(Some(1), 2, vec![range(3, 3)])]
                    }
                ),
            ]
        );
    }
}
