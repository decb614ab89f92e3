//! `shardloom:shard/feed`: what the call under way tells [followers](shardloom_objects::feed).

use shardloom_objects::bounds::Refused;
use shardloom_objects::feed::{check_followed, check_hint};
use shardloom_protocol::live::{Entry, Event, ObjectName};

use crate::bindings::shard_handler::shardloom::shard::feed as wit;
use crate::guest::Guest;
use crate::stage::Closed;
use wit::FeedError;

type Told = wasmtime::Result<Result<(), FeedError>>;

impl wit::Host for Guest {
    fn publish(&mut self, topic: String, data: String) -> Told {
        self.keep("publish", Entry::Event(Event { topic, data }))
    }

    fn recheck(&mut self, topic: String) -> Told {
        self.keep("recheck", Entry::Recheck(topic))
    }

    fn hint(&mut self, topic: String, data: String) -> Told {
        let hint = Event { topic, data };
        let checked = self.purpose.allows("hint").and(check_followed(&self.key)).and(check_hint(&hint));
        let told = told(self.stage.within(|_| Ok(checked))?);
        if let (Ok(()), Some(others)) = (&told, &self.others) {
            let object = ObjectName { workload: self.place.workload.to_string(), key: self.key.clone() };
            others.hint((self.place.shard, self.place.epoch), object, hint);
        }
        Ok(told)
    }
}

impl Guest {
    fn keep(&self, what: &str, entry: Entry) -> Told {
        let allowed = self.purpose.allows(what);
        Ok(told(self.stage.within(|call| Ok(allowed.and_then(|()| call.publish(&self.key, entry))))?))
    }
}

fn told(taken: Result<Result<(), Refused>, Closed>) -> Result<(), FeedError> {
    taken.map_err(|closed| FeedError::Refused(closed.to_string()))?.map_err(|refused| match refused {
        Refused::Invalid(words) => FeedError::Invalid(words),
        Refused::NotGranted(words) => FeedError::Refused(words),
        Refused::TooLarge(_) | Refused::Quota(_) => FeedError::TooLarge(refused.to_string()),
    })
}
