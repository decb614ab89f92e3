//! What the objects of a workload are and keep, read from the owners of its shards without holding up any
//! call; and changes of one by hand, in its turn.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use sha2::{Digest as _, Sha256};
use shardloom_api::objects::{Erased, ListQuery, Mend, Mended, Objects, Row, RowChange, Rows, RowsQuery};
use shardloom_control::Level;
use shardloom_host::{StateError, StateView as _};
use shardloom_objects::object::{self, ObjectState};
use shardloom_objects::rows::ERASED_SINCE;
use shardloom_objects::{extract, key_layout};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::objects::{ObjectRows, ObjectsAsk, ObjectsFound, RowChanges};
use shardloom_protocol::peer::{PeerReply, PeerRequest, TransferRefusal};
use shardloom_protocol::shard_file::StateRow;
use shardloom_protocol::workload::StateScope;
use shardloom_sharding::ids::{NodeId, ShardId};
use shardloom_transport::Class;
use tokio::time::Instant;

use super::bytes_as_text::{escaped, unescaped};
use super::in_turn::by_hand;
use crate::access::AllowedAct;
use crate::calls::errand::Errand;
use crate::calls::object_key;
use crate::calls::router::find_workload::{self, check_not_restoring};
use crate::cluster::builds;
use crate::cluster::state::ShardState;
use crate::cluster::workload_state::WorkloadState;
use crate::guests;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;
use crate::view::Workload;

/// Objects of one page: few enough for one message.
pub const OBJECTS_MAX: usize = 1_000;
/// Objects of a page for which no number was given.
const OBJECTS_DEFAULT: usize = 100;
/// Rows of one page.
const ROWS_MAX: usize = 1_000;
/// Bytes of keys and values of one page, but for its last row.
const ROWS_BYTES: usize = 1 << 20;
/// Rows that are changed at once: as many as a person looks through.
const CHANGES_MAX: usize = 100;
/// How long an owner may take to answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// A page of the objects of a workload, over all shards.
///
/// # Errors
/// There is no such workload, or it keeps no objects.
pub async fn list(server: &NodeServer, name: &str, query: ListQuery) -> Result<Objects, Problem> {
    of_objects(server, name)?;
    let limit = query.limit.unwrap_or(OBJECTS_DEFAULT).clamp(1, OBJECTS_MAX);
    let ask = ObjectsAsk { workload: name.to_owned(), prefix: query.prefix, after: query.after, limit };
    let (objects, unknown) = page(server, &ask).await;
    check_not_restoring(&server.cluster.view(), name)?;
    let next = objects.last().filter(|_| objects.len() == limit).cloned();
    Ok(Objects { objects, next, unknown_shards: unknown.len() })
}

/// The first objects over all shards, and the shards of which nobody could tell.
pub async fn page(server: &NodeServer, ask: &ObjectsAsk) -> (Vec<String>, BTreeSet<ShardId>) {
    let view = server.cluster.view();
    let told = join_all(view.live_nodes().map(|node| find(server, node, ask))).await;
    let (mut objects, mut told_of) = (BTreeSet::new(), BTreeSet::new());
    for found in told.into_iter().flatten() {
        objects.extend(found.objects);
        told_of.extend(found.shards);
    }
    let unknown = view.map.shards().filter(|shard| !told_of.contains(shard)).collect();
    (objects.into_iter().take(ask.limit).collect(), unknown)
}

async fn find(server: &NodeServer, node: NodeId, ask: &ObjectsAsk) -> Option<ObjectsFound> {
    if node == server.cluster.view().this_node {
        return own_objects(server, ask).await.ok();
    }
    match told(server, node, PeerRequest::Objects(ask.clone())).await {
        Ok(PeerReply::Objects(Ok(found))) => Some(found),
        other => {
            tracing::warn!(%node, ?other, "failed to list objects on a peer");
            None
        }
    }
}

/// What a node answers to a question about what workloads keep.
///
/// # Errors
/// It does not answer; for people.
pub async fn told(server: &NodeServer, node: NodeId, ask: PeerRequest) -> Result<PeerReply, String> {
    let request = ask.encode().map_err(|error| error.to_string())?;
    let deadline = Instant::now() + ANSWER_WAIT_MAX;
    let reply = server.cluster.request(node, Class::Control, request, deadline).await;
    PeerReply::decode(&reply.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// The first objects on the shards that this node serves, in order, and which shards these are.
///
/// # Errors
/// A state cannot be read; for people.
pub async fn own_objects(server: &NodeServer, ask: &ObjectsAsk) -> Result<ObjectsFound, String> {
    let view = server.cluster.view();
    let (mut states, mut shards, mut next) = (Vec::new(), Vec::new(), BinaryHeap::new());
    for shard in view.map.shards() {
        let Ok(permit) = server.cluster.enter(shard) else { continue };
        let Some(state) = server.cluster.state(shard, permit.epoch()) else { continue };
        let start = match &ask.after {
            Some(after) if *after >= ask.prefix => object::after(after),
            _ => object::from(&ask.prefix),
        };
        if let Some(object) = first(&state, ask, &start).map_err(|error| error.to_string())? {
            next.push(Reverse((object, states.len())));
        }
        states.push(state);
        shards.push(shard);
        // Each look may be at the disk.
        tokio::task::yield_now().await;
    }
    let mut objects = Vec::new();
    while let Some(Reverse((object, of))) = next.pop().filter(|_| objects.len() < ask.limit) {
        let after = first(&states[of], ask, &object::after(&object));
        if let Some(object) = after.map_err(|error| error.to_string())? {
            next.push(Reverse((object, of)));
        }
        objects.push(object);
        tokio::task::yield_now().await;
    }
    Ok(ObjectsFound { objects, shards })
}

/// The first object from there on that is asked for.
fn first(state: &ShardState, ask: &ObjectsAsk, start: &Bytes) -> Result<Option<String>, StateError> {
    let row = state.scan(&ask.workload, start, None, 1, 0)?.into_iter().next();
    let object = row.and_then(|(row, _)| object::object_of(&row).map(str::to_owned));
    Ok(object.filter(|object| object.starts_with(&ask.prefix)))
}

/// A page of what an object keeps: all that was acknowledged before it was asked for.
///
/// # Errors
/// There is no such workload, it keeps no objects, or the shard is not served now.
pub async fn rows(server: &NodeServer, name: &str, query: RowsQuery) -> Result<Rows, Problem> {
    let workload = of_objects(server, name)?;
    object_key::check(&query.key)?;
    let view = server.cluster.view();
    let shard = server.router.place(&view, &workload, &query.key).await?;
    let after = query.after.as_deref().map(unescaped).transpose()?;
    let ask = ObjectRows { workload: name.to_owned(), key: query.key, shard, after };
    let found = match view.map.owner(shard) {
        Some(owner) if owner == view.this_node => own_rows(server, &ask).await,
        Some(owner) => match told(server, owner, PeerRequest::ObjectRows(ask)).await {
            Ok(PeerReply::ObjectRows(found)) => found,
            other => {
                tracing::warn!(%owner, ?other, "failed to fetch an object's state from its owner");
                Err(TransferRefusal::NotServed)
            }
        },
        None => Err(TransferRefusal::NotServed),
    };
    let found = found.map_err(|refusal| {
        let words = format!("cannot read the state on shard {shard} ({refusal:?}): try again");
        Problem::new(Code::Resharding, words)
    })?;
    check_not_restoring(&server.cluster.view(), name)?;
    let is_full = found.len() == ROWS_MAX
        || found.iter().map(|row| row.key.len() + row.value.len()).sum::<usize>() >= ROWS_BYTES;
    let next = found.last().filter(|_| is_full).map(|row| escaped(&row.key));
    Ok(Rows { rows: found.iter().map(shown).collect(), next })
}

/// The rows of an object, if this node owns its shard; by their keys within the object.
///
/// # Errors
/// It does not serve the shard, or cannot read its state.
pub async fn own_rows(server: &NodeServer, ask: &ObjectRows) -> Result<Vec<StateRow>, TransferRefusal> {
    let permit = server.cluster.enter(ask.shard).map_err(|_| TransferRefusal::NotServed)?;
    let state = server.cluster.state(ask.shard, permit.epoch()).ok_or(TransferRefusal::NotServed)?;
    let workload = WorkloadState::new(Arc::clone(&state), Arc::from(&*ask.workload));
    let object = ObjectState::new(Arc::new(workload), &ask.key);
    let start = ask.after.as_ref().map_or_else(Bytes::new, |after| shardloom_objects::rows::after(after));
    let found = object.scan(&start, None, ROWS_MAX, ROWS_BYTES);
    let found = found.map_err(|error| TransferRefusal::Failed(error.to_string()))?;
    state.await_commit(state.last()).await?;
    if !permit.may_answer() {
        return Err(TransferRefusal::NotServed);
    }
    Ok(found.into_iter().map(|(key, value)| StateRow { key, value }).collect())
}

/// Changes what an object keeps, in its turn: all or nothing.
///
/// # Errors
/// As [`rows`]; or a change is over a limit, or is none.
pub async fn mend(server: &NodeServer, by: &AllowedAct, name: &str, mend: Mend) -> Result<Mended, Problem> {
    let workload = of_objects(server, name)?;
    let version = server.router.version_for(&server.cluster.view(), &workload, &mend.key).await?;
    let changes = checked(&version, &mend)?;
    let (count, key) = (changes.len(), &mend.key);
    let what = format!("change {count} row(s) of {key:?} in {name}");
    let changed = by_hand(server, (by, what), (name, key), Errand::Mend(Arc::new(changes))).await?;
    // An owner of an older build does not say.
    Ok(Mended { changes: changed.parse().unwrap_or(count) })
}

/// Has an object keep these rows of a backup and no others, in its turn: all or nothing. Below format level
/// 10 it skips messages and idempotency records, which the client sees in the number of changes.
///
/// # Errors
/// As [`rows`]; or they are too many, or no rows of the object.
pub async fn replace(
    server: &NodeServer,
    by: &AllowedAct,
    (name, key): (&str, &str),
    mut rows: Vec<StateRow>,
) -> Result<Mended, Problem> {
    of_objects(server, name)?;
    has_level(server).await?;
    if !rows.iter().all(|row| extract::may_have(key, &row.key, &row.value)) {
        return Err(Problem::new(Code::BadRequest, format!("some of these rows do not belong to {key:?}")));
    }
    if rows.iter().any(|row| extract::is_shared(&row.key))
        && let Err(reason) = builds::reaches(&server.cluster, Level(extract::SHARED_SINCE)).await
    {
        // An owner of an older build would store them as values.
        rows.retain(|row| !extract::is_shared(&row.key));
        if rows.is_empty() {
            let detail = format!(
                "the backup of {key:?} contains nothing but messages, and restoring messages needs a \
                 cluster upgrade: {reason}"
            );
            return Err(Problem::new(Code::Refused, detail));
        }
    }
    let (changes, what) = (rows.len(), format!("restore {key:?} in {name} from a backup"));
    let rows = rows.into_iter().map(|row| (row.key, Some(row.value))).collect();
    by_hand(server, (by, what), (name, key), Errand::Replace(Arc::new(rows))).await?;
    Ok(Mended { changes })
}

/// Erases an object, in its turn. The audit does not keep what is to be forgotten: it names the key by its
/// digest.
///
/// # Errors
/// As [`rows`].
pub async fn erase(server: &NodeServer, by: &AllowedAct, name: &str, key: &str) -> Result<Erased, Problem> {
    of_objects(server, name)?;
    has_level(server).await?;
    let what =
        format!("erase the object of {name} whose key has the sha256 {}", Digest(Sha256::digest(key).into()));
    let kept = by_hand(server, (by, what), (name, key), Errand::Erase).await?;
    Ok(Erased { kept_anything: kept == "true" })
}

async fn has_level(server: &NodeServer) -> Result<(), Problem> {
    let is_reached = builds::reaches(&server.cluster, Level(ERASED_SINCE)).await;
    is_reached.map_err(|words| Problem::new(Code::Refused, words))
}

/// The changes by their keys within the object.
fn checked(workload: &Workload, mend: &Mend) -> Result<RowChanges, Problem> {
    let limits = guests::limits(&workload.spec.limits);
    let bad = |words: String| Problem::new(Code::BadRequest, words);
    if mend.changes.is_empty() || mend.changes.len() > CHANGES_MAX {
        return Err(bad(format!(
            "the request has {} changes; expected 1 to {CHANGES_MAX}",
            mend.changes.len()
        )));
    }
    let mut changes = RowChanges::new();
    for RowChange { bucket, key, value } in &mend.changes {
        let (bytes, value) = (unescaped(key)?, value.as_deref().map(unescaped).transpose()?);
        let value_bytes = value.as_ref().map_or(0, Vec::len);
        if bytes.len() > limits.key_bytes as usize || value_bytes > limits.value_bytes as usize {
            let name = &workload.name;
            return Err(bad(format!(
                "{key:?} or its value exceeds the key_bytes or value_bytes limit of {name}"
            )));
        }
        let key = key_layout::joined(bucket.as_deref(), &bytes);
        let key = key.ok_or_else(|| bad("the bucket's name is too long".into()))?;
        changes.push((key, value.map(Bytes::from)));
    }
    Ok(changes)
}

/// The workload of that name, if each of its keys keeps a state of its own.
///
/// # Errors
/// The workload does not exist, is being restored, or uses shard scope.
pub fn of_objects(server: &NodeServer, name: &str) -> Result<Arc<Workload>, Problem> {
    let workload = find_workload::workload(&server.cluster.view(), name)?;
    if workload.spec.state_scope == StateScope::Shard {
        let words = format!(
            "{name} uses shard scope, so it has no objects. To convert it, see `shardloom to-objects --help`"
        );
        return Err(Problem::new(Code::Refused, words));
    }
    Ok(workload)
}

fn shown(row: &StateRow) -> Row {
    let (bucket, key) = key_layout::split(&row.key).unwrap_or((None, &row.key));
    Row { bucket: bucket.map(escaped), key: escaped(key), value: escaped(&row.value) }
}
