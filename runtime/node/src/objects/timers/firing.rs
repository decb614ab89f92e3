//! Drives [`shardloom_objects::timer_scheduler`]: reports which shards this node serves, reads the
//! rows that it requests, and queues timers as calls to their keys.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use shardloom::calls::request::CallRequest;
use shardloom::calls::router::RouteStep;
use shardloom::calls::task::call_duration_max;
use shardloom::cluster::state::ShardState;
use shardloom::cluster::workload_state::WorkloadState;
use shardloom::view::owned_shards::OwnedShards;
use shardloom::view::{View, WAKE_TIMER};
use shardloom_objects::staged_restore;
use shardloom_objects::timer_scan::{TimerPage, TimerScan};
use shardloom_objects::timer_scheduler::{SchedulerCommand, SchedulerEvent, WorkloadShard};
use shardloom_objects::timers::{SOCKETS, parse_due_row};
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::operation::Operation;
use shardloom_protocol::timers::{TimerAction, TimerCommand};
use shardloom_sharding::ids::ShardId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::objects::live::closed_sockets;
use crate::server::NodeServer;

/// Delay before rechecking whether this node serves a shard that it owns.
const SERVING_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum sleep, since cluster time may be corrected in the meantime.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Interval at which every workload and shard is scanned, regardless of notifications.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of restores in paused workloads that run at a time. The others wait for their next scan.
const PAUSED_RESTORES_MAX: usize = 8;
/// Number of scans before yielding. Each may hit the disk.
const SCANS_PER_YIELD: usize = 8;

struct TimerDriver<'a> {
    server: &'a Arc<NodeServer>,
    shards: OwnedShards,
    /// The opened workloads, and whether each is paused.
    workloads: BTreeMap<String, bool>,
    /// The last restore or reshard, and how often cluster time has been set back. A change in either
    /// invalidates what is known about the rows.
    history: (u64, u64),
    /// Whether a shard or workload may still need to be opened.
    needs_open: bool,
    commands: Vec<SchedulerCommand>,
    runs: JoinSet<SchedulerEvent>,
    /// The runs that bypass the scheduler. See [`TimerDriver::fire_restore_timer`].
    paused_restores: JoinSet<bool>,
}

/// Fires timers until the server shuts down.
pub async fn run(server: &Arc<NodeServer>) {
    let mut driver = TimerDriver {
        server,
        shards: OwnedShards::default(),
        workloads: BTreeMap::new(),
        history: (0, 0),
        needs_open: true,
        commands: Vec::new(),
        runs: JoinSet::new(),
        paused_restores: JoinSet::new(),
    };
    let (mut view_changes, mut last_full_scan) = (server.cluster.changed(), Instant::now());
    server.router.time.wait_until_known().await;
    loop {
        let view = server.cluster.view();
        driver.apply_view(&view);
        if last_full_scan.elapsed() >= FULL_SCAN_INTERVAL {
            last_full_scan = Instant::now();
            view.workloads.keys().for_each(|workload| driver.schedule_full_scan(workload));
        }
        driver.step(SchedulerEvent::Tick);
        driver.execute_commands();
        let idle = driver.idle_time();
        tokio::select! {
            Some(Ok(event)) = driver.runs.join_next() => driver.step(event),
            () = server.router.follow_up.timer_queue.wait_for_earlier() => {}
            seen = view_changes.changed() => match seen {
                Ok(()) => driver.needs_open = true,
                Err(_) => return,
            },
            () = tokio::task::yield_now(), if !driver.commands.is_empty() => {}
            () = sleep(idle) => {}
        }
    }
}

impl TimerDriver<'_> {
    fn now(&self) -> u64 {
        self.server.router.time.now().expect("it was waited for, and stays known")
    }

    fn step(&mut self, event: SchedulerEvent) {
        let now = self.now();
        self.server.router.follow_up.timer_queue.scheduler().step(now, event, &mut self.commands);
    }

    /// Returns the time until there is work to do.
    fn idle_time(&self) -> Duration {
        let next = self.server.router.follow_up.timer_queue.scheduler().next_wakeup().unwrap_or(u64::MAX);
        let longest = if self.needs_open { SERVING_POLL_INTERVAL } else { SLEEP_MAX };
        Duration::from_millis(next.saturating_sub(self.now())).min(longest)
    }

    /// Opens newly served shards and redeployed workloads.
    fn apply_view(&mut self, view: &View) {
        let history = (
            view.restores.last_ended().max(view.last_reshard_step),
            self.server.router.time.times_set_back(),
        );
        if std::mem::replace(&mut self.history, history) != history {
            self.shards.close_all();
        } else if !self.needs_open {
            return;
        }
        let is_own = |shard: ShardId| view.map.owner(shard) == Some(view.this_node);
        self.shards.update(&view.map, view.this_node);
        self.server.router.follow_up.timer_queue.dead_letters.retain(is_own);
        self.workloads.retain(|workload, _| view.workloads.contains_key(workload));
        for workload in view.workloads.keys() {
            let is_paused = view.is_paused_or_fenced(workload);
            match self.workloads.insert(workload.clone(), is_paused) {
                None => self.locations(workload).for_each(|location| self.open(location)),
                Some(true) if !is_paused => self.schedule_full_scan(workload),
                Some(_) => {}
            }
        }
        self.needs_open = false;
        for shard in self.shards.unopened() {
            let Some(state) = self.state(shard) else {
                self.needs_open = true;
                continue;
            };
            for workload in state.namespaces() {
                self.open(WorkloadShard { shard, workload: workload.into() });
            }
            self.shards.mark_opened(shard);
        }
    }

    /// Returns the opened shards on which a workload has, or may have, state.
    fn locations(&self, workload: &str) -> impl Iterator<Item = WorkloadShard> {
        let has_state =
            move |shard: &ShardId| self.state(*shard).is_none_or(|state| state.bytes(workload) > 0);
        self.shards
            .opened()
            .filter(has_state)
            .map(move |shard| WorkloadShard { shard, workload: workload.into() })
    }

    fn open(&self, location: WorkloadShard) {
        self.server.router.follow_up.timer_queue.scheduler().open(&location, self.now());
        self.server.router.follow_up.timer_queue.dead_letters.insert(location);
    }

    fn schedule_full_scan(&self, workload: &str) {
        self.locations(workload).for_each(|location| {
            self.server.router.follow_up.timer_queue.scheduler().notify_write(&location, 0)
        });
    }

    fn state(&self, shard: ShardId) -> Option<Arc<ShardState>> {
        self.server.cluster.state(shard, self.server.cluster.serving_epoch(shard)?)
    }

    /// Executes the pending commands, and a limited number of follow-up commands.
    fn execute_commands(&mut self) {
        for _ in 0..SCANS_PER_YIELD {
            for command in std::mem::take(&mut self.commands) {
                match command {
                    SchedulerCommand::Scan(location, scan) => match self.read(&location, &scan) {
                        Some(page) => self.step(SchedulerEvent::ScanDone(location, scan, page)),
                        None => self.step(SchedulerEvent::ScanFailed(location, scan)),
                    },
                    SchedulerCommand::Run(location, row) => {
                        let server = Arc::clone(self.server);
                        self.runs.spawn(async move {
                            // The key waits for the run's outcome, so report one even after a panic.
                            let fire_result =
                                AssertUnwindSafe(fire(&server, &location, &row)).catch_unwind().await;
                            if matches!(fire_result, Ok(true)) {
                                SchedulerEvent::RunDone(location, row)
                            } else {
                                SchedulerEvent::RunFailed(location, row)
                            }
                        });
                    }
                }
            }
        }
    }

    /// Reads the page for a scan. Returns `None` if nothing may run at the moment.
    fn read(&mut self, location: &WorkloadShard, scan: &TimerScan) -> Option<TimerPage> {
        let view = self.server.cluster.view();
        let Some(workload) = view.workloads.get(&*location.workload) else {
            // The workload is opened again when it is redeployed, however soon that happens.
            self.workloads.remove(&*location.workload);
            return Some(TimerPage::default());
        };
        let Some(state) = self.state(location.shard) else {
            // Likewise, the shard is opened again when it is served.
            self.needs_open |= self.shards.close(location.shard);
            return Some(TimerPage::default());
        };
        let rows = WorkloadState::new(state, Arc::clone(&location.workload));
        let mut page = scan.read(&rows, self.now());
        if let Err(error) = &page {
            tracing::warn!(shard = %location.shard, workload = &*location.workload, %error, "failed to read \
                timers");
        }
        let workload = workload.on_shard(location.shard);
        let mut is_held = view.is_paused_or_fenced(&workload.name);
        if is_held
            && !view.holds_timer(&workload, WAKE_TIMER)
            && !matches!(scan, TimerScan::Early(_))
            && let Ok(page) = &mut page
        {
            // Skip the held timers, which the end of the pause scans again.
            page.firing.retain(|row| {
                parse_due_row(row).is_some_and(|(_, timer)| !view.holds_timer(&workload, timer.name))
            });
            self.workloads.entry(workload.name.clone()).and_modify(|is_paused| *is_paused = true);
            is_held = false;
        }
        let may_run = !is_held && !view.is_local_disk_full();
        let page = page.ok().filter(|page| may_run || page.firing.is_empty());
        if page.is_none() && view.reshard_of(&workload.name).is_none() {
            self.fire_restore_timer(location, &rows);
        }
        page
    }

    /// Fires a due timer of a staged restore although the workload's other timers may not run. Such a timer
    /// runs no guest, and an operator who pauses a workload for a restore expects the restore to complete.
    fn fire_restore_timer(&mut self, location: &WorkloadShard, rows: &WorkloadState) {
        while self.paused_restores.try_join_next().is_some() {}
        if self.paused_restores.len() < PAUSED_RESTORES_MAX
            && let Ok(Some(row)) = staged_restore::find_due_timer(rows, self.now())
        {
            let (server, location) = (Arc::clone(self.server), location.clone());
            self.paused_restores.spawn(async move { fire(&server, &location, &row).await });
        }
    }
}

/// Runs a timer through its key's call queue. Returns whether the timer's row now reflects the outcome.
async fn fire(server: &NodeServer, location: &WorkloadShard, row: &[u8]) -> bool {
    let view = server.cluster.view();
    let Some(((_, timer), workload)) = parse_due_row(row).zip(view.workloads.get(&*location.workload)) else {
        return false;
    };
    let request = GuestRequest {
        key: timer.key.to_owned(),
        method: String::new(),
        headers: Vec::new(),
        body: Bytes::new(),
        http: None,
    };
    let operation = match timer.name {
        // Contact the other nodes before entering the call queue, so that no call waits for them.
        SOCKETS => match Box::pin(closed_sockets::find_closed(server, location, timer.key)).await {
            Some(closed_sockets) => Operation::SocketsClosed(Arc::new(closed_sockets)),
            None => return false,
        },
        name => Operation::Timer(Arc::new(TimerCommand { name: name.to_owned(), act: TimerAction::Fire })),
    };
    let deadline = Instant::now() + call_duration_max(&workload.on_shard(location.shard));
    let call_request =
        CallRequest::internal(server.router.new_id(), request, operation, view.this_node, deadline);
    let outcome = server.router.run_local(location.shard, workload, &call_request).await;
    matches!(outcome, RouteStep::Done(Ok(answer)) if answer.result.is_ok())
}
