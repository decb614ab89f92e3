//! The leader proposes who owns and keeps shards; the index of this entry is their epoch (rule 1).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use bytes::Bytes;
use shardloom_sharding::ids::{Epoch, NodeId};

use crate::events::{Event, ranges};
use crate::history::Absence;
use crate::level::Level;
use crate::operation::{About, Entry, Operation};
use crate::outcome::{Outcome, Refused};
use crate::state::ControlState;

/// What is written of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Propose {
    /// `sharding::map_codec::encode_changes`.
    pub changes: Bytes,
    /// On whom the leader did not count when it planned: for `why`, it decides nothing.
    pub absent: BTreeMap<NodeId, Absence>,
}

impl Operation for Propose {
    fn level(&self) -> Level {
        self.absent.values().map(|absence| absence.level()).max().unwrap_or(Level(1))
    }

    fn apply(&self, state: &mut ControlState, entry: &mut Entry) -> Result<Outcome, Refused> {
        let mut changes = state.changes_to_members(&self.changes)?;
        state.spare_the_drained(&mut changes);
        entry.changed = state.shards.apply_propose(entry.index, &changes);
        state.give_reasons(&entry.changed, &self.absent, false);
        let shards = ranges(entry.changed.iter().copied());
        if !shards.is_empty() {
            state.tell(entry.index, Event::ShardsProposed { epoch: Epoch(entry.index), shards });
        }
        Ok(Outcome::Done)
    }

    fn about(&self) -> Option<About> {
        None
    }
}
