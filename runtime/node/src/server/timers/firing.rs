//! Has timers fire on the shards that this node serves, as they are due.
//!
//! What is due is looked for where the [`agenda`](crate::server::calls::agenda) says, and queued as a call of
//! the timer's key. In its turn the timer's row decides: so it does no harm to queue one twice, or one that
//! has changed meanwhile. When the call is over, the row is looked at again: it may have been written anew
//! meanwhile, and that was passed over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_host::StateError;
use shardloom_objects::timers::{DUE, GIVEN_UP, TimerName, due_row};
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::timers::{TimerAct, TimerTurn};
use shardloom_sharding::ids::{Epoch, ShardId};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::server::allow::Identity;
use crate::server::calls::agenda::Date;
use crate::server::calls::errand::Errand;
use crate::server::calls::places::Place;
use crate::server::calls::trip::{Step, Taken};
use crate::server::node_server::NodeServer;
use crate::server::state::ShardState;
use crate::server::timers::later_dates::{LaterDates, firing_early};
use crate::server::view::View;

/// How long a timer's call may wait for its turn and run, before it is queued again.
const CALL_MAX: Duration = Duration::from_secs(60);
/// The pause before a timer is tried again that could not fire, as on a full disk, in milliseconds.
const RETRY_MS: u64 = 1_000;
/// The pause before this node looks again whether it serves a shard that it owns.
const SERVED_SOON: Duration = Duration::from_millis(20);
/// The longest pause: the cluster's time may be set right meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Rows that are read beyond those which are under way.
const ROWS_MORE: usize = 64;

/// What the node knows of its timers.
struct Watch<'a> {
    server: &'a Arc<NodeServer>,
    /// Shards whose timers are in the agenda, with the epochs under which they were looked for.
    shards: BTreeMap<ShardId, Epoch>,
    /// Workloads, and whether they are paused.
    workloads: BTreeMap<Arc<str>, bool>,
    /// Calls of timers that are queued or run, by workload: their places and the rows that they were found by.
    under_way: BTreeMap<Arc<str>, BTreeSet<(ShardId, Bytes)>>,
    /// Shards where more is due than may be under way, by workload; the one that waits for longest comes first.
    waiting: BTreeMap<Arc<str>, VecDeque<ShardId>>,
    /// Where dates that are to come are still to be looked through.
    later: LaterDates,
    /// How often the time had been set back when all was last looked for.
    set_back: u64,
    calls: JoinSet<Fired>,
}

/// The call of a timer is over.
struct Fired {
    place: Place,
    row: Bytes,
    /// Whether its row says by now what becomes of it.
    settled: bool,
}

/// Has timers fire until the server finishes.
pub async fn run(server: &Arc<NodeServer>) {
    let mut watch = Watch {
        server,
        shards: BTreeMap::new(),
        workloads: BTreeMap::new(),
        under_way: BTreeMap::new(),
        waiting: BTreeMap::new(),
        later: LaterDates::default(),
        set_back: 0,
        calls: JoinSet::new(),
    };
    let mut changed = server.fabric.changed();
    let mut follows = true;
    loop {
        let set_back = server.router.time.times_set_back();
        if std::mem::replace(&mut watch.set_back, set_back) != set_back {
            watch.shards.clear();
            follows = true;
        }
        if follows {
            follows = !watch.follow(&server.fabric.view());
        }
        let pause = watch.fire_all_due().await;
        tokio::select! {
            Some(fired) = watch.calls.join_next() => {
                if let Ok(fired) = fired {
                    watch.over(fired);
                }
            }
            () = server.router.agenda.earlier() => {}
            seen = changed.changed() => {
                follows = true;
                if seen.is_err() {
                    return;
                }
            }
            () = sleep(if follows { pause.min(SERVED_SOON) } else { pause }) => {}
        }
    }
}

impl Watch<'_> {
    /// Looks for timers where this node has begun to serve, and of workloads that are deployed again or go on. Says whether
    /// it serves all that it owns.
    fn follow(&mut self, view: &View) -> bool {
        let (agenda, now) = (&self.server.router.agenda, self.server.router.time.now().unwrap_or(0));
        let is_own = |shard: ShardId| view.map.owner(shard) == Some(view.this_node);
        if self.shards.keys().any(|shard| !is_own(*shard)) {
            self.shards.retain(|shard, _| is_own(*shard));
            agenda.retain(is_own);
        }
        let mut all = true;
        for shard in view.map.shards().filter(|shard| is_own(*shard)) {
            if self.shards.get(&shard) != Some(&view.map.epoch(shard)) {
                all &= self.look_for_all(view, shard, now);
            }
        }
        self.workloads.retain(|workload, _| view.workloads.contains_key(&**workload));
        for workload in view.workloads.keys() {
            let is_paused = view.paused.contains(workload);
            let name: Arc<str> = Arc::from(workload.as_str());
            if self.workloads.insert(Arc::clone(&name), is_paused).is_none_or(|before| before && !is_paused) {
                for shard in self.shards.keys() {
                    let place = Place { shard: *shard, workload: Arc::clone(&name) };
                    self.later.note(place.clone(), now);
                    agenda.note(place, 0);
                }
            }
        }
        all
    }

    /// Notes which workloads may have timers on a shard, if this node serves it.
    fn look_for_all(&mut self, view: &View, shard: ShardId, now: u64) -> bool {
        let Some(state) = self.state(shard) else { return false };
        for name in state.namespaces().into_iter().filter(|name| view.workloads.contains_key(name)) {
            let place = Place { shard, workload: Arc::from(name.as_str()) };
            if matches!(state.scan(&name, &[GIVEN_UP], Some(&[GIVEN_UP + 1]), 1, 0), Ok(rows) if !rows.is_empty())
            {
                self.server.router.agenda.given_up.note(place.clone());
            }
            self.later.note(place.clone(), now);
            self.server.router.agenda.note(place, 0);
        }
        self.shards.insert(shard, view.map.epoch(shard));
        true
    }

    fn state(&self, shard: ShardId) -> Option<Arc<dyn ShardState>> {
        self.server.fabric.state(shard, self.server.fabric.served(shard)?)
    }

    /// Queues all timers that are due; says how long there is nothing to do.
    async fn fire_all_due(&mut self) -> Duration {
        let Some(now) = self.server.router.time.now() else { return SERVED_SOON };
        let view = self.server.fabric.view();
        while let Some((place, first)) = self.server.router.agenda.take(now) {
            let workload = Arc::clone(&place.workload);
            self.fire_due(&view, place, first, now);
            self.look_where_more_waits(workload);
            // Each look may be at the disk.
            tokio::task::yield_now().await;
        }
        if self.fire_early(&view, now) && !self.later.is_empty() {
            return Duration::ZERO;
        }
        let next = self.server.router.agenda.next().unwrap_or(u64::MAX);
        Duration::from_millis(next.saturating_sub(now)).min(PAUSE_MAX)
    }

    /// Looks through a page of later dates, and queues what fires all the same. Says whether there was room
    /// for that.
    fn fire_early(&mut self, view: &View, now: u64) -> bool {
        let Some((place, from)) = self.later.take() else { return true };
        // What is deployed later, goes on or is served again, is looked for anew.
        if !view.workloads.contains_key(&*place.workload) || view.paused.contains(&*place.workload) {
            return true;
        }
        let Some(state) = self.state(place.shard) else { return true };
        let (rows, next) = match firing_early(&*state, &place.workload, &from, now) {
            Ok(page) => page,
            Err(error) => {
                // Those that are due are looked for again and again; these, once the shard is served anew.
                tracing::warn!(shard = %place.shard, workload = &*place.workload, %error, "timers cannot be read");
                return true;
            }
        };
        for row in rows {
            if view.is_full_here() || !self.queue(view, &place, &row) {
                self.later.go_on(place, row);
                return false;
            }
        }
        if let Some(next) = next {
            self.later.go_on(place, next);
        }
        true
    }

    /// Queues what is due at one place, from the date `first` on, and notes when to look there again.
    fn fire_due(&mut self, view: &View, place: Place, first: u64, now: u64) {
        let agenda = &self.server.router.agenda;
        // Noted here too: it may go on before the next look at the cluster, which then notes its places again.
        if !view.workloads.contains_key(&*place.workload) {
            self.workloads.remove(&place.workload);
            return;
        }
        if view.paused.contains(&*place.workload) {
            self.workloads.insert(place.workload, true);
            return;
        }
        // Once it is served again, all is looked for anew.
        let Some(state) = self.state(place.shard) else {
            self.shards.remove(&place.shard);
            return;
        };
        let busy = self.under_way.get(&place.workload).map_or(0, BTreeSet::len);
        let most = busy + ROWS_MORE;
        let later = Date { look: now + RETRY_MS, first };
        let rows = match rows_between(&*state, &place.workload, first, Some(now + 1), most) {
            Ok(rows) => rows,
            Err(error) => {
                tracing::warn!(shard = %place.shard, workload = &*place.workload, %error, "timers cannot be read");
                return agenda.note_date(place, later);
            }
        };
        let is_page = rows.len() == most;
        for (row, _) in rows {
            if view.is_full_here() {
                return agenda.note_date(place, later);
            }
            if !self.queue(view, &place, &row) {
                let waiting = self.waiting.entry(place.workload).or_default();
                if !waiting.contains(&place.shard) {
                    waiting.push_back(place.shard);
                }
                return;
            }
        }
        let agenda = &self.server.router.agenda;
        if is_page {
            return agenda.note_date(place, Date { look: now, first });
        }
        match rows_between(&*state, &place.workload, now + 1, None, 1) {
            Ok(next) => {
                if let Some((due, _)) = next.first().and_then(|(row, _)| due_row(row)) {
                    agenda.note(place, due);
                }
            }
            Err(_) => agenda.note_date(place, later),
        }
    }

    /// Queues the call of a timer, unless it is under way. Says whether there was room for it.
    fn queue(&mut self, view: &View, place: &Place, row: &Bytes) -> bool {
        let Some((_, timer)) = due_row(row) else { return true };
        let under_way = self.under_way.entry(Arc::clone(&place.workload)).or_default();
        let call = (place.shard, row.clone());
        if under_way.contains(&call) {
            return true;
        }
        if under_way.len() >= self.server.router.timers_at_once() {
            return false;
        }
        under_way.insert(call);
        self.fire(view, place.clone(), timer, row.clone());
        true
    }

    /// Has the shard looked at where more of a workload's timers are due, if there is room for them: the one
    /// that waits for longest.
    fn look_where_more_waits(&mut self, workload: Arc<str>) {
        let busy = self.under_way.get(&workload).map_or(0, BTreeSet::len);
        if busy < self.server.router.timers_at_once()
            && let Some(shard) = self.waiting.get_mut(&workload).and_then(VecDeque::pop_front)
        {
            self.server.router.agenda.note(Place { shard, workload }, 0);
        }
    }

    /// Queues the call of a timer.
    fn fire(&mut self, view: &View, place: Place, timer: TimerName<'_>, row: Bytes) {
        let request = GuestRequest {
            key: timer.key.to_owned(),
            method: String::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            http: None,
        };
        let turn = TimerTurn { name: timer.name.to_owned(), act: TimerAct::Fire };
        let taken = Taken {
            id: self.server.router.new_id(),
            workload: place.workload.to_string(),
            key_from: None,
            request: Arc::new(request),
            errand: Errand::Timer(Arc::new(turn)),
            by: Identity::Node(view.this_node),
            exchange: None,
            room: None,
            deadline: Instant::now() + CALL_MAX,
        };
        let (server, workload) = (Arc::clone(self.server), view.workloads.get(&*place.workload).cloned());
        self.calls.spawn(async move {
            let ended = match workload {
                Some(workload) => server.router.run_here(place.shard, &workload, &taken).await,
                None => Step::AgainLater,
            };
            let settled = matches!(ended, Step::Done(Ok(answer)) if answer.said.is_ok());
            Fired { place, row, settled }
        });
    }

    /// Makes room for the next one, and notes when to look at the same row again if it is still there: it was
    /// passed over for as long as its call was under way.
    fn over(&mut self, fired: Fired) {
        let Fired { place, row, settled } = fired;
        if let Some(under_way) = self.under_way.get_mut(&place.workload) {
            under_way.remove(&(place.shard, row.clone()));
        }
        let due = due_row(&row).map_or(0, |(due, _)| due);
        match self.state(place.shard).map(|state| state.get(&place.workload, &row)) {
            // Once it is served again, all is looked for anew.
            None => drop(self.shards.remove(&place.shard)),
            Some(Ok(None)) => {}
            Some(Ok(Some(_)) | Err(_)) => {
                let now = self.server.router.time.now().unwrap_or(0);
                let look = if settled { due } else { now + RETRY_MS };
                self.server.router.agenda.note_date(place.clone(), Date { look, first: due });
            }
        }
        self.look_where_more_waits(place.workload);
    }
}

/// The rows of timers that are due from one date on, and before another one.
fn rows_between(
    state: &dyn ShardState,
    workload: &str,
    from: u64,
    before: Option<u64>,
    most: usize,
) -> Result<Vec<(Bytes, Bytes)>, StateError> {
    let row = |date: u64| [&[DUE][..], &date.to_be_bytes()].concat();
    let end = before.map_or_else(|| vec![DUE + 1], row);
    state.scan(workload, &row(from), Some(&end), most, usize::MAX)
}
