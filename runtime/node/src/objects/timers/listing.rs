//! Lists a workload's timers from the shard owners, and changes a timer through its key's call queue.

use std::sync::Arc;

use shardloom::access::AuthorizedAction;
use shardloom::cluster::state::ShardState;
use shardloom::problem::{Code, Problem};
use shardloom_api::timers::{Act, Timer as ApiTimer, TimerAck, TimerChange, TimerListQuery, Timers};
use shardloom_host::StateError;
use shardloom_objects::key_layout::TIMERS;
use shardloom_objects::timers::{DEAD_LETTER, Timer, TimerName, is_internal};
use shardloom_objects::waits::ShardConditions;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::peer::{NodePage, rpc};
use shardloom_protocol::timers::{ListedTimer, TimerAction, TimerCommand, TimersRequest};

use crate::objects::bytes_as_text::escape;
use crate::objects::internal_call::{self, QueuedChange};
use crate::objects::paging;
use crate::server::NodeServer;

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
pub async fn list(server: &NodeServer, name: &str, query: TimerListQuery) -> Result<Timers, Problem> {
    let view = server.cluster.view();
    let params = TimersRequest {
        workload: name.to_owned(),
        key: query.key,
        given_up: query.given_up,
        after: query.after_key.map(|key| (key, query.after_name.unwrap_or_default())),
        limit: paging::page_size(query.limit),
    };
    let local = || local_timers(server, &params);
    let page = paging::workload_page(server, &view, "timers", &params, rpc::Timers, local).await?;
    let to_row = |(node, timer): (_, ListedTimer)| {
        let mut conditions = paging::conditions(server, &view, name, node);
        if let Some(workload) = view.workloads.get(name) {
            conditions.is_paused = view.holds_timer(workload, &timer.name);
        }
        to_api_timer(timer, conditions)
    };
    Ok(Timers {
        is_paused: view.paused.contains(name),
        more: page.more,
        timers: page.rows.into_iter().map(to_row).collect(),
        unknown_shards: page.unknown_shards,
    })
}

/// Returns the first matching timers, ordered by key and name, on the shards that this node serves, and the
/// list of those shards. Errors are human-readable messages.
pub async fn local_timers(
    server: &NodeServer,
    params: &TimersRequest,
) -> Result<NodePage<ListedTimer>, String> {
    paging::local_page(server, params.limit, |state| first_timers(state, params)).await
}

/// Returns the first matching timers of one shard.
fn first_timers(state: &ShardState, params: &TimersRequest) -> Result<Vec<ListedTimer>, StateError> {
    let kind = if params.given_up { DEAD_LETTER } else { TIMERS };
    let mut range = paging::row_range(kind, params.key.as_deref());
    if let Some((key, name)) = &params.after {
        range.start =
            range.start.max([&[kind][..], key.as_bytes(), &[0], name.as_bytes(), &[0]].concat().into());
    }
    paging::shard_page(state, &params.workload, range, params.limit, |row, value| {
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
    authorization: &AuthorizedAction,
    workload: &str,
    change: TimerChange,
) -> Result<TimerAck, Problem> {
    let operation = to_operation(&change)?;
    let description = format!("{} the timer {:?} of {:?} in {workload}", change.act, change.name, change.key);
    internal_call::run_audited(server, authorization, description, workload, &change.key, operation)
        .await
        .map(|_| TimerAck {})
}

/// Runs or deletes several timers in order, and writes one audit entry. Returns the number that were found.
/// If a change fails, the earlier ones remain in effect.
pub async fn change_many(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    changes: Vec<TimerChange>,
) -> Result<usize, Problem> {
    internal_call::check_change_count(changes.len(), "timer")?;
    let kinds = changes.iter().map(to_operation).collect::<Result<Vec<_>, _>>()?;
    let changes = changes.iter().zip(kinds);
    let changes = changes
        .map(|(change, operation)| QueuedChange { key: &change.key, act: change.act, operation })
        .collect();
    internal_call::apply_changes(server, authorization, workload, "timer", changes).await
}

fn to_operation(change: &TimerChange) -> Result<Operation, Problem> {
    let action = match (change.act, change.given_up) {
        (Act::Run, true) => TimerAction::RunGivenUp,
        (Act::Drop, true) => TimerAction::DropSetAside,
        (Act::Run, false) => TimerAction::RunNow,
        (Act::Drop, false) => TimerAction::Drop,
        (Act::Unknown, _) => return Err(Problem::new(Code::BadRequest, "`act` must be `run` or `drop`")),
    };
    Ok(Operation::Timer(Arc::new(TimerCommand { name: change.name.clone(), act: action })))
}
