//! The benchmark clients. Each makes one call at a time: back to back in a closed loop, or on schedule in an
//! open loop.
//!
//! All clients run on one thread. A connection is only a descriptor and a buffer, so thousands of clients are
//! cheap. The thread's own CPU usage is reported next to the cluster's figures.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::alarm::Alarm;
use super::connection::Connection;
use super::nodes::NodePool;
use super::owners::OwnerCache;
use super::requests::RequestTemplates;
use super::response::{CallFailure, ResponseHead};
use super::sampler::{CallSampler, SampledCall};
use super::schedule::Schedule;
use super::stats::{CallRecord, CallStats, ModeStats};

/// Extra time to wait beyond a call's timeout, because the node's own timeout error arrives just after it.
const RESPONSE_GRACE: Duration = Duration::from_secs(3);
/// The start delay above which an open-loop call counts as late.
const LATE_THRESHOLD: Duration = Duration::from_millis(1);
/// The delay in a closed-loop client when no node is reachable. Failing at CPU speed would add no
/// information.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(100);

/// The choice of node for each call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum RoutingMode {
    /// A random node.
    All,
    /// The first node in `--server`.
    One,
    /// The owner of the key's shard, if known.
    Owner,
}

/// The rule for starting calls.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum LoadModel {
    /// A fixed number of clients, each calling back to back.
    Closed { clients: usize },
    /// A fixed call rate.
    Open {
        per_second: f64,
        /// The maximum number of calls in flight.
        outstanding: usize,
    },
}

/// The state shared by all clients.
pub(super) struct LoadGenerator {
    pub(super) requests: RequestTemplates,
    pub(super) nodes: RefCell<NodePool>,
    pub(super) owners: RefCell<OwnerCache>,
    pub(super) sampler: RefCell<CallSampler>,
    /// The timeout of each call.
    pub(super) call_timeout: Duration,
    /// Statistics since the last progress line.
    pub(super) recent: RefCell<CallStats>,
    /// The time at which the run was stopped early, if it was.
    pub(super) stopped: Cell<Option<Instant>>,
    /// Wakes the clients that are waiting to start a call.
    pub(super) stop: CancellationToken,
    /// Abandons the calls in flight.
    pub(super) abort: CancellationToken,
}

/// A period during which calls use one routing mode.
struct TimeSlice<'a> {
    routing_mode: RoutingMode,
    end: Instant,
    /// `None` in a closed loop.
    pacer: Option<Pacer>,
    stats: &'a RefCell<ModeStats>,
}

/// Paces an open loop. Idle clients queue on the mutex, and the first one waits on the timer.
struct Pacer {
    schedule: Mutex<Schedule>,
    alarm: Alarm,
}

/// The result of a call, before it is recorded.
struct CallResult {
    outcome: Result<(), CallFailure>,
    /// The node that ran the call.
    ran_on: Option<usize>,
    /// Whether the node was unreachable, so that nothing was sent.
    unreachable: bool,
}

impl LoadGenerator {
    /// Makes calls for `duration`, then waits for the last one to finish. Fails if the timer cannot be
    /// created.
    pub(super) async fn run(
        &self,
        routing_mode: RoutingMode,
        load_model: LoadModel,
        duration: Duration,
        stats: &RefCell<ModeStats>,
    ) -> anyhow::Result<()> {
        let start = Instant::now();
        let (clients, pacer) = match load_model {
            LoadModel::Closed { clients } => (clients, None),
            LoadModel::Open { per_second, outstanding } => {
                let schedule = Mutex::new(Schedule::new(start, per_second));
                (outstanding, Some(Pacer { schedule, alarm: Alarm::new()? }))
            }
        };
        let slice = TimeSlice { routing_mode, end: start + duration, pacer, stats };
        let mut client_tasks: FuturesUnordered<_> = (0..clients).map(|_| self.run_client(&slice)).collect();
        while let Some(result) = client_tasks.next().await {
            result?;
        }
        drop(client_tasks);
        let end = self.stopped.get().map_or(slice.end, |stopped_at| stopped_at.clamp(start, slice.end));
        let mut stats = stats.borrow_mut();
        stats.duration += end - start;
        if let Some(pacer) = slice.pacer {
            stats.not_started += pacer.schedule.into_inner().missed(end);
        }
        Ok(())
    }

    /// Stops starting new calls.
    pub(super) fn stop(&self) {
        self.stopped.set(Some(Instant::now()));
        self.stop.cancel();
    }

    async fn run_client(&self, slice: &TimeSlice<'_>) -> anyhow::Result<()> {
        let mut request = Vec::new();
        while let Some(due) = self.next_start(slice).await? {
            let sample = self.sampler.borrow_mut().next_call();
            let started_at = Instant::now();
            let target_node = self.choose_node(slice.routing_mode, sample.key, started_at);
            let result = self.call(target_node, sample, &mut request).await;
            if result.unreachable && slice.routing_mode == RoutingMode::Owner {
                self.owners.borrow_mut().forget(sample.key);
            }
            let record = CallRecord {
                node: result.ran_on.unwrap_or(target_node),
                method: sample.method,
                outcome: result.outcome.map(|()| due.elapsed()),
                direct: result.ran_on == Some(target_node),
                late: started_at.saturating_duration_since(due) > LATE_THRESHOLD,
            };
            self.recent.borrow_mut().record(record.outcome.as_ref().ok().copied());
            slice.stats.borrow_mut().record(record);
            let all_unreachable = result.unreachable && self.nodes.borrow().all_in_cooldown(Instant::now());
            if all_unreachable && slice.pacer.is_none() {
                tokio::select! {
                    () = sleep(UNREACHABLE_BACKOFF) => {}
                    () = self.stop.cancelled() => {}
                }
            }
        }
        Ok(())
    }

    /// Waits until the next call is due, and returns its scheduled start. Returns `None` if no more calls
    /// should start.
    async fn next_start(&self, slice: &TimeSlice<'_>) -> anyhow::Result<Option<Instant>> {
        let Some(pacer) = &slice.pacer else {
            let now = Instant::now();
            return Ok((now < slice.end && self.stopped.get().is_none()).then_some(now));
        };
        let mut schedule = pacer.schedule.lock().await;
        let due = schedule.due();
        if due >= slice.end || self.stopped.get().is_some() || Instant::now() >= slice.end {
            return Ok(None);
        }
        tokio::select! {
            biased;
            result = pacer.alarm.sleep_until(due) => result?,
            () = self.stop.cancelled() => return Ok(None),
        }
        schedule.advance();
        Ok(Some(due))
    }

    fn choose_node(&self, routing_mode: RoutingMode, key: u32, now: Instant) -> usize {
        let nodes = self.nodes.borrow();
        let owner = || self.owners.borrow().owner(key).filter(|owner| nodes.is_usable(*owner, now));
        let preferred_node = match routing_mode {
            RoutingMode::One => Some(0),
            RoutingMode::Owner => owner(),
            RoutingMode::All => None,
        };
        preferred_node
            .unwrap_or_else(|| nodes.pick_any(now, |count| self.sampler.borrow_mut().random_index(count)))
    }

    async fn call(&self, target_node: usize, sample: SampledCall, request: &mut Vec<u8>) -> CallResult {
        let was_sent = Cell::new(false);
        let exchange = timeout(
            self.call_timeout + RESPONSE_GRACE,
            self.exchange(target_node, sample, request, &was_sent),
        );
        let failure = tokio::select! {
            biased;
            result = exchange => match result {
                Ok(Ok((connection, head))) => return self.handle_response(target_node, sample.key, connection, &head),
                Ok(Err(message)) if was_sent.get() => CallFailure::client_side("connection-lost", "unknown", message),
                Ok(Err(message)) => CallFailure::client_side("unreachable", "no", message),
                Err(_) if was_sent.get() => CallFailure::client_side("no-answer", "unknown", "the request timed out"),
                Err(_) => CallFailure::client_side("unreachable", "no", "the connection timed out"),
            },
            () = self.abort.cancelled() => {
                let executed = if was_sent.get() { "unknown" } else { "no" };
                CallFailure::client_side("given-up", executed, "the benchmark was stopped before the node responded")
            }
        };
        let unreachable = failure.code == "unreachable";
        if unreachable {
            self.nodes.borrow_mut().mark_unreachable(target_node, Instant::now());
        }
        CallResult { outcome: Err(failure), ran_on: None, unreachable }
    }

    async fn exchange(
        &self,
        target_node: usize,
        sample: SampledCall,
        request: &mut Vec<u8>,
        was_sent: &Cell<bool>,
    ) -> Result<(Connection, ResponseHead), String> {
        let pooled_connection = self.nodes.borrow_mut().take_connection(target_node, Instant::now());
        let target = {
            let nodes = self.nodes.borrow();
            self.requests.write(sample.method, sample.key, nodes.name(target_node).1, request);
            if pooled_connection.is_some() { None } else { nodes.target(target_node).cloned() }
        };
        let mut connection = match (pooled_connection, target) {
            (Some(connection), _) => connection,
            (None, Some(target)) => Connection::open(&target).await?,
            (None, None) => return Err("the node does not advertise a usable address".into()),
        };
        was_sent.set(true);
        let head = connection.exchange(request, self.requests.is_head_request(sample.method)).await?;
        Ok((connection, head))
    }

    fn handle_response(
        &self,
        target_node: usize,
        key: u32,
        connection: Connection,
        head: &ResponseHead,
    ) -> CallResult {
        let mut nodes = self.nodes.borrow_mut();
        let ran_on = head.node.and_then(|id| nodes.find_or_insert(id, connection.advertised_address(head)));
        if let (Some(node), Some(shard)) = (ran_on, head.shard) {
            self.owners.borrow_mut().record(key, shard, node);
        }
        let outcome = if head.status < 400 { Ok(()) } else { Err(connection.failure(head)) };
        if head.keep_alive {
            nodes.return_connection(target_node, connection);
        }
        CallResult { outcome, ran_on, unreachable: false }
    }
}
