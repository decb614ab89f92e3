//! Warns about pending timers and messages whose method the next version lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use shardloom::view::Workload;
use shardloom_api::messages::MessageListQuery;
use shardloom_api::timers::TimerListQuery;
use shardloom_host::declared_methods;
use shardloom_protocol::workload::WorkloadSpec;
use tokio::time::timeout;

use crate::objects::{messages, timers};
use crate::server::NodeServer;

/// The time allowed for counting. A workload with millions of timers must not hold up its deploy.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of pending calls, by method.
type Counts = BTreeMap<String, usize>;

/// Returns one warning per method. It has no keys, which a deployer may not see.
pub(crate) async fn warnings(server: &NodeServer, current: &Workload, next: &WorkloadSpec) -> Vec<String> {
    let removed = removed_methods(server, current, next).await;
    if removed.is_empty() {
        return Vec::new();
    }
    let name = &current.name;
    let mut timers = Counts::from_iter(removed.into_iter().map(|method| (method, 0)));
    let mut messages = timers.clone();
    let count = async {
        tokio::join!(count_timers(server, name, &mut timers), count_messages(server, name, &mut messages))
    };
    let is_complete = timeout(COUNT_TIMEOUT, count).await == Ok((true, true));
    let bound = if is_complete { "" } else { "at least " };
    let describe = |((method, timers), messages): ((String, usize), usize)| {
        (timers + messages > 0 || !is_complete).then(|| format!(
            "warning: {bound}{timers} timer(s) and {messages} message(s) of {name} wait for {method:?}, which this \
                 version does not declare. Without that method they become dead letters, and later messages overtake \
                 them. To hold them until it is back, run `shardloom pause {name}`. A rollback does not retry \
                 dead letters: list them with `shardloom timers {name}` and `shardloom messages {name}`"
        ))
    };
    timers.into_iter().zip(messages.into_values()).filter_map(describe).collect()
}

async fn removed_methods(server: &NodeServer, current: &Workload, next: &WorkloadSpec) -> BTreeSet<String> {
    let canary = current.canary.as_ref().map(|canary| &canary.workload.spec);
    let mut removed = BTreeSet::new();
    for spec in canary.into_iter().chain([&current.spec]).filter(|spec| spec.component != next.component) {
        removed.extend(&known_methods(server, spec).await - &known_methods(server, next).await);
    }
    removed
}

/// Returns all methods of a component that lists them, and otherwise the internal ones.
async fn known_methods(server: &NodeServer, spec: &WorkloadSpec) -> BTreeSet<String> {
    let bytes = server.guests.host().component(&spec.component).await.unwrap_or_default();
    declared_methods(&bytes).unwrap_or_else(|| spec.host_only.clone())
}

/// Returns whether all timers were counted.
async fn count_timers(server: &NodeServer, name: &str, counts: &mut Counts) -> bool {
    let mut query = TimerListQuery::default();
    while let Ok(page) = timers::listing::list(server, name, query.clone()).await {
        for timer in page.timers {
            counts.entry(timer.method).and_modify(|count| *count += usize::from(timer.due_unix_ms.is_some()));
            (query.after_key, query.after_name) = (Some(timer.key), Some(timer.name));
        }
        if !page.more || page.unknown_shards > 0 {
            return page.unknown_shards == 0;
        }
    }
    false
}

/// Returns whether all messages were counted.
async fn count_messages(server: &NodeServer, name: &str, counts: &mut Counts) -> bool {
    let mut query = MessageListQuery::default();
    while let Ok(page) = messages::listing::list(server, name, query.clone()).await {
        for message in page.messages {
            counts.entry(message.method).and_modify(|count| *count += 1);
            (query.after_key, query.after_number) = (Some(message.key), Some(message.number));
        }
        if !page.more || page.unknown_shards > 0 {
            return page.unknown_shards == 0;
        }
    }
    false
}
