//! What timers a workload has, read from the owners of its shards, and changing one in its key's turn.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use shardloom_api::messages::CHANGES_MAX;
use shardloom_api::timers::{Act, Acted, Change, ListQuery, Timer as Row, Timers};
use shardloom_control::Level;
use shardloom_host::StateError;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{GIVEN_UP, Timer, TimerName, is_hosts};
use shardloom_objects::waits::Circumstances;
use shardloom_protocol::peer::{PeerReply, PeerRequest};
use shardloom_protocol::timers::{TimerAct, TimerFound, TimerTurn, TimersAsk, TimersFound};
use shardloom_sharding::ids::NodeId;

use crate::access::AllowedAct;
use crate::calls::errand::Errand;
use crate::calls::router::find_workload::{self, check_not_restoring};
use crate::cluster::builds;
use crate::cluster::state::ShardState;
use crate::objects::bytes_as_text::escaped;
use crate::objects::in_turn;
use crate::objects::inspect::told;
use crate::objects::paging;
use crate::problem::{Code, Problem};
use crate::server::NodeServer;

/// The level of formats from which on owners change a timer on the condition that it is given up.
const GIVEN_UP_ALONE_SINCE: Level = Level(9);
/// Timers of one page: with the longest bodies, still one message.
const TIMERS_MAX: usize = 1_000;
/// Timers of a page for which no number was given.
const TIMERS_DEFAULT: usize = 100;

impl paging::Row for TimerFound {
    type Place = (String, String);

    fn place(&self) -> (String, String) {
        (self.key.clone(), self.name.clone())
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.name.len() + self.method.len() + self.body.len()
    }
}

/// A page of the timers of a workload, over all shards, by key and name.
///
/// # Errors
/// The workload does not exist, or is being restored.
pub async fn list(server: &NodeServer, name: &str, query: ListQuery) -> Result<Timers, Problem> {
    let view = server.cluster.view();
    find_workload::workload(&view, name)?;
    let limit = query.limit.unwrap_or(TIMERS_DEFAULT).clamp(1, TIMERS_MAX);
    let after = query.after_key.map(|key| (key, query.after_name.unwrap_or_default()));
    let ask = TimersAsk { workload: name.to_owned(), key: query.key, given_up: query.given_up, after, limit };
    let told = join_all(view.live_nodes().map(|node| find(server, node, &ask))).await;
    let told = view
        .live_nodes()
        .zip(told)
        .filter_map(|(node, found)| found.map(|found| (node, found.timers, found.shards)));
    check_not_restoring(&server.cluster.view(), name)?;
    let page = paging::merged(&view, told.collect(), limit);
    let shown = |(node, timer)| shown(timer, paging::circumstances(server, &view, name, node));
    Ok(Timers {
        is_paused: view.paused.contains(name),
        more: page.more,
        timers: page.rows.into_iter().map(shown).collect(),
        unknown_shards: page.unknown_shards,
    })
}

async fn find(server: &NodeServer, node: NodeId, ask: &TimersAsk) -> Option<TimersFound> {
    if node == server.cluster.view().this_node {
        return own_timers(server, ask).await.ok();
    }
    match told(server, node, PeerRequest::Timers(ask.clone())).await {
        Ok(PeerReply::Timers(Ok(found))) => Some(found),
        other => {
            tracing::warn!(%node, ?other, "failed to list timers on a peer");
            None
        }
    }
}

/// The first timers on the shards that this node serves, by key and name, and which shards these are.
///
/// # Errors
/// A state cannot be read; for people.
pub async fn own_timers(server: &NodeServer, ask: &TimersAsk) -> Result<TimersFound, String> {
    let (timers, shards) = paging::own(server, ask.limit, |state| first(state, ask)).await?;
    Ok(TimersFound { timers, shards })
}

/// The first timers of one shard that are asked for.
fn first(state: &ShardState, ask: &TimersAsk) -> Result<Vec<TimerFound>, StateError> {
    let kind = if ask.given_up { GIVEN_UP } else { TIMERS };
    let whole = |key: &str, end: u8| Bytes::from([&[kind][..], key.as_bytes(), &[end]].concat());
    let (mut start, end) = match &ask.key {
        Some(key) => (whole(key, 0), whole(key, 1)),
        None => (Bytes::copy_from_slice(&[kind]), Bytes::copy_from_slice(&[kind + 1])),
    };
    if let Some((key, name)) = &ask.after {
        start = start.max([&[kind][..], key.as_bytes(), &[0], name.as_bytes(), &[0]].concat().into());
    }
    paging::shard_page(state, &ask.workload, start..end, ask.limit, |row, value| {
        // Internal timers are not listed: they stand for messages, expiring values and erasures.
        let Some(name) = TimerName::of_row(row).filter(|name| !is_hosts(name.name)) else { return Ok(None) };
        let value = if ask.given_up { state.get(&ask.workload, &name.row())? } else { Some(value) };
        let Some(value) = value else { return Ok(None) };
        let Timer { schedule, method, body, trouble, .. } = Timer::decode(&value)?;
        let (key, name) = (name.key.to_owned(), name.name.to_owned());
        Ok(Some(TimerFound { key, name, schedule, method, body, trouble }))
    })
}

fn shown(timer: TimerFound, circumstances: Circumstances) -> Row {
    let TimerFound { key, name, schedule, method, body, trouble } = timer;
    Row {
        key,
        name,
        due_unix_ms: schedule.due,
        every_ms: schedule.every,
        method,
        body: escaped(&body),
        tries: schedule.tries,
        given_up: schedule.given_up,
        trouble,
        waits_for: circumstances.of_timer(&schedule).name().into(),
    }
}

/// Has a timer fire now, or removes it, in its key's turn.
///
/// # Errors
/// There is no such workload or timer, or its shard is not served in time.
pub async fn change(
    server: &NodeServer,
    by: &AllowedAct,
    workload: &str,
    change: Change,
) -> Result<Acted, Problem> {
    let errand = errand(server, &change).await?;
    let what = format!("{} the timer {:?} of {:?} in {workload}", change.act, change.name, change.key);
    in_turn::by_hand(server, (by, what), (workload, &change.key), errand).await.map(|_| Acted {})
}

/// Runs or deletes several timers in order, and writes one audit entry. Returns the number that were found.
///
/// # Errors
/// A change fails. The changes before it remain in effect.
pub async fn change_many(
    server: &NodeServer,
    by: &AllowedAct,
    workload: &str,
    changes: Vec<Change>,
) -> Result<usize, Problem> {
    if changes.len() > CHANGES_MAX {
        return Err(Problem::new(
            Code::BadRequest,
            format!("a request can change at most {CHANGES_MAX} timers"),
        ));
    }
    let errands = try_join_all(changes.iter().map(|change| errand(server, change))).await?;
    let (mut run, mut dropped, mut failed) = (0, 0, None);
    for (change, errand) in changes.iter().zip(errands) {
        match in_turn::run(server, (workload, &change.key), errand).await {
            Ok(_) if change.act == Act::Drop => dropped += 1,
            Ok(_) => run += 1,
            Err(problem) if problem.code == Code::NotFound => {}
            Err(problem) => {
                failed = Some(problem);
                break;
            }
        }
    }
    let what = format!("run {run} and drop {dropped} timer(s) in {workload}");
    server.cluster.note(by, (what, None), None).await;
    failed.map_or(Ok(run + dropped), Err)
}

async fn errand(server: &NodeServer, change: &Change) -> Result<Errand, Problem> {
    if change.given_up {
        let refused =
            |words| Problem::new(Code::Refused, format!("cannot change all dead-lettered timers: {words}"));
        builds::reaches(&server.cluster, GIVEN_UP_ALONE_SINCE).await.map_err(refused)?;
    }
    let act = match (change.act, change.given_up) {
        (Act::Run, true) => TimerAct::RunGivenUp,
        (Act::Drop, true) => TimerAct::DropSetAside,
        (Act::Run, false) => TimerAct::RunNow,
        (Act::Drop, false) => TimerAct::Drop,
        (Act::Unknown, _) => return Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    };
    Ok(Errand::Timer(Arc::new(TimerTurn { name: change.name.clone(), act })))
}
