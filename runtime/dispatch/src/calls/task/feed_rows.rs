//! Writes a call's changes to its object's [feed](shardloom_objects::feed), and notifies the subscribers.

use shardloom_control::level::SHARED_FRAMES;
use shardloom_objects::feed::{self, FeedChange, FeedContext, FeedError, FeedUpdate};
use shardloom_objects::parts::next_batch;
use shardloom_protocol::live::{FeedNotification, ObjectName};
use shardloom_sharding::protocol::rules::AllRules;

use super::call::CallContext;
use super::write::WriteOrder;
use crate::calls::follow_up::subscriptions::CommitBarrier;
use crate::cluster::state::{ShardWriteError, to_changes};

impl CallContext<'_> {
    pub(super) fn feed_context(&self) -> FeedContext<'_> {
        FeedContext { key: self.key(), now: self.cluster_time_ms_or_zero(), nonce: rand::random() }
    }

    /// Computes a change to the feed, and logs the parts of large events. The caller must exclude the
    /// object's queries until it has logged the remaining writes.
    pub(super) async fn prepare_feed_update(
        &self,
        change: FeedChange,
    ) -> Result<FeedUpdate, ShardWriteError> {
        let may_share_frames = self.services.cluster.view().format_level >= SHARED_FRAMES;
        let change = if may_share_frames { change } else { change.without_shared_frames()? };
        let update = feed::update(AllRules, &*self.handle.view, self.feed_context(), change);
        let mut update = update.map_err(|error| match error {
            FeedError::Full => ShardWriteError::Busy(error.to_string()),
            FeedError::State(error) => error.into(),
        })?;
        let mut parts = std::mem::take(&mut update.parts).into_iter();
        while let Some(batch) = next_batch(&mut parts) {
            self.submit(to_changes(batch), None, WriteOrder::Any).await?;
            // As for large values, other calls on the shard queue behind one batch at most.
            self.wait_for_commit(self.handle.state.last_write_position()).await?;
        }
        Ok(update)
    }

    /// Queues notifications, which are sent once everything logged so far is committed.
    pub(super) fn notify_subscribers(&self, notifications: Vec<FeedNotification>) {
        for notification in notifications {
            let object = ObjectName { workload: self.call.workload.name.clone(), key: self.key().to_owned() };
            let commit = CommitBarrier {
                shard_epoch: (self.handle.shard, self.handle.epoch),
                upto: feed::event_gate(AllRules, self.handle.state.last_write_position()),
                committed: self.handle.state.committed(),
            };
            self.services.follow_up.subscriptions.notify(object, notification, commit);
        }
    }
}
