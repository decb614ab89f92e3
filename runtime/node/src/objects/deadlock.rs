//! Detects Durable Objects that await each other in independent events.
//!
//! The node of a slow call follows the slow calls of its target, and of their targets. It asks each owner
//! with a query, which waits for no event (rule 39).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use shardloom::calls::call_chain::cycle_problem;
use shardloom::calls::follow_up::object_calls::AWAITED_METHOD;
use shardloom::problem::Problem;
use shardloom_protocol::call::Executed;
use shardloom_protocol::live::{ObjectName, QuerySource};
use tokio::time::sleep;

use super::live::queries::query_object;
use crate::server::NodeServer;

/// The age at which a call is slow, and the delay before each search. A deadlock lasts for three of them.
const SEARCH_INTERVAL: Duration = Duration::from_millis(400);
/// The maximum number of queries in one search. A deadlock beyond them ends at the call's deadline.
const QUERIES_MAX: usize = 64;

/// Completes when the call of `from` to `key` is part of a deadlock.
pub async fn detect(server: &NodeServer, from: &ObjectName, key: &str) -> Problem {
    sleep(SEARCH_INTERVAL).await;
    let _slow_call = server.router.follow_up.object_calls.record_slow_call(from, key);
    let mut was_found = false;
    loop {
        sleep(SEARCH_INTERVAL).await;
        // Boxed, because most calls finish before the first search.
        match Box::pin(find_cycle(server, from, key)).await {
            // One search is not proof, because a reply may be on its way while the search runs.
            Some(cycle) if was_found => {
                let keys: Vec<_> = cycle.iter().map(String::as_str).collect();
                // Another node may still start the call once its target is free.
                return cycle_problem("the objects are waiting for each other", &keys)
                    .executed(Executed::Unknown);
            }
            cycle => was_found = cycle.is_some(),
        }
    }
}

/// Returns the shortest chain of waiting objects that starts with `from` and `key`, and leads back to `from`.
async fn find_cycle(server: &NodeServer, from: &ObjectName, key: &str) -> Option<Vec<String>> {
    let mut paths = VecDeque::from([vec![from.key.clone(), key.to_owned()]]);
    let mut seen = BTreeSet::from([key.to_owned()]);
    while let Some(path) = paths.pop_front() {
        let awaited = awaited_by(server, from, path.last()?).await.unwrap_or_default();
        if awaited.contains(&from.key) {
            return Some(path);
        }
        for next in awaited {
            if seen.len() < QUERIES_MAX && seen.insert(next.clone()) {
                paths.push_back(path.iter().cloned().chain([next]).collect());
            }
        }
    }
    None
}

/// Returns the targets of an object's slow calls, or `None` if its owner does not answer.
async fn awaited_by(server: &NodeServer, from: &ObjectName, key: &str) -> Option<Vec<String>> {
    let object = ObjectName { workload: from.workload.clone(), key: key.to_owned() };
    let source = QuerySource::Object(from.clone());
    let reply = query_object(server, source, object, AWAITED_METHOD.to_owned(), Bytes::new()).await.ok()?;
    postcard::from_bytes(&reply).ok()
}
