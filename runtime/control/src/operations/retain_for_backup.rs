//! Until when one backup needs the messages whose arrival is confirmed.

use serde::{Deserialize, Serialize};

use super::retain_messages::RetainMessages;
use crate::level::Level;
use crate::operation::{About, Entry, Operation};
use crate::outcome::{Outcome, Refused};
use crate::state::ControlState;

/// Backups that are told apart. Those that were interrupted never end, and would add up.
const BACKUPS_MAX: usize = 16;

/// As [`RetainMessages`], for a backup that says when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainForBackup {
    /// The number that it has drawn.
    pub backup: u64,
    /// Until then, in milliseconds since 1970, by the cluster's time; none once it has ended.
    pub until: Option<u64>,
}

impl Operation for RetainForBackup {
    fn level(&self) -> Level {
        Level(9)
    }

    fn apply(&self, state: &mut ControlState, entry: &mut Entry) -> Result<Outcome, Refused> {
        match self.until {
            Some(until) => state.backups.insert(self.backup, until),
            None => state.backups.remove(&self.backup),
        };
        if state.backups.len() > BACKUPS_MAX
            && let Some((&oldest, &until)) = state.backups.iter().min_by_key(|(_, until)| **until)
        {
            state.backups.remove(&oldest);
            return RetainMessages { until }.apply(state, entry);
        }
        Ok(Outcome::Done)
    }

    fn about(&self) -> Option<About> {
        None
    }
}

impl ControlState {
    /// Until when some backup needs messages whose arrival is confirmed, in milliseconds since 1970.
    pub fn messages_retained_until(&self) -> u64 {
        self.backups.values().copied().fold(self.level_7.messages_retained_until, u64::max)
    }
}
