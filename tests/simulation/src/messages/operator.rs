//! What people do to the receiving workload and to the cluster, while messages are under way.

use shardloom_objects::messages::History;
use shardloom_sharding::ids::ShardId;

use super::shards::{Log, State};
use super::{KEYS, Pending, World};

/// What the control log says.
#[derive(Clone, Copy, Debug)]
pub(super) struct Control {
    /// Its last entry.
    pub(super) index: u64,
    pub(super) is_deployed: bool,
    /// The receiver's shard function: the shard of each key.
    pub(super) shards: [Option<ShardId>; KEYS],
    /// When the receiver's state was last deleted.
    pub(super) erased: u64,
    pub(super) history: History,
}

impl Control {
    pub(super) fn new() -> Control {
        let shards = std::array::from_fn(|key| Some(ShardId(key as u32 % 2)));
        Control { index: 1, is_deployed: true, shards, erased: 0, history: History::default() }
    }

    pub(super) fn shard_of(&self, key: &str) -> Option<ShardId> {
        self.shards[key.parse::<usize>().ok()?]
    }

    pub(super) fn is_deleted_since(&self, origin: u64, known: u64) -> bool {
        self.history.is_deleted_since(self.erased, origin, known)
    }
}

/// A backup that is being made: the receivers that it has copied. The sender comes last.
pub(super) type Backup = Vec<State>;

impl World {
    pub(super) fn operate(&mut self) {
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
        self.pending.push(Pending::Deployed);
    }

    fn delete_state(&mut self) {
        self.deploy(false);
        self.control.erased = self.control.index;
        self.deleted = self.numbers;
        self.backup = None;
        self.receivers.iter_mut().for_each(|log| log.write(|state| *state = State::default()));
        self.receivers.iter_mut().for_each(|log| while log.commit() {});
    }

    /// It changes only where the workload keeps nothing.
    fn change_shard_function(&mut self) {
        if self.backup.is_none() && self.receivers.iter().all(|log| log.state().rows.0.is_empty()) {
            let shards = [None, Some(ShardId(0)), Some(ShardId(1))];
            self.control.shards = [(); KEYS].map(|()| *self.random.pick(&shards));
            self.moved = self.numbers;
            self.deploy(true);
        }
    }

    /// One more step of a backup; with the last it is over, or is restored into a cluster whose logs begin anew.
    fn back_up(&mut self) {
        let Some(copied) = &mut self.backup else { return self.backup = Some(Vec::new()) };
        if let Some(next) = self.receivers.get(copied.len()) {
            return copied.push(next.committed_state().clone());
        }
        let copied = self.backup.take().unwrap_or_default();
        if self.random.permille(300) {
            return;
        }
        self.sender = Log::new(self.sender.committed_state().clone());
        self.receivers = copied.into_iter().map(Log::new).collect();
        // A message for a state that was deleted, and that has not left its sender yet, is restored with the others.
        self.taken_back
            .extend(self.sender.state().messages.iter().filter(|sent| sent.number <= self.deleted));
        let history = History { origin: self.control.history.origin + 1, restored: Some(1) };
        self.control = Control { index: 1, erased: 0, history, ..self.control };
        self.network.clear();
        self.answers.clear();
        self.begin_to_serve();
    }
}
