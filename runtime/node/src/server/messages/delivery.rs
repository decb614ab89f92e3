//! Has messages leave the shards that this node serves, and arrive at those that their keys belong to.
//!
//! On each channel, from one workload and shard to another, one delivery is under way at a time. It begins with the oldest
//! message whose arrival is not confirmed (rule 34).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shardloom_host::{StateError, StateView};
use shardloom_objects::key_layout::OUTBOX;
use shardloom_objects::messages::{Channel, GIVEN_UP, RETAINED, Sent, decode};
use shardloom_objects::turns::Place;
use shardloom_protocol::batch::{Change, WriteBatch};
use shardloom_protocol::call::GuestRequest;
use shardloom_protocol::messages::Delivery;
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::messages::MessageName;
use shardloom_sharding::protocol::rules::AllRules;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::server::allow::Identity;
use crate::server::backup::committed;
use crate::server::calls::errand::Errand;
use crate::server::calls::opened::Opened;
use crate::server::calls::trip::Taken;
use crate::server::calls::undelivered::Way;
use crate::server::node_server::NodeServer;
use crate::server::state::NotWritten;
use crate::server::view::{View, Workload};

/// Channels on which this node delivers at once: enough to hide how long commits take, and few beside its calls.
const CHANNELS_MAX: usize = 256;
/// Messages, and about as many bytes, that go together.
const TOGETHER: (usize, usize) = (256, 48 << 10);
/// How long a delivery may take before it is made again.
const CALL_MAX: Duration = Duration::from_secs(10);
/// The pause before a channel is tried again on which nothing arrives.
const RETRY: Duration = Duration::from_millis(500);
/// The pause before this node looks again whether it serves a shard that it owns.
const SERVED_SOON: Duration = Duration::from_millis(20);
/// Rows that are removed at once.
const REMOVED_MAX: usize = 1_000;
/// The one reason for which a channel is not tried again until something has changed.
const NOT_DEPLOYED: &str = "it is not deployed";

/// Why nothing more is delivered on a channel for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rest {
    /// Nothing is left.
    Empty,
    /// Something does not arrive.
    Held,
    /// The receiver is not deployed. Its state was last deleted by this entry of the control log.
    Nowhere(u64),
}

/// What has come of the deliveries on a channel.
struct Delivered {
    rest: Rest,
    /// Whether some that have arrived are kept for a backup.
    retains: bool,
}

/// What the node knows of its channels.
struct Post<'a> {
    server: &'a Arc<NodeServer>,
    /// Shards whose messages were looked for, with the epochs under which they were.
    shards: BTreeMap<ShardId, Epoch>,
    /// The workloads that were deployed then, and the last restore.
    workloads: (BTreeSet<String>, u64),
    /// Channels on which messages are delivered, and whether more may have come since.
    under_way: BTreeMap<Way, bool>,
    /// Those to workloads that are not deployed, as in [`Rest::Nowhere`].
    nowhere: BTreeMap<Way, u64>,
    /// Where messages have arrived that are kept for a backup.
    retained: BTreeSet<Place>,
    /// Those on which nothing arrives, by when they are tried again.
    later: BTreeMap<Instant, Vec<Way>>,
    channels: JoinSet<(Way, Delivered)>,
}

/// Delivers messages until the server finishes.
pub async fn run(server: &Arc<NodeServer>) {
    let mut post = Post {
        server,
        shards: BTreeMap::new(),
        workloads: (BTreeSet::new(), 0),
        under_way: BTreeMap::new(),
        nowhere: BTreeMap::new(),
        retained: BTreeSet::new(),
        later: BTreeMap::new(),
        channels: JoinSet::new(),
    };
    let mut changed = server.fabric.changed();
    let mut follows = true;
    loop {
        let view = server.fabric.view();
        if follows {
            follows = !post.follow(&view).await;
        }
        post.release(&view).await;
        let later = post.later.split_off(&Instant::now());
        let due = std::mem::replace(&mut post.later, later).into_values().flatten();
        // The next owner of a shard looks for all that is left there.
        for way in due.filter(|way| view.map.owner(way.from.shard) == Some(view.this_node)) {
            server.router.undelivered.note(way);
        }
        while post.under_way.len() < CHANNELS_MAX
            && let Some(way) = server.router.undelivered.take()
        {
            post.begin(way);
        }
        let pause = if follows { SERVED_SOON } else { RETRY };
        tokio::select! {
            Some(ended) = post.channels.join_next() => {
                if let Ok((way, delivered)) = ended {
                    post.over(way, &delivered);
                }
            }
            () = server.router.undelivered.more() => {}
            seen = changed.changed() => {
                follows = true;
                if seen.is_err() {
                    return;
                }
            }
            () = sleep(pause), if follows || !post.later.is_empty() || !post.retained.is_empty() => {}
        }
    }
}

impl Post<'_> {
    /// Looks for messages where this node has begun to serve, and for those that have somewhere to go by now. Says whether it
    /// serves all that it owns.
    async fn follow(&mut self, view: &View) -> bool {
        let undelivered = &self.server.router.undelivered;
        let is_own = |shard: ShardId| view.map.owner(shard) == Some(view.this_node);
        if self.shards.keys().any(|shard| !is_own(*shard)) {
            self.shards.retain(|shard, _| is_own(*shard));
            undelivered.retain(is_own);
            self.nowhere.retain(|way, _| is_own(way.from.shard));
            self.retained.retain(|place| is_own(place.shard));
        }
        for (way, _) in self.nowhere.extract_if(.., |way, erased| !is_nowhere(view, way, *erased)) {
            undelivered.note(way);
        }
        if !view.workloads.keys().eq(&self.workloads.0) || view.origin() != self.workloads.1 {
            self.workloads = (view.workloads.keys().cloned().collect(), view.origin());
            // Their senders may be deleted.
            std::mem::take(&mut self.nowhere).into_keys().for_each(|way| undelivered.note(way));
            // A restore brings messages that no call has sent here.
            self.shards.clear();
        }
        let mut all = true;
        for shard in view.map.shards().filter(|shard| is_own(*shard)) {
            if self.shards.get(&shard) != Some(&view.map.epoch(shard)) {
                all &= self.look_for_all(view, shard);
                // Each look may be at the disk.
                tokio::task::yield_now().await;
            }
        }
        all
    }

    /// Notes which messages there are on a shard, if this node serves it.
    fn look_for_all(&mut self, view: &View, shard: ShardId) -> bool {
        let Some(epoch) = self.server.fabric.served(shard) else { return false };
        let Some(state) = self.server.fabric.state(shard, epoch) else { return false };
        let undelivered = &self.server.router.undelivered;
        for name in state.namespaces() {
            let place = Place { shard, workload: Arc::from(name.as_str()) };
            let first = |start: &[u8], kind: u8| {
                let rows = state.scan(&name, start, Some(&[kind + 1]), 1, 0).ok()?;
                rows.into_iter().next().map(|(row, _)| row)
            };
            if first(&[GIVEN_UP], GIVEN_UP).is_some() {
                undelivered.given_up.note(place.clone());
            }
            if first(&[RETAINED], RETAINED).is_some() {
                self.retained.insert(place.clone());
            }
            for kind in [RETAINED, OUTBOX] {
                let mut start = Bytes::copy_from_slice(&[kind]);
                while let Some(row) = first(&start, kind) {
                    let Some((channel, _)) = Channel::of_row(&row) else { break };
                    start = channel.rows_of_all_origins(kind).end;
                    let to = Arc::from(channel.workload);
                    undelivered.note(Way { from: place.clone(), to, shard: channel.shard });
                }
            }
        }
        self.shards.insert(shard, view.map.epoch(shard));
        true
    }

    /// Has the messages of a channel delivered.
    fn begin(&mut self, way: Way) {
        if let Some(more) = self.under_way.get_mut(&way) {
            *more = true;
        } else {
            self.under_way.insert(way.clone(), false);
            let server = Arc::clone(self.server);
            self.channels.spawn(async move {
                let delivered = deliver_all(&server, &way).await;
                (way, delivered)
            });
        }
    }

    /// Makes room for another channel.
    fn over(&mut self, way: Way, delivered: &Delivered) {
        let has_more = self.under_way.remove(&way).unwrap_or(false);
        if delivered.retains {
            self.retained.insert(way.from.clone());
        }
        match delivered.rest {
            Rest::Held => self.later.entry(Instant::now() + RETRY).or_default().push(way),
            Rest::Empty if has_more => self.server.router.undelivered.note(way),
            Rest::Empty => {}
            Rest::Nowhere(erased) if is_nowhere(&self.server.fabric.view(), &way, erased) => {
                self.nowhere.insert(way, erased);
            }
            Rest::Nowhere(_) => self.server.router.undelivered.note(way),
        }
    }

    /// Removes what was kept for a backup, once that is over.
    async fn release(&mut self, view: &View) {
        let is_over = |now: u64| now > view.messages_retained_until;
        if self.retained.is_empty() || !self.server.router.time.now().is_some_and(is_over) {
            return;
        }
        for place in std::mem::take(&mut self.retained) {
            if !matches!(remove_retained(self.server, view, &place).await, Ok(true)) {
                self.retained.insert(place);
            }
        }
    }
}

/// Whether a way still leads nowhere: its workload has neither come back, nor was it deleted since.
fn is_nowhere(view: &View, way: &Way, erased: u64) -> bool {
    !view.workloads.contains_key(&*way.to) && view.erasures.last(&way.to) == erased
}

/// Removes messages that have arrived from a place; says whether none is left.
async fn remove_retained(server: &NodeServer, view: &View, place: &Place) -> Result<bool, NotWritten> {
    let opened = server.router.opened(place.shard, &place.workload).ok_or(NotWritten::NotServed)?;
    let rows = opened.view.scan(&[RETAINED], Some(&[RETAINED + 1]), REMOVED_MAX, usize::MAX)?;
    let is_full = rows.len() == REMOVED_MAX;
    // Those of another origin may still have to arrive.
    let is_own = |row: &Bytes| Channel::of_row(row).is_some_and(|(to, _)| to.origin == view.origin());
    let own = rows.into_iter().map(|(key, _)| key).filter(is_own);
    let changes: Vec<Change> = own.map(|key| Change { key, value: None }).collect();
    if changes.is_empty() {
        return Ok(true);
    }
    write(&opened, changes).await?;
    Ok(!is_full)
}

/// Delivers on a channel until nothing is left, or something does not arrive.
async fn deliver_all(server: &NodeServer, way: &Way) -> Delivered {
    let (undelivered, mut retains) = (&server.router.undelivered, false);
    loop {
        let view = server.fabric.view();
        let Some(opened) = server.router.opened(way.from.shard, &way.from.workload) else {
            return Delivered { rest: Rest::Held, retains };
        };
        match deliver(server, &view, &opened, way).await {
            Ok(delivered) => {
                undelivered.held().remove(way);
                let Some(retained) = delivered else { return Delivered { rest: Rest::Empty, retains } };
                retains |= retained;
            }
            Err(reason) => {
                tracing::debug!(?way, reason, "messages do not arrive now");
                let rest = if reason == NOT_DEPLOYED {
                    Rest::Nowhere(view.erasures.last(&way.to))
                } else {
                    Rest::Held
                };
                undelivered.hold(way, reason);
                return Delivered { rest, retains };
            }
        }
    }
}

/// Delivers the oldest messages of a channel, if there are any; says whether they are kept for a backup.
async fn deliver(
    server: &NodeServer,
    view: &View,
    opened: &Opened,
    way: &Way,
) -> Result<Option<bool>, String> {
    // Rows that a restore brings are of no known origin until it ends.
    if view.restores.under_way.is_some() {
        return Err(NOT_DEPLOYED.to_owned());
    }
    let rows = oldest(&*opened.view, way, view.origin()).map_err(|error| error.to_string())?;
    let Some((channel, _)) = rows.first().and_then(|(row, _)| Channel::of_row(row)) else { return Ok(None) };
    let sent: Result<Vec<Sent>, StateError> = rows.iter().map(|(_, sent)| decode(sent)).collect();
    let mut sent = sent.map_err(|error| error.to_string())?;
    let void =
        rows.iter().zip(&sent).filter(|(_, sent)| view.is_deleted_since(&way.to, channel.origin, sent.known));
    let void: Vec<Change> = void.map(|((key, _), _)| Change { key: key.clone(), value: None }).collect();
    if !void.is_empty() {
        return write(opened, void).await.map(|()| Some(false)).map_err(|error| error.to_string());
    }
    let workload = view.workloads.get(&*way.to).ok_or(NOT_DEPLOYED)?;
    committed(&*opened.state, opened.state.last()).await.map_err(|_| "the sender's shard is not served")?;
    let moved = misplaced(server, view, workload, way, (&rows, &sent)).await?;
    if !moved.is_empty() {
        readdress(server, opened, way, moved).await.map_err(|error| error.to_string())?;
        return Ok(Some(false));
    }
    let named = |(row, sent): &(Bytes, Bytes)| Some((Channel::of_row(row)?.1, sent.clone()));
    let delivery = Delivery {
        from: way.from.workload.to_string(),
        from_shard: way.from.shard,
        origin: channel.origin,
        to_shard: way.shard,
        messages: rows.iter().filter_map(named).collect(),
    };
    let open = server.router.begin();
    let request = GuestRequest {
        key: sent.swap_remove(0).to,
        method: String::new(),
        headers: Vec::new(),
        body: Bytes::new(),
        http: None,
    };
    let taken = Taken {
        id: open.id(),
        workload: way.to.to_string(),
        key_from: None,
        request: Arc::new(request),
        errand: Errand::Deliver(Arc::new(delivery)),
        by: Identity::Node(view.this_node),
        exchange: None,
        room: None,
        deadline: Instant::now() + CALL_MAX,
    };
    let answer = server.router.call(taken).await.map_err(|problem| problem.detail)?;
    answer.said.map_err(|failure| format!("{failure:?}"))?;
    confirm(server, opened, rows).await.map(Some).map_err(|error| error.to_string())
}

/// The oldest messages of a channel, by their rows. Those from before a restore were sent before all others.
fn oldest(view: &dyn StateView, way: &Way, origin: u64) -> Result<Vec<(Bytes, Bytes)>, StateError> {
    let channel = Channel { workload: &way.to, shard: way.shard, origin };
    let before_restore = [RETAINED, OUTBOX].into_iter().filter(|_| origin != 0).flat_map(|kind| {
        let (all, own) = (channel.rows_of_all_origins(kind), channel.rows(kind));
        [all.start..own.start, own.end..all.end]
    });
    for range in before_restore.chain([channel.rows(OUTBOX)]) {
        let rows = view.scan(&range.start, Some(&range.end), TOGETHER.0, TOGETHER.1)?;
        let first = rows.first().and_then(|(row, _)| Some(Channel::of_row(row)?.0.origin));
        if first.is_some() {
            let of_row = |row: &Bytes| Channel::of_row(row).map(|(channel, _)| channel.origin);
            return Ok(rows.into_iter().take_while(|(row, _)| of_row(row) == first).collect());
        }
    }
    Ok(Vec::new())
}

/// Removes messages that have arrived. While a backup is made they are kept apart: it may have copied their
/// receiver before. Says whether they are.
async fn confirm(
    server: &NodeServer,
    opened: &Opened,
    rows: Vec<(Bytes, Bytes)>,
) -> Result<bool, NotWritten> {
    let retains = retains(server);
    let mut changes = Vec::with_capacity(rows.len());
    for (key, value) in rows {
        if retains && key.first() == Some(&OUTBOX) {
            let apart = [&[RETAINED], &key[1..]].concat().into();
            changes.push(Change { key: apart, value: Some(value) });
        }
        changes.push(Change { key, value: None });
    }
    write(opened, changes).await.map(|()| retains)
}

/// Whether messages that have arrived are kept for a backup.
fn retains(server: &NodeServer) -> bool {
    let until = server.fabric.view().messages_retained_until;
    until > 0 && server.router.time.now().is_none_or(|now| now <= until)
}

/// Messages whose keys belong to another shard by now, each with that. Only where the receiving workload keeps nothing can its
/// shard function change: so none of them has arrived.
async fn misplaced(
    server: &NodeServer,
    view: &View,
    workload: &Workload,
    way: &Way,
    (rows, sent): (&[(Bytes, Bytes)], &[Sent]),
) -> Result<Vec<(Bytes, Bytes, ShardId)>, String> {
    let mut moved = Vec::new();
    for ((row, value), sent) in rows.iter().zip(sent) {
        let shard = server.router.place(view, workload, &sent.to).await.map_err(|problem| problem.detail)?;
        if shard != way.shard {
            moved.push((row.clone(), value.clone(), shard));
        }
    }
    Ok(moved)
}

/// Sends messages anew on the channels of the shards that their keys belong to.
async fn readdress(
    server: &NodeServer,
    opened: &Opened,
    way: &Way,
    moved: Vec<(Bytes, Bytes, ShardId)>,
) -> Result<(), NotWritten> {
    let _shared = opened.shared_rows().await;
    let (last, mut changes) = (opened.state.last(), Vec::with_capacity(2 * moved.len()));
    for (number, (row, value, shard)) in moved.into_iter().enumerate() {
        let origin = Channel::of_row(&row).map_or(0, |(channel, _)| channel.origin);
        let name = MessageName::new(AllRules, opened.epoch, last, number as u32);
        let key = Channel { workload: &way.to, shard, origin }.row(name);
        changes.push(Change { key: row, value: None });
        changes.push(Change { key, value: Some(value) });
    }
    let batch = batch(opened, changes);
    opened.state.write(&batch).await?;
    server.router.undelivered.follow(way.from.shard, &way.from.workload, &batch.changes);
    Ok(())
}

/// Writes what has become of messages.
async fn write(opened: &Opened, changes: Vec<Change>) -> Result<(), NotWritten> {
    let mut shared = opened.shared_rows().await;
    let removed = |change: &&Change| change.value.is_none() && change.key.first() == Some(&OUTBOX);
    let removed = changes.iter().filter(removed).count();
    let undelivered = shared.undelivered(&*opened.view)?;
    opened.state.write(&batch(opened, changes)).await?;
    *undelivered = undelivered.saturating_sub(removed);
    Ok(())
}

fn batch(opened: &Opened, changes: Vec<Change>) -> WriteBatch {
    WriteBatch { request: 0, workload: opened.namespace.to_string(), changes, reply: None, idempotency: None }
}
