//! The [`Channels`] of this node, as calls share them with whoever delivers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use shardloom_control::Level;
use shardloom_objects::channels::Channels;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{Channel, GIVEN_UP};
use shardloom_objects::outbox::way_of;
use shardloom_objects::turns::Place;
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::Notify;

use super::places::Places;

/// What the level of formats must be: below it there are no messages.
pub const MESSAGES_SINCE: Level = Level(7);
/// Channels on which this node delivers at once: enough to hide how long commits take, and few beside its
/// calls.
const CHANNELS_MAX: usize = 256;

/// Where messages wait to be delivered, and where somebody should look.
#[derive(Debug)]
pub struct Undelivered {
    channels: Mutex<Channels>,
    began: Instant,
    more: Notify,
    /// Where messages were given up that had arrived.
    pub given_up: Places,
}

impl Default for Undelivered {
    fn default() -> Undelivered {
        let channels = Mutex::new(Channels::new(CHANNELS_MAX));
        Undelivered { channels, began: Instant::now(), more: Notify::new(), given_up: Places::default() }
    }
}

impl Undelivered {
    /// The channels. Calls that send messages wait meanwhile.
    pub fn channels(&self) -> MutexGuard<'_, Channels> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time that the channels go by.
    pub fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Completes when there is one more channel to deliver on.
    pub async fn more(&self) {
        self.more.notified().await;
    }

    /// Notes what a call has changed that is in the log.
    pub fn follow(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let place = || Place { shard, workload: Arc::from(workload) };
        let mut last = None;
        for change in changes.iter().filter(|change| change.value.is_some()) {
            match change.key.first() {
                Some(&OUTBOX) => {
                    let Some((channel, _)) = Channel::of_row(&change.key) else { continue };
                    if last.replace(channel) != Some(channel)
                        && self.channels().note(way_of(&place(), channel))
                    {
                        self.more.notify_one();
                    }
                }
                Some(&GIVEN_UP) => self.given_up.note(place()),
                _ => {}
            }
        }
    }
}
