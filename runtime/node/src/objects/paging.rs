//! Paginated lists that span all shards. Each node returns the first rows of its shards, and the node that
//! received the request merges them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use shardloom::calls::lookup::{check_not_restoring, lookup_workload};
use shardloom::cluster::coverage::{ShardCoverage, query_live_nodes};
use shardloom::cluster::state::ShardState;
use shardloom::problem::Problem;
use shardloom::view::View;
use shardloom_host::StateError;
use shardloom_objects::rows::next_key;
use shardloom_objects::waits::ShardConditions;
use shardloom_protocol::listing::ListRequest;
use shardloom_protocol::peer::NodePage;
use shardloom_protocol::peer::rpc::Rpc;
use shardloom_sharding::ids::NodeId;
use shardloom_transport::TrafficClass;
use tokio::time::Instant;

use crate::server::NodeServer;

/// Maximum size of one node's page, not counting its last row.
pub const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of rows per page. Fits in one peer message even with the longest bodies.
pub const PAGE_ROWS_MAX: usize = 1_000;
/// Default number of rows per page.
const PAGE_ROWS_DEFAULT: usize = 100;
/// Time allowed for a node to return a page.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// A row of a paginated list.
pub trait PagedRow {
    type SortKey: Ord + Clone;

    fn sort_key(&self) -> Self::SortKey;

    /// Returns the row's approximate size.
    fn bytes(&self) -> usize;
}

#[derive(Debug)]
pub struct MergedPage<T> {
    /// The rows in order, each with the node that returned it.
    pub rows: Vec<(NodeId, T)>,
    /// Whether more rows may follow.
    pub more: bool,
    /// Number of shards for which no node responded.
    pub unknown_shards: usize,
}

/// Returns the page size for the `limit` that a client requested.
pub fn page_size(limit: Option<usize>) -> usize {
    limit.unwrap_or(PAGE_ROWS_DEFAULT).clamp(1, PAGE_ROWS_MAX)
}

/// Returns a page of timers or messages across all shards. Fails if the workload does not exist or is being
/// restored.
pub async fn workload_page<T, Id: Clone, R, F>(
    server: &NodeServer,
    view: &View,
    subject: &str,
    params: &ListRequest<Id>,
    to_rpc: fn(ListRequest<Id>) -> R,
    local: impl Fn() -> F,
) -> Result<MergedPage<T>, Problem>
where
    T: PagedRow + std::fmt::Debug,
    R: Rpc<Reply = Result<NodePage<T>, String>>,
    F: Future<Output = Result<NodePage<T>, String>>,
{
    lookup_workload(view, &params.workload)?;
    let pages = fetch_pages(server, view, &params.workload, subject, || to_rpc(params.clone()), local).await;
    check_not_restoring(&server.cluster.view(), &params.workload)?;
    Ok(merge(view, &params.workload, pages, params.limit))
}

/// Requests a page from every live node, and omits the nodes that fail. Waits for moving shards, so pages may
/// overlap. `subject` names the rows in the log.
pub async fn fetch_pages<T, R, F>(
    server: &NodeServer,
    view: &View,
    workload: &str,
    subject: &str,
    request: impl Fn() -> R,
    local: impl Fn() -> F,
) -> Vec<(NodeId, NodePage<T>)>
where
    T: std::fmt::Debug,
    R: Rpc<Reply = Result<NodePage<T>, String>>,
    F: Future<Output = Result<NodePage<T>, String>>,
{
    let (request, local) = (&request, &local);
    let fetch = |node| async move {
        if node == view.this_node {
            return Ok(local().await);
        }
        server.rpc_with_relay(node, TrafficClass::Control, request(), Instant::now() + PEER_TIMEOUT).await
    };
    let mut coverage = ShardCoverage::new(view.shards_of(workload));
    let mut pages = Vec::new();
    loop {
        for (node, reply) in query_live_nodes(&server.cluster, fetch).await {
            match reply {
                Ok(Ok(page)) => {
                    if coverage.add(&page.shards) {
                        pages.push((node, page));
                    }
                }
                _ if node == view.this_node => {}
                other => tracing::warn!(%node, ?other, "failed to list {subject} on a peer"),
            }
        }
        if !coverage.wait_for_retry().await {
            return pages;
        }
    }
}

/// Merges the nodes' pages.
pub fn merge<T: PagedRow>(
    view: &View,
    workload: &str,
    pages: Vec<(NodeId, NodePage<T>)>,
    limit: usize,
) -> MergedPage<T> {
    let (mut rows, mut covered_shards) = (BTreeMap::new(), BTreeSet::new());
    // Beyond the end of any node's full page, rows from that node may be missing.
    let mut complete_until: Option<T::SortKey> = None;
    for (node, NodePage { rows: part, shards }) in pages {
        let is_full = part.len() >= limit || part.iter().map(PagedRow::bytes).sum::<usize>() >= PAGE_BYTES;
        if let Some(last) = part.last().filter(|_| is_full).map(PagedRow::sort_key) {
            complete_until = Some(complete_until.map_or(last.clone(), |until| until.min(last)));
        }
        covered_shards.extend(shards);
        rows.extend(part.into_iter().map(|row| (row.sort_key(), (node, row))));
    }
    if let Some(until) = &complete_until {
        rows.retain(|sort_key, _| sort_key <= until);
    }
    let has_more = rows.len() > limit || complete_until.is_some();
    let unknown_shards =
        view.shards_of(workload).iter().filter(|shard| !covered_shards.contains(shard)).count();
    MergedPage { rows: rows.into_values().take(limit).collect(), more: has_more, unknown_shards }
}

/// Returns the conditions that apply to a workload's rows on `node`.
pub fn conditions(server: &NodeServer, view: &View, workload: &str, node: NodeId) -> ShardConditions {
    let (is_paused, is_full) = (view.is_paused_or_fenced(workload), view.full.contains(&node));
    ShardConditions { is_paused, is_full, now: server.router.time.now() }
}

/// Returns the range of the rows of this kind: those of `key`, or of all keys.
pub fn row_range(kind: u8, key: Option<&str>) -> Range<Bytes> {
    let key_bound = |key: &str, end: u8| Bytes::from([&[kind][..], key.as_bytes(), &[end]].concat());
    match key {
        Some(key) => key_bound(key, 0)..key_bound(key, 1),
        None => Bytes::copy_from_slice(&[kind])..Bytes::copy_from_slice(&[kind + 1]),
    }
}

/// Reads one page of a shard's rows in `range`. `decode` returns `None` for rows that are not listed.
///
/// The page is full as measured by [`PagedRow::bytes`], or it reaches the end of the range. [`merge`] relies
/// on this to tell whether more rows follow. A single scan is not enough, because it counts stored bytes.
pub fn shard_page<T: PagedRow>(
    state: &ShardState,
    workload: &str,
    range: Range<Bytes>,
    limit: usize,
    decode: impl Fn(&Bytes, Bytes) -> Result<Option<T>, StateError>,
) -> Result<Vec<T>, StateError> {
    let (mut page, mut bytes, mut start) = (Vec::new(), 0, range.start);
    while page.len() < limit && bytes < PAGE_BYTES {
        let stored_rows = state.scan(workload, &start, Some(&range.end), limit, PAGE_BYTES)?;
        let Some((last, _)) = stored_rows.last() else { break };
        start = next_key(last);
        for (key, value) in stored_rows {
            if let Some(row) = decode(&key, value)? {
                bytes += row.bytes();
                page.push(row);
            }
        }
    }
    Ok(page)
}

/// Returns the first rows on the shards that this node serves, and the list of those shards. `first` reads
/// the first rows of one shard. Errors are human-readable messages.
pub async fn local_page<T: PagedRow>(
    server: &NodeServer,
    limit: usize,
    first: impl Fn(&ShardState) -> Result<Vec<T>, StateError>,
) -> Result<NodePage<T>, String> {
    let (mut sorted_rows, mut shards) = (BTreeMap::<T::SortKey, T>::new(), Vec::new());
    for shard in server.cluster.view().map.shards() {
        let Ok(permit) = server.cluster.enter(shard) else { continue };
        let Some(state) = server.cluster.state(shard, permit.epoch()) else { continue };
        let rows = first(&state).map_err(|error| error.to_string())?;
        sorted_rows.extend(rows.into_iter().map(|row| (row.sort_key(), row)));
        // Keep one page, so that memory does not grow with the number of shards.
        let (mut count, mut bytes) = (0, 0);
        sorted_rows.retain(|_, row| {
            let has_room = count < limit && bytes < PAGE_BYTES;
            count += 1;
            bytes += row.bytes();
            has_room
        });
        shards.push(shard);
        // Each scan may hit the disk.
        tokio::task::yield_now().await;
    }
    Ok(NodePage { rows: sorted_rows.into_values().collect(), shards })
}
