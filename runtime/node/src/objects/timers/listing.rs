//! Lists a workload's timers from the shard owners, and changes a timer through its key's call queue.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use shardloom_api::messages::CHANGES_MAX;
use shardloom_api::timers::{Act, Acted, Change, ListQuery, Timer as ApiTimer, Timers};
use shardloom_control::FormatLevel;
use shardloom_host::StateError;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{DEAD_LETTER, Timer, TimerName, is_internal};
use shardloom_objects::waits::ShardConditions;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::timers::{ListedTimer, TimerAction, TimerCommand, TimersReply, TimersRequest};
use shardloom_sharding::ids::NodeId;

use crate::access::AuthorizedAction;
use crate::calls::call_kind::CallKind;
use crate::calls::router::find_workload::{self, check_not_restoring};
use crate::cluster::builds;
use crate::cluster::state::ShardState;
use crate::objects::bytes_as_text::escape;
use crate::objects::inspect::request_peer;
use crate::objects::internal_call;
use crate::objects::paging;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// The first format level at which owners can change a timer on the condition that it is dead-lettered.
const DEAD_LETTER_CONDITION_SINCE: FormatLevel = FormatLevel(9);
/// Maximum number of timers per page. Fits in one peer message even with the longest bodies.
const TIMERS_MAX: usize = 1_000;
/// Default number of timers per page.
const TIMERS_DEFAULT: usize = 100;

impl paging::PagedRow for ListedTimer {
    type SortKey = (String, String);

    fn sort_key(&self) -> (String, String) {
        (self.key.clone(), self.name.clone())
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.name.len() + self.method.len() + self.body.len()
    }
}

/// Returns a page of a workload's timers across all shards, ordered by key and name. Fails if the workload
/// does not exist or is being restored.
pub async fn list(server: &NodeServer, name: &str, query: ListQuery) -> Result<Timers, Problem> {
    let view = server.cluster.view();
    find_workload::lookup_workload(&view, name)?;
    let limit = query.limit.unwrap_or(TIMERS_DEFAULT).clamp(1, TIMERS_MAX);
    let after = query.after_key.map(|key| (key, query.after_name.unwrap_or_default()));
    let params =
        TimersRequest { workload: name.to_owned(), key: query.key, given_up: query.given_up, after, limit };
    let responses = join_all(view.live_nodes().map(|node| list_on_node(server, node, &params))).await;
    let responses = view
        .live_nodes()
        .zip(responses)
        .filter_map(|(node, found)| found.map(|found| (node, found.timers, found.shards)));
    check_not_restoring(&server.cluster.view(), name)?;
    let page = paging::merge(&view, responses.collect(), limit);
    let to_row = |(node, timer)| to_api_timer(timer, paging::conditions(server, &view, name, node));
    Ok(Timers {
        is_paused: view.paused.contains(name),
        more: page.more,
        timers: page.rows.into_iter().map(to_row).collect(),
        unknown_shards: page.unknown_shards,
    })
}

async fn list_on_node(server: &NodeServer, node: NodeId, params: &TimersRequest) -> Option<TimersReply> {
    if node == server.cluster.view().this_node {
        return local_timers(server, params).await.ok();
    }
    match request_peer(server, node, PeerRequest::Timers(params.clone())).await {
        Ok(PeerReply::Timers(Ok(found))) => Some(found),
        other => {
            tracing::warn!(%node, ?other, "failed to list timers on a peer");
            None
        }
    }
}

/// Returns the first matching timers, ordered by key and name, on the shards that this node serves, and the
/// list of those shards. Errors are human-readable messages.
pub async fn local_timers(server: &NodeServer, params: &TimersRequest) -> Result<TimersReply, String> {
    let (timers, shards) =
        paging::local_page(server, params.limit, |state| first_timers(state, params)).await?;
    Ok(TimersReply { timers, shards })
}

/// Returns the first matching timers of one shard.
fn first_timers(state: &ShardState, params: &TimersRequest) -> Result<Vec<ListedTimer>, StateError> {
    let kind = if params.given_up { DEAD_LETTER } else { TIMERS };
    let key_bound = |key: &str, end: u8| Bytes::from([&[kind][..], key.as_bytes(), &[end]].concat());
    let (mut start, end) = match &params.key {
        Some(key) => (key_bound(key, 0), key_bound(key, 1)),
        None => (Bytes::copy_from_slice(&[kind]), Bytes::copy_from_slice(&[kind + 1])),
    };
    if let Some((key, name)) = &params.after {
        start = start.max([&[kind][..], key.as_bytes(), &[0], name.as_bytes(), &[0]].concat().into());
    }
    paging::shard_page(state, &params.workload, start..end, params.limit, |row, value| {
        // Internal timers are not listed: they stand for messages, expiring values and erasures.
        let Some(name) = TimerName::from_row(row).filter(|name| !is_internal(name.name)) else {
            return Ok(None);
        };
        let value = if params.given_up { state.get(&params.workload, &name.row())? } else { Some(value) };
        let Some(value) = value else { return Ok(None) };
        let Timer { schedule, method, body, trouble, .. } = Timer::decode(&value)?;
        let (key, name) = (name.key.to_owned(), name.name.to_owned());
        Ok(Some(ListedTimer { key, name, schedule, method, body, trouble }))
    })
}

fn to_api_timer(timer: ListedTimer, conditions: ShardConditions) -> ApiTimer {
    let ListedTimer { key, name, schedule, method, body, trouble } = timer;
    ApiTimer {
        key,
        name,
        due_unix_ms: schedule.due,
        every_ms: schedule.every,
        method,
        body: escape(&body),
        tries: schedule.tries,
        given_up: schedule.given_up,
        trouble,
        waits_for: conditions.timer_wait(&schedule).name().into(),
    }
}

/// Fires a timer now or deletes it, through its key's call queue. Fails if the workload or timer does not
/// exist, or if the shard is not served in time.
pub async fn change(
    server: &NodeServer,
    by: &AuthorizedAction,
    workload: &str,
    change: Change,
) -> Result<Acted, Problem> {
    let kind = call_kind(server, &change).await?;
    let description = format!("{} the timer {:?} of {:?} in {workload}", change.act, change.name, change.key);
    internal_call::run_audited(server, (by, description), (workload, &change.key), kind)
        .await
        .map(|_| Acted {})
}

/// Runs or deletes several timers in order, and writes one audit entry. Returns the number that were found.
/// If a change fails, the earlier ones remain in effect.
pub async fn change_many(
    server: &NodeServer,
    by: &AuthorizedAction,
    workload: &str,
    changes: Vec<Change>,
) -> Result<usize, Problem> {
    if changes.len() > CHANGES_MAX {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a request can change at most {CHANGES_MAX} timers"),
        ));
    }
    let kinds = try_join_all(changes.iter().map(|change| call_kind(server, change))).await?;
    let (mut run, mut dropped, mut failed) = (0, 0, None);
    for (change, kind) in changes.iter().zip(kinds) {
        match internal_call::run(server, (workload, &change.key), kind).await {
            Ok(_) if change.act == Act::Drop => dropped += 1,
            Ok(_) => run += 1,
            Err(problem) if problem.code == Code::NotFound => {}
            Err(problem) => {
                failed = Some(problem);
                break;
            }
        }
    }
    let description = format!("run {run} and drop {dropped} timer(s) in {workload}");
    server.cluster.record_audit(by, (description, None), None).await;
    failed.map_or(Ok(run + dropped), Err)
}

async fn call_kind(server: &NodeServer, change: &Change) -> Result<CallKind, Problem> {
    if change.given_up {
        let unsupported =
            |reason| Problem::new(Code::Refused, format!("cannot change all dead-lettered timers: {reason}"));
        builds::wait_for_level(&server.cluster, DEAD_LETTER_CONDITION_SINCE).await.map_err(unsupported)?;
    }
    let act = match (change.act, change.given_up) {
        (Act::Run, true) => TimerAction::RunGivenUp,
        (Act::Drop, true) => TimerAction::DropSetAside,
        (Act::Run, false) => TimerAction::RunNow,
        (Act::Drop, false) => TimerAction::Drop,
        (Act::Unknown, _) => return Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    };
    Ok(CallKind::Timer(Arc::new(TimerCommand { name: change.name.clone(), act })))
}
