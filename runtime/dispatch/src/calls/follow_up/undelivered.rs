//! This node's message [`DeliveryScheduler`], shared between calls and the delivery task.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use shardloom_objects::channels::DeliveryScheduler;
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{Channel, DEAD_LETTER};
use shardloom_objects::outbox::channel_id;
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_protocol::batch::Change;
use shardloom_sharding::ids::ShardId;
use tokio::sync::{Notify, Semaphore};

use super::location_set::LocationSet;

/// The maximum number of channels with a delivery in flight: enough to hide commit latency, but few compared
/// with the node's calls.
const CHANNELS_MAX: usize = 256;
/// The maximum number of those deliveries that have a large row. Each holds about 3 MiB of memory.
const LARGE_DELIVERIES_MAX: usize = 16;

/// The channels with undelivered messages, and the locations that may have dead letters.
#[derive(Debug)]
pub struct DeliveryQueue {
    channels: Mutex<DeliveryScheduler>,
    started_at: Instant,
    channel_added: Notify,
    /// The permits for deliveries that have a large row.
    pub large_deliveries: Semaphore,
    /// Locations that may have received messages that were dead-lettered.
    pub dead_letters: LocationSet,
}

impl Default for DeliveryQueue {
    fn default() -> DeliveryQueue {
        let channels = Mutex::new(DeliveryScheduler::new(CHANNELS_MAX));
        DeliveryQueue {
            channels,
            started_at: Instant::now(),
            channel_added: Notify::new(),
            large_deliveries: Semaphore::new(LARGE_DELIVERIES_MAX),
            dead_letters: LocationSet::default(),
        }
    }
}

impl DeliveryQueue {
    /// Locks the channels. Calls that send messages block while the guard is held.
    pub fn channels(&self) -> MutexGuard<'_, DeliveryScheduler> {
        self.channels.lock()
    }

    /// Returns the channels' monotonic time, in milliseconds.
    pub fn now(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Waits until another channel has messages to deliver.
    pub async fn wait_for_channel(&self) {
        self.channel_added.notified().await;
    }

    /// Updates the queue from changes that a call has logged.
    pub fn observe_changes(&self, shard: ShardId, workload: &str, changes: &[Change]) {
        let location = || WorkloadShard { shard, workload: Arc::from(workload) };
        let mut last = None;
        for change in changes.iter().filter(|change| change.value.is_some()) {
            match change.key.first() {
                Some(&OUTBOX) => {
                    let Some((channel, _)) = Channel::from_row(&change.key) else { continue };
                    if last.replace(channel) != Some(channel)
                        && self.channels().notify_write(channel_id(&location(), channel))
                    {
                        self.channel_added.notify_one();
                    }
                }
                Some(&DEAD_LETTER) => self.dead_letters.insert(location()),
                _ => {}
            }
        }
    }
}
