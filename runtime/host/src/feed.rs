//! `shardloom:shard/feed` and `binary-feed`: publish the current call's events to
//! [subscribers](shardloom_objects::feed).

use shardloom_objects::limits::Rejection;
use shardloom_protocol::live::{FeedEntry, FeedEvent, ObjectName};

use crate::bindings::shard_handler::shardloom::shard::{binary_feed, feed as wit};
use crate::guest::Guest;
use crate::transaction_slot::TransactionClosed;
use wit::FeedError;

pub(crate) type FeedResult = wasmtime::Result<Result<(), FeedError>>;

impl wit::Host for Guest {
    fn publish(&mut self, topic: String, data: String) -> FeedResult {
        self.stage_feed_entry("publish", FeedEntry::Event(FeedEvent::text(&topic, data)))
    }

    fn recheck(&mut self, topic: String) -> FeedResult {
        self.stage_feed_entry("recheck", FeedEntry::Recheck(topic))
    }

    fn hint(&mut self, topic: String, data: String) -> FeedResult {
        self.send_ephemeral(FeedEvent::text(&topic, data))
    }
}

impl binary_feed::Host for Guest {
    fn publish(&mut self, topic: String, data: Vec<u8>) -> FeedResult {
        self.stage_feed_entry("publish", FeedEntry::Event(FeedEvent::binary(&topic, data)))
    }

    fn hint(&mut self, topic: String, data: Vec<u8>) -> FeedResult {
        self.send_ephemeral(FeedEvent::binary(&topic, data))
    }
}

impl Guest {
    fn send_ephemeral(&self, event: FeedEvent) -> FeedResult {
        let permission_check = self.purpose.check_allowed("hint");
        let result = to_feed_result(self.transaction.with(|call| {
            Ok(permission_check.and_then(|()| call.check_ephemeral_event(&self.key, &event)))
        })?);
        if let (Ok(()), Some(gateway)) = (&result, &self.gateway) {
            let object = ObjectName { workload: self.info.workload.to_string(), key: self.key.clone() };
            gateway.send_ephemeral(self.info.shard, self.info.epoch, object, event, None);
        }
        Ok(result)
    }

    fn stage_feed_entry(&self, operation: &str, entry: FeedEntry) -> FeedResult {
        let permission_check = self.purpose.check_allowed(operation);
        Ok(to_feed_result(
            self.transaction
                .with(|call| Ok(permission_check.and_then(|()| call.publish(&self.key, entry))))?,
        ))
    }
}

pub(crate) fn to_feed_result(
    result: Result<Result<(), Rejection>, TransactionClosed>,
) -> Result<(), FeedError> {
    result.map_err(|error| FeedError::Refused(error.to_string()))?.map_err(|rejection| match rejection {
        Rejection::Invalid(message) => FeedError::Invalid(message),
        Rejection::NotGranted(message) => FeedError::Refused(message),
        Rejection::TooLarge(_) | Rejection::Quota(_) | Rejection::ObjectQuota(_) => {
            FeedError::TooLarge(rejection.to_string())
        }
    })
}
