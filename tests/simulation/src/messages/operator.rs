//! Operator actions on the receiving workload and the cluster while messages are in flight.

use shardloom_objects::messages::RestoreHistory;
use shardloom_sharding::ids::ShardId;

use super::shards::{ShardState, StateLog};
use super::{KEYS, MessageSimulation, SenderOperation};

/// The applied state of the control log.
#[derive(Clone, Copy, Debug)]
pub(super) struct ControlState {
    /// The index of the last entry.
    pub(super) index: u64,
    pub(super) is_deployed: bool,
    /// The receiver's shard function: the shard of each key.
    pub(super) shards: [Option<ShardId>; KEYS],
    /// The index at which the receiver's state was last deleted.
    pub(super) deleted_at: u64,
    pub(super) history: RestoreHistory,
}

impl ControlState {
    pub(super) fn new() -> ControlState {
        let shards = std::array::from_fn(|key| Some(ShardId(key as u32 % 2)));
        ControlState {
            index: 1,
            is_deployed: true,
            shards,
            deleted_at: 0,
            history: RestoreHistory::default(),
        }
    }

    pub(super) fn shard_of(&self, key: &str) -> Option<ShardId> {
        self.shards[key.parse::<usize>().ok()?]
    }

    pub(super) fn is_deleted_since(&self, origin: u64, known_index: u64) -> bool {
        self.history.is_deleted_since(self.deleted_at, origin, known_index)
    }
}

/// A backup in progress: the receiver states copied so far. The sender is copied last.
pub(super) type Backup = Vec<ShardState>;

impl MessageSimulation {
    pub(super) fn run_operator_action(&mut self) {
        match self.random.range(0, 9) {
            0..3 => self.deploy(!self.control.is_deployed),
            3 => self.delete_state(),
            4 | 5 => self.change_shard_function(),
            _ => self.back_up(),
        }
    }

    pub(super) fn deploy(&mut self, is_deployed: bool) {
        self.control.is_deployed = is_deployed;
        self.control.index += 1;
        self.pending.push(SenderOperation::Deployed);
    }

    fn delete_state(&mut self) {
        self.deploy(false);
        self.control.deleted_at = self.control.index;
        self.last_before_delete = self.last_message;
        self.backup = None;
        self.receivers.iter_mut().for_each(|log| log.write(|state| *state = ShardState::default()));
        self.receivers.iter_mut().for_each(|log| while log.commit() {});
    }

    /// Changes the shard function, but only while the workload has no stored state.
    fn change_shard_function(&mut self) {
        if self.backup.is_none() && self.receivers.iter().all(|log| log.state().rows.0.is_empty()) {
            let shards = [None, Some(ShardId(0)), Some(ShardId(1))];
            self.control.shards = [(); KEYS].map(|()| *self.random.pick(&shards));
            self.last_before_move = self.last_message;
            self.deploy(true);
        }
    }

    /// Advances a backup by one step. The last step either ends the backup or restores it into a cluster with
    /// new logs.
    fn back_up(&mut self) {
        let Some(copies) = &mut self.backup else { return self.backup = Some(Vec::new()) };
        if let Some(next) = self.receivers.get(copies.len()) {
            return copies.push(next.committed_state().clone());
        }
        let copies = self.backup.take().unwrap_or_default();
        if self.random.permille(300) {
            return;
        }
        self.sender = StateLog::new(self.sender.committed_state().clone());
        self.receivers = copies.into_iter().map(StateLog::new).collect();
        // A message addressed to a deleted state is restored with the others if it has not left its sender
        // yet.
        self.optional.extend(
            self.sender.state().messages.iter().filter(|message| message.number <= self.last_before_delete),
        );
        let history = RestoreHistory { origin: self.control.history.origin + 1, restored: Some(1) };
        self.control = ControlState { index: 1, deleted_at: 0, history, ..self.control };
        self.network.clear();
        self.replies.clear();
        self.take_ownership();
    }
}
