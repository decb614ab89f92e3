//! Lists a workload's objects and reads their state from the shard owners without blocking calls. Also
//! applies manual edits to an object, through its call queue.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use shardloom::access::AuthorizedAction;
use shardloom::calls::lookup::{self, check_not_restoring};
use shardloom::calls::object_key;
use shardloom::calls::task::ROWS_DELETED_HEADER;
use shardloom::cluster::state::{ShardState, ShardWriteError};
use shardloom::cluster::workload_state::WorkloadState;
use shardloom::guests;
use shardloom::problem::{Code, Problem};
use shardloom::view::Workload;
use shardloom_api::objects::{
    DatabaseSummary, Erased, ObjectListQuery, Objects, Row, RowChange, RowPatch, RowPatchResult, Rows,
    RowsQuery,
};
use shardloom_host::{StateError, StateView as _};
use shardloom_objects::object::{self, ObjectState};
use shardloom_objects::rows::next_key;
use shardloom_objects::sql_pages::{self, Head};
use shardloom_objects::timers::ERASING;
use shardloom_objects::{extract, key_layout, staged_restore};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::objects::{ObjectRowsRequest, ObjectsRequest, RowChanges};
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::{NodePage, TransferError, rpc};
use shardloom_protocol::shard_file::StateRow;
use shardloom_protocol::timers::{TimerAction, TimerCommand};
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::ShardId;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep};

use super::bytes_as_text::{escape, unescape};
use super::internal_call::{restore_point, run, run_audited};
use super::paging::{self, PEER_TIMEOUT};
use crate::server::NodeServer;

/// Maximum number of rows per page.
const ROWS_MAX: usize = 1_000;
/// Maximum size of a page's keys and values, not counting its last row.
const ROWS_BYTES: usize = 1 << 20;
/// Maximum number of rows per edit, which is about as many as an operator can review.
const CHANGES_MAX: usize = 100;
/// The timeout for deleting an erased object's rows. The CLI waits for five minutes.
const DELETION_TIMEOUT: Duration = Duration::from_secs(240);
/// The delay between two attempts of that wait. A handover takes about as long.
const DELETION_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The order in which an object's rows are listed.
#[derive(Clone, Copy, Debug)]
pub enum RowOrder {
    Ascending,
    Descending,
}

/// Returns a page of a workload's objects across all shards. Fails if the workload does not exist or uses
/// shard scope.
pub async fn list(server: &NodeServer, name: &str, query: ObjectListQuery) -> Result<Objects, Problem> {
    object_scoped_workload(server, name)?;
    let limit = paging::page_size(query.limit);
    let params =
        ObjectsRequest { workload: name.to_owned(), prefix: query.prefix, after: query.after, limit };
    let (objects, unknown) = page(server, &params).await;
    check_not_restoring(&server.cluster.view(), name)?;
    let next = objects.last().filter(|_| objects.len() == limit).cloned();
    Ok(Objects { objects, bytes: Vec::new(), next, unknown_shards: unknown.len() })
}

/// Returns the first matching objects across all shards, and the shards for which no node responded.
pub async fn page(server: &NodeServer, params: &ObjectsRequest) -> (Vec<String>, BTreeSet<ShardId>) {
    let view = server.cluster.view();
    let local = || local_objects(server, params);
    let pages = paging::fetch_pages(
        server,
        &view,
        &params.workload,
        "objects",
        || rpc::Objects(params.clone()),
        local,
    )
    .await;
    let (mut objects, mut covered_shards) = (BTreeSet::new(), BTreeSet::new());
    for (_, page) in pages {
        objects.extend(page.rows);
        covered_shards.extend(page.shards);
    }
    let unknown = view
        .shards_of(&params.workload)
        .into_iter()
        .filter(|shard| !covered_shards.contains(shard))
        .collect();
    (objects.into_iter().take(params.limit).collect(), unknown)
}

/// Returns the first matching objects, in order, on the shards that this node serves, and the list of those
/// shards. Errors are human-readable messages.
pub async fn local_objects(server: &NodeServer, params: &ObjectsRequest) -> Result<NodePage<String>, String> {
    let view = server.cluster.view();
    let (mut states, mut shards, mut next) = (Vec::new(), Vec::new(), BinaryHeap::new());
    for shard in view.map.shards() {
        let Ok(permit) = server.cluster.enter(shard) else { continue };
        let Some(state) = server.cluster.state(shard, permit.epoch()) else { continue };
        let start = match &params.after {
            Some(next_object) if *next_object >= params.prefix => object::start_after(next_object),
            _ => object::start_at(&params.prefix),
        };
        if let Some(object) = first_object(&state, params, &start).map_err(|error| error.to_string())? {
            next.push(Reverse((object, states.len())));
        }
        states.push(state);
        shards.push(shard);
        // Each scan may hit the disk.
        tokio::task::yield_now().await;
    }
    let mut objects = Vec::new();
    while let Some(Reverse((object, state_index))) = next.pop().filter(|_| objects.len() < params.limit) {
        let next_object = first_object(&states[state_index], params, &object::start_after(&object));
        if let Some(object) = next_object.map_err(|error| error.to_string())? {
            next.push(Reverse((object, state_index)));
        }
        objects.push(object);
        tokio::task::yield_now().await;
    }
    Ok(NodePage { rows: objects, shards })
}

/// Returns the first matching object at or after `start`.
fn first_object(
    state: &ShardState,
    params: &ObjectsRequest,
    start: &Bytes,
) -> Result<Option<String>, StateError> {
    let row = state.scan(&params.workload, start, None, 1, 0)?.into_iter().next();
    let object = row.and_then(|(row, _)| object::object_of(&row).map(str::to_owned));
    Ok(object.filter(|object| object.starts_with(&params.prefix)))
}

/// Returns a page of an object's rows, reflecting all writes acknowledged before the request. Fails if the
/// workload does not exist or uses shard scope, or if the shard is not being served.
pub async fn rows(server: &NodeServer, name: &str, query: RowsQuery) -> Result<Rows, Problem> {
    let after = query.after.as_deref().map(unescape).transpose()?;
    let order = if query.reverse { RowOrder::Descending } else { RowOrder::Ascending };
    let (mut rows, is_full) = stored_rows(server, name, &query.key, after, order).await?;
    let cursor =
        |rows: &[StateRow], is_full: bool| rows.last().filter(|_| is_full).map(|row| row.key.clone());
    let (mut next, mut database) = (cursor(&rows, is_full), None);
    if query.summarize_sql {
        if next.as_deref().is_some_and(is_database_page) {
            let after = Some(after_database_pages(order));
            let (more_rows, is_full) = stored_rows(server, name, &query.key, after, order).await?;
            next = cursor(&more_rows, is_full);
            rows.extend(more_rows);
        }
        database = take_database(&mut rows);
    }
    Ok(Rows { rows: rows.iter().map(to_api_row).collect(), next: next.map(|key| escape(&key)), database })
}

fn is_database_page(row: &[u8]) -> bool {
    let page_key = row.strip_prefix(&sql_pages::key_space().key(b"")[..]);
    page_key.and_then(sql_pages::parse_page_key).is_some()
}

/// Returns the cursor that skips all pages of the database. Its head sorts after them.
fn after_database_pages(order: RowOrder) -> Vec<u8> {
    match order {
        RowOrder::Ascending => sql_pages::key_space().key(&sql_pages::page_key(u32::MAX)).into(),
        RowOrder::Descending => sql_pages::key_space().key(b"").into(),
    }
}

/// Removes the rows of the database, and returns its summary if they include its head.
fn take_database(rows: &mut Vec<StateRow>) -> Option<DatabaseSummary> {
    rows.retain(|row| !is_database_page(&row.key));
    let head_key = sql_pages::key_space().key(sql_pages::HEAD_KEY);
    let index = rows.iter().position(|row| row.key == head_key)?;
    let head @ Head { page_count: pages, stamp, .. } = Head::decode(&rows[index].value).ok()?;
    rows.remove(index);
    Some(DatabaseSummary {
        pages,
        bytes: u64::from(pages) * sql_pages::PAGE_BYTES as u64,
        used_bytes: head.used_bytes(),
        stamp: format!("{stamp:032x}"),
    })
}

/// Like [`rows`], but returns the rows as they are stored, and whether the page is full.
pub(crate) async fn stored_rows(
    server: &NodeServer,
    name: &str,
    key: &str,
    after: Option<Vec<u8>>,
    order: RowOrder,
) -> Result<(Vec<StateRow>, bool), Problem> {
    let workload = object_scoped_workload(server, name)?;
    object_key::check(key)?;
    let view = server.cluster.view();
    let shard = server.router.shard_for_key(&view, &workload, key).await?;
    let params = ObjectRowsRequest { workload: name.to_owned(), key: key.to_owned(), shard, after };
    let rows = match view.map.owner(shard) {
        Some(owner) if owner == view.this_node => local_rows(server, &params, order).await,
        Some(owner) => {
            let (class, deadline) = (TrafficClass::Control, Instant::now() + PEER_TIMEOUT);
            let reply = match order {
                RowOrder::Ascending => {
                    server.rpc_with_relay(owner, class, rpc::ObjectRows(params), deadline).await
                }
                RowOrder::Descending => {
                    server.rpc_with_relay(owner, class, rpc::ObjectRowsReverse(params), deadline).await
                }
            };
            reply.unwrap_or_else(|error| {
                tracing::warn!(%owner, %error, "failed to fetch an object's state from its owner");
                Err(TransferError::NotServed)
            })
        }
        None => Err(TransferError::NotServed),
    };
    let rows = rows.map_err(|rejection| match rejection {
        TransferError::Refused(reason) => Problem::new(Code::ShardUnavailable, reason),
        TransferError::Failed(reason) => {
            Problem::new(Code::Internal, format!("cannot read the state on shard {shard}: {reason}"))
        }
        _ => Problem::new(Code::Resharding, format!("cannot read the state on shard {shard} now: try again")),
    })?;
    check_not_restoring(&server.cluster.view(), name)?;
    let is_full = rows.len() == ROWS_MAX
        || rows.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>() >= ROWS_BYTES;
    Ok((rows, is_full))
}

/// Returns an object's rows, keyed relative to the object. Fails unless this node serves the shard.
pub async fn local_rows(
    server: &NodeServer,
    params: &ObjectRowsRequest,
    order: RowOrder,
) -> Result<Vec<StateRow>, TransferError> {
    let permit = server.cluster.enter(params.shard).map_err(|_| TransferError::NotServed)?;
    let state = server.cluster.state(params.shard, permit.epoch()).ok_or(TransferError::NotServed)?;
    let workload = Arc::new(WorkloadState::new(Arc::clone(&state), Arc::from(&*params.workload)));
    let check_not_switching = || match staged_restore::is_switching(&*workload, &params.key) {
        Ok(false) => Ok(()),
        Ok(true) => Err(TransferError::Refused(ShardWriteError::Restoring.to_string())),
        Err(error) => Err(TransferError::Failed(error.to_string())),
    };
    check_not_switching()?;
    let object = ObjectState::new(workload.clone(), &params.key);
    let after = params.after.as_deref();
    let rows = match order {
        RowOrder::Ascending => {
            object.scan(&after.map(next_key).unwrap_or_default(), None, ROWS_MAX, ROWS_BYTES)
        }
        RowOrder::Descending => object.scan_reverse(&[], after, ROWS_MAX, ROWS_BYTES),
    };
    let rows = rows.map_err(|error| TransferError::Failed(error.to_string()))?;
    check_not_switching()?;
    state.await_commit(state.last_write_position()).await?;
    if !permit.may_reply() {
        return Err(TransferError::NotServed);
    }
    Ok(rows.into_iter().map(|(key, value)| StateRow { key, value }).collect())
}

/// Edits an object's rows atomically, through its call queue. Fails like [`rows`], and if a change is invalid
/// or exceeds a limit.
pub async fn edit_rows(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    edit: RowPatch,
) -> Result<RowPatchResult, Problem> {
    let workload = object_scoped_workload(server, name)?;
    let version = server.router.version_for(&server.cluster.view(), &workload, &edit.key).await?;
    let changes = validate_changes(&version, &edit)?;
    let (count, key) = (changes.len(), &edit.key);
    let action = format!("change {count} row(s) of {key:?} in {name}");
    let reply =
        run_audited(server, authorization, action, name, key, Operation::EditRows(Arc::new(changes))).await?;

    Ok(RowPatchResult {
        changes: String::from_utf8_lossy(&reply.body).parse().unwrap_or(count),
        restore_point: restore_point(&reply),
    })
}

/// Replaces an object's rows with those from a backup, atomically and through its call queue.
pub async fn replace(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    key: &str,
    rows: Vec<StateRow>,
) -> Result<RowPatchResult, Problem> {
    object_scoped_workload(server, name)?;
    if !rows.iter().all(|row| extract::is_valid_row(key, &row.key, &row.value)) {
        return Err(Problem::new(Code::BadRequest, format!("some of these rows do not belong to {key:?}")));
    }
    let (changes, action) = (rows.len(), format!("restore {key:?} in {name} from a backup"));
    let rows = rows.into_iter().map(|row| (row.key, Some(row.value))).collect();
    let reply =
        run_audited(server, authorization, action, name, key, Operation::Replace(Arc::new(rows))).await?;
    Ok(RowPatchResult { changes, restore_point: restore_point(&reply) })
}

/// Erases an object, through its call queue. The audit log records only a digest of the key, so that it does
/// not retain the erased data.
pub async fn erase(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    name: &str,
    key: &str,
) -> Result<Erased, Problem> {
    object_scoped_workload(server, name)?;
    let action =
        format!("erase the object of {name} whose key has the sha256 {}", Digest(Sha256::digest(key).into()));
    let reply = run_audited(server, authorization, action, name, key, Operation::Erase).await?;
    // A needless second call would wait behind the calls of the new object.
    if !reply.headers.iter().any(|(header, _)| header == ROWS_DELETED_HEADER) {
        wait_for_deletion(server, name, key).await;
    }
    Ok(Erased { kept_anything: reply.body == "true" })
}

/// Waits until an erased object's rows are deleted, which can take longer than one call. The erasure is
/// already decided, so a failure is not an error: its timer deletes the rest.
async fn wait_for_deletion(server: &NodeServer, name: &str, key: &str) {
    let deadline = Instant::now() + DELETION_TIMEOUT;
    // Like any call, this one first runs the remaining steps. It then has nothing left to do.
    let command = Arc::new(TimerCommand { name: ERASING.to_owned(), act: TimerAction::RunNow });
    while let Err(problem) = run(server, name, key, Operation::Timer(Arc::clone(&command))).await
        && problem.code.is_transient()
        && Instant::now() < deadline
    {
        sleep(DELETION_RETRY_DELAY).await;
    }
}

/// Validates an edit and returns its changes, keyed relative to the object.
fn validate_changes(workload: &Workload, edit: &RowPatch) -> Result<RowChanges, Problem> {
    let limits = guests::limits(&workload.spec.limits);
    let bad_request = |message: String| Problem::new(Code::BadRequest, message);
    if edit.changes.is_empty() || edit.changes.len() > CHANGES_MAX {
        return Err(bad_request(format!(
            "the request has {} changes; expected 1 to {CHANGES_MAX}",
            edit.changes.len()
        )));
    }
    let mut changes = RowChanges::new();
    for RowChange { bucket, key, value } in &edit.changes {
        if bucket.as_deref() == Some(sql_pages::BUCKET) {
            return Err(bad_request(format!(
                "the bucket {} holds the pages of the object's database, and editing them would corrupt it: \
                 use `shardloom sql --write`",
                sql_pages::BUCKET
            )));
        }
        let (bytes, value) = (unescape(key)?, value.as_deref().map(unescape).transpose()?);
        let value_bytes = value.as_ref().map_or(0, Vec::len);
        if bytes.len() > limits.key_bytes as usize || value_bytes > limits.value_bytes as usize {
            let name = &workload.name;
            return Err(bad_request(format!(
                "{key:?} or its value exceeds the key_bytes or value_bytes limit of {name}"
            )));
        }
        let key = key_layout::join(bucket.as_deref(), &bytes);
        let key = key.ok_or_else(|| bad_request("the bucket's name is too long".into()))?;
        changes.push((key, value.map(Bytes::from)));
    }
    Ok(changes)
}

/// Returns the workload if it uses object scope. Also fails if it does not exist or is being restored.
pub fn object_scoped_workload(server: &NodeServer, name: &str) -> Result<Arc<Workload>, Problem> {
    let workload = lookup::lookup_workload(&server.cluster.view(), name)?;
    lookup::check_not_gateway(&workload)?;
    if workload.spec.state_scope == StateScope::Shard {
        let message = format!(
            "{name} uses shard scope, so it has no objects. To convert it, see `shardloom to-objects --help`"
        );
        return Err(Problem::new(Code::Refused, message));
    }
    Ok(workload)
}

fn to_api_row(row: &StateRow) -> Row {
    let (bucket, key) = key_layout::split_bucket_and_key(&row.key).unwrap_or((None, &row.key));
    Row { bucket: bucket.map(escape), key: escape(key), value: escape(&row.value) }
}
