//! The object's owner: its running call, its queries and its output gate. The object's lock is modelled.

use std::collections::BTreeSet;

use shardloom_objects::feed::{FeedChange, FeedContext, FeedUpdate};
use shardloom_objects::queries::reply_gate;
use shardloom_objects::{Write, feed};
use shardloom_protocol::live::{EphemeralEvent, EventId, FeedEntry, FeedEvent, FeedNotification};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use super::{FeedPacket, NODES};
use crate::cluster::Violation;
use crate::random::Random;
use crate::rules::RuleSet;
use crate::shard_log::{ShardLog, append_number, append_numbers, read_list};

const KEY: &str = "b7";
/// The row that holds the state.
pub(super) const NUMBERS: &str = "numbers";
/// The row that holds the history of balances. No durable event reports them.
pub(super) const BALANCE: &str = "balance";
/// The row that holds the length of the state at the time the first client was banned.
pub(super) const BANS: &str = "bans";

#[derive(Clone, Copy)]
pub(super) enum FeedCall {
    /// Appends this many numbers and publishes an event for each.
    Publish(u64),
    /// Changes the balance.
    Pay,
    /// Appends a number manually, which removes the feed.
    EditState,
    /// Bans the first client.
    Ban,
}

/// A batch and the notifications that it produces.
type PreparedBatch = (Vec<Write>, Vec<FeedNotification>);

struct PendingQuery {
    client: usize,
    number: u64,
    last_event_id: Option<EventId>,
    /// The state, once it has been read. The inner value is `None` for a banned client.
    read: Option<Option<Vec<u64>>>,
}

pub(super) struct FeedOwner {
    rules: RuleSet,
    pub(super) log: ShardLog,
    random: Random,
    last_number: u64,
    /// The running call, and its batch if that was built too early.
    call: Option<(FeedCall, Option<PreparedBatch>)>,
    queries: Vec<PendingQuery>,
    /// The nodes that receive notifications.
    subscribed_nodes: BTreeSet<usize>,
    /// Packets held until the log is committed up to their position. A reply also has the cursor that its
    /// client sent.
    gated: Vec<(Position, FeedPacket, Option<EventId>)>,
}

impl FeedOwner {
    pub(super) fn new(rules: RuleSet, seed: u64) -> FeedOwner {
        let (call, queries, subscribed_nodes, gated) = Default::default();
        FeedOwner {
            rules,
            log: ShardLog::new(),
            random: Random::new(!seed),
            last_number: 0,
            call,
            queries,
            subscribed_nodes,
            gated,
        }
    }

    pub(super) fn start_call(&mut self, call: FeedCall) {
        self.call.get_or_insert((call, None));
    }

    pub(super) fn start_query(&mut self, client: usize, number: u64, last_event_id: Option<EventId>) {
        self.queries.push(PendingQuery { client, number, last_event_id, read: None });
    }

    /// Sends an ephemeral event from the running call, with the event count and the balance.
    pub(super) fn send_ephemeral_event(&mut self) -> Result<(), Violation> {
        let rows = self.log.rows();
        let Some(head) = feed::head(rows, KEY)?.filter(|_| self.call.is_some()) else { return Ok(()) };
        let balance = read_list(rows, BALANCE).last().map(u64::to_string).unwrap_or_default();
        let event = event(format!("{} {balance}", read_list(rows, NUMBERS).len()));
        self.notify(
            feed::ephemeral_event_gate(self.rules, self.log.last()),
            FeedNotification::Hint(EphemeralEvent { after: head, event }),
        );
        Ok(())
    }

    pub(super) fn advance_call(&mut self) -> Result<(), Violation> {
        let is_query_running = self.queries.iter().any(|query| query.read.is_some());
        match self.call.take() {
            Some((call, None)) if !self.rules.is_enabled(Rule::KeptOnceFollowed) => {
                self.call = Some((call, Some(self.prepare_batch(call)?)));
            }
            call if is_query_running && self.rules.is_enabled(Rule::PlaceWithState) => self.call = call,
            Some((call, prepared)) => {
                let (batch, notifications) = prepared.map_or_else(|| self.prepare_batch(call), Ok)?;
                self.log.write(batch);
                for notification in notifications {
                    self.notify(feed::event_gate(self.rules, self.log.last()), notification);
                }
            }
            None => {}
        }
        Ok(())
    }

    fn prepare_batch(&mut self, call: FeedCall) -> Result<PreparedBatch, Violation> {
        let (rows, first) = (self.log.rows(), self.last_number + 1);
        self.last_number += if let FeedCall::Publish(count) = call { count } else { 1 };
        let new_numbers: Vec<u64> = (first..=self.last_number).collect();
        let (write, staged_events) = match call {
            FeedCall::Pay => return Ok((vec![append_number(rows, BALANCE, first)], Vec::new())),
            FeedCall::EditState => (append_number(rows, NUMBERS, first), FeedChange::Remove),
            FeedCall::Ban => {
                let events = read_list(rows, NUMBERS).len() as u64;
                (append_number(rows, BANS, events), publish(&[FeedEntry::Recheck("*".into())]))
            }
            FeedCall::Publish(_) => {
                let events: Vec<FeedEntry> =
                    new_numbers.iter().map(|number| FeedEntry::Event(event(number.to_string()))).collect();
                (append_numbers(rows, NUMBERS, &new_numbers), publish(&events))
            }
        };
        let context = self.feed_context();
        let FeedUpdate { mut writes, notifications, .. } =
            feed::update(self.rules, self.log.rows(), context, staged_events)
                .map_err(|error| Violation(error.to_string()))?;
        writes.push(write);
        Ok((writes, notifications))
    }

    /// Each change takes a second, so that old calls expire during a run.
    fn feed_context(&mut self) -> FeedContext<'static> {
        FeedContext { key: KEY, now: self.last_number * 1_000, nonce: self.random.bits() as u32 }
    }

    /// Advances one query, which either reads the state or obtains its cursor.
    pub(super) fn advance_query(&mut self, which: usize) -> Result<(), Violation> {
        let Some(index) = which.checked_rem(self.queries.len()) else { return Ok(()) };
        let PendingQuery { client, number, last_event_id: after, .. } = self.queries[index];
        let Some(state) = self.queries[index].read.take() else {
            let is_banned = client == 0 && !read_list(self.log.rows(), BANS).is_empty();
            self.queries[index].read = Some((!is_banned).then(|| read_list(self.log.rows(), NUMBERS)));
            return Ok(());
        };
        self.queries.remove(index);
        let head = match feed::head(self.log.rows(), KEY)? {
            Some(head) => head,
            None => {
                let context = self.feed_context();
                let (head, batch) = feed::create(self.rules, self.log.rows(), context)?;
                self.log.write(batch);
                head
            }
        };
        self.subscribed_nodes.insert(client % NODES);
        let cursor = feed::resume_cursor(self.rules, self.log.rows(), KEY, head, after)?;
        let reply = FeedPacket::Reply(client, number, state.map(|state| (state, cursor)));
        self.gated.push((reply_gate(self.rules, self.log.last()), reply, after));
        Ok(())
    }

    pub(super) fn subscribe(&mut self, node: usize, cursor: EventId) -> Result<(), Violation> {
        self.subscribed_nodes.insert(node);
        let catch_up =
            FeedPacket::CatchUp(node, cursor, feed::read_backlog(self.rules, self.log.rows(), KEY, cursor)?);
        self.gated.push((feed::event_gate(self.rules, self.log.last()), catch_up, None));
        Ok(())
    }

    fn notify(&mut self, last_position: Position, notification: FeedNotification) {
        self.gated.extend(
            self.subscribed_nodes
                .iter()
                .map(|node| (last_position, FeedPacket::Notification(*node, notification.clone()), None)),
        );
    }

    /// Returns the packets that may now pass the output gate.
    pub(super) fn release(&mut self) -> Vec<FeedPacket> {
        let committed = self.log.committed();
        self.gated
            .extract_if(.., |(gate_position, ..)| *gate_position <= committed)
            .map(|(_, packet, _)| packet)
            .collect()
    }

    /// Fails over to a new owner, which has only its log. Pending queries are routed to it.
    pub(super) fn fail_over(&mut self, random: &mut Random) {
        self.log.change_owner(random);
        (self.call, self.subscribed_nodes) = Default::default();
        self.queries.iter_mut().for_each(|query| query.read = None);
        for (_, packet, after) in std::mem::take(&mut self.gated) {
            if let FeedPacket::Reply(client, number, _) = packet {
                self.start_query(client, number, after);
            }
        }
    }
}

fn event(data: String) -> FeedEvent {
    FeedEvent::text("added", data)
}

fn publish(entries: &[FeedEntry]) -> FeedChange {
    FeedChange::Publish(feed::stage_entries(entries).value.unwrap_or_default())
}
