//! Sends one query to every object of a workload, paging through the keys and querying a few at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use shardloom_api::objects::{AskLine, AskQuery};
use shardloom_host::GuestQueryError::{Declined, Failed, Invalid, NotAllowed, NotDeployed};
use shardloom_protocol::live::{ObjectName, QuerySource};
use shardloom_protocol::objects::ObjectsRequest;
use shardloom_sharding::ids::ShardId;
use tokio::time::{Instant, sleep};

use super::queries::query_object;
use crate::objects::bytes_as_text::escape;
use crate::objects::inspect;
use crate::objects::paging::PAGE_ROWS_MAX;
use crate::server::NodeServer;

/// Number of concurrent queries: enough to hide network latency, but few enough not to compete with calls.
const CONCURRENCY: usize = 16;
/// Time that a page waits for unserved shards. Longer than a handover.
const UNSERVED_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before such a page is requested again.
const UNSERVED_RETRY_DELAY: Duration = Duration::from_millis(200);

struct ObjectScan {
    server: Arc<NodeServer>,
    page: ObjectsRequest,
    method: String,
    body: Bytes,
    queried: u64,
    unanswered: BTreeSet<ShardId>,
    is_done: bool,
}

/// Streams the lines of the response. Objects are queried only as fast as the lines are consumed.
pub fn lines(
    server: Arc<NodeServer>,
    workload: String,
    query: AskQuery,
    body: Bytes,
) -> impl Stream<Item = AskLine> {
    let page = ObjectsRequest { workload, prefix: query.prefix, after: None, limit: PAGE_ROWS_MAX };
    let scan = ObjectScan {
        server,
        page,
        method: query.method,
        body,
        queried: 0,
        unanswered: BTreeSet::new(),
        is_done: false,
    };
    let pages = stream::unfold(Some(scan), async |scan| {
        let mut scan = scan?;
        if scan.is_done {
            let unanswered_shards = scan.unanswered.iter().map(|shard| shard.0).collect();
            return Some((
                stream::iter([AskLine::End { asked: scan.queried, unanswered_shards }]).boxed(),
                None,
            ));
        }
        let keys = scan.next_page().await;
        let (server, workload) = (Arc::clone(&scan.server), scan.page.workload.clone());
        let (method, body) = (scan.method.clone(), scan.body.clone());
        let query_key = move |key| {
            query_line(
                Arc::clone(&server),
                ObjectName { workload: workload.clone(), key },
                method.clone(),
                body.clone(),
            )
        };
        let result_lines =
            stream::iter(keys).map(query_key).buffered(CONCURRENCY).filter_map(std::future::ready);
        Some((result_lines.boxed(), Some(scan)))
    });
    pages.flatten()
}

impl ObjectScan {
    async fn next_page(&mut self) -> Vec<String> {
        let deadline = Instant::now() + UNSERVED_TIMEOUT;
        loop {
            let (keys, unknown) = inspect::page(&self.server, &self.page).await;
            if !unknown.is_subset(&self.unanswered) && Instant::now() < deadline {
                sleep(UNSERVED_RETRY_DELAY).await;
                continue;
            }
            self.unanswered.extend(unknown);
            self.queried += keys.len() as u64;
            (self.page.after, self.is_done) = (keys.last().cloned(), keys.len() < self.page.limit);
            return keys;
        }
    }
}

/// Queries one object. Returns `None` if its reply is empty.
async fn query_line(
    server: Arc<NodeServer>,
    object: ObjectName,
    method: String,
    body: Bytes,
) -> Option<AskLine> {
    let key = object.key.clone();
    Some(match query_object(&server, QuerySource::Admin, object, method, body).await {
        Ok(body) if body.is_empty() => return None,
        Ok(body) => match str::from_utf8(&body) {
            Ok(answer) => AskLine::Answer { key, answer: answer.to_owned() },
            Err(_) => AskLine::Bytes { key, escaped: escape(&body) },
        },
        Err(Invalid(error) | NotAllowed(error) | NotDeployed(error) | Declined(error) | Failed(error)) => {
            AskLine::Error { key, error }
        }
    })
}
