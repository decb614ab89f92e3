//! The owner of the sending shard: an I/O shell around the production [`DeliveryScheduler`] and [`outbox`],
//! with a delay between any two steps.

use anyhow::{Context, Result};
use shardloom_objects::Write;
use shardloom_objects::channels::{BlockReason, ChannelId, DeliveryProgress, DeliveryScheduler};
use shardloom_objects::key_layout::{KeySpace, OUTBOX};
use shardloom_objects::messages::{Channel, SentMessage, encode};
use shardloom_objects::outbox::{self, DeliveryBatch, MessageNamer, UNROUTABLE};
use shardloom_objects::timer_scheduler::WorkloadShard;
use shardloom_protocol::batch::ROW_BYTES_MAX;
use shardloom_sharding::ids::{Position, ShardId};

use super::operator::ControlState;
use super::shards::TrackedMessage;
use super::{KEYS, MessageSimulation, OWN_ROWS};

/// The maximum number of concurrent deliveries, which is less than the number of channels.
pub(super) const DELIVERIES_MAX: usize = 2;

/// An operation in progress on the owner.
pub(super) enum SenderOperation {
    /// Notifications of a write and of a deploy.
    Written(ChannelId),
    Deployed,
    /// A delivery has started.
    Started(ChannelId),
    /// The delivery has read a batch under this control state and is waiting for the commit.
    Read(ChannelId, DeliveryBatch, ControlState, Position),
    /// The delivery is waiting for the reply to the request with this number.
    Sent(ChannelId, DeliveryBatch, u64),
    /// The delivery has finished.
    Finished(ChannelId, Result<DeliveryProgress, BlockReason>),
}

fn sender_location() -> WorkloadShard {
    WorkloadShard { shard: ShardId(9), workload: "from".into() }
}

impl MessageSimulation {
    /// Starts serving the shard as a new owner, which has only the stored rows.
    pub(super) fn take_ownership(&mut self) {
        (self.channels, self.pending) = (DeliveryScheduler::new(DELIVERIES_MAX), Vec::new());
        let routes = outbox::list_channels(&self.sender.state().rows, &sender_location()).expect(OWN_ROWS);
        self.pending.extend(routes.into_iter().map(SenderOperation::Written));
    }

    /// Runs a call that sends messages. Some are so large that few fit in a batch.
    pub(super) fn send(&mut self) -> Result<()> {
        let (from, to) = (self.random.range(0, 1), self.random.range(0, KEYS as u64 - 1));
        let Some(shard) = self.control.shards[to as usize].filter(|_| self.control.is_deployed) else {
            return Ok(());
        };
        let (mut writes, mut messages) = (Vec::new(), Vec::new());
        for index in 0..self.random.range(1, 2) as u32 {
            self.last_message += 1;
            messages.push(TrackedMessage { number: self.last_message, from, to });
            let body =
                vec![0; *self.random.pick(&[0, 0, 0, 0, 0, 0, outbox::DELIVERY_TIMEOUT.1, ROW_BYTES_MAX])]
                    .into();
            let [from, to, method] = [from, to, self.last_message].map(|number| number.to_string());
            let row = encode(&SentMessage { from, to, method, body, known: self.control.index })?;
            writes.push(Write {
                key: KeySpace::outbox("to").key(&index.to_be_bytes()),
                value: Some(row.into()),
            });
        }
        let writes = self.naming().assign_names(self.rules, writes, vec![shard; messages.len()]);
        self.write(writes, messages);
        Ok(())
    }

    /// Removes the rows retained for a backup, once it has finished.
    pub(super) fn release(&mut self) -> Result<()> {
        let removals = outbox::release_retained(&self.sender.state().rows, self.control.history.origin)?;
        if self.backup.is_none() && !removals.is_empty() {
            self.write(removals, Vec::new());
        }
        Ok(())
    }

    /// Advances a pending operation by one step, if it is ready. If `is_late` is set, an unanswered request
    /// times out.
    pub(super) fn advance(&mut self, index: usize, is_late: bool) -> Result<()> {
        let next = match self.pending.swap_remove(index) {
            SenderOperation::Written(route) => {
                self.channels.notify_write(route);
                None
            }
            SenderOperation::Deployed => {
                self.channels.notify_deploy();
                None
            }
            SenderOperation::Started(route) => {
                let origin = self.control.history.origin;
                Some(match DeliveryBatch::oldest(self.rules, &self.sender.state().rows, &route, origin)? {
                    Some(batch) => self.read(route, batch, self.control),
                    None => SenderOperation::Finished(route, Ok(DeliveryProgress::Empty)),
                })
            }
            SenderOperation::Read(route, batch, control, after) if after.0 <= self.sender.committed => {
                Some(self.dispatch(route, batch, control)?)
            }
            SenderOperation::Sent(route, batch, request) if self.is_answered(request) => {
                let confirmation = batch.confirm(self.control.history.origin, self.backup.is_some());
                let outcome = confirmation.map(|(writes, progress)| {
                    self.write(writes, Vec::new());
                    progress
                });
                Some(SenderOperation::Finished(route, outcome))
            }
            SenderOperation::Sent(route, ..) if is_late => {
                Some(SenderOperation::Finished(route, Err(BlockReason::NotServed(String::new()))))
            }
            SenderOperation::Finished(route, outcome) => {
                self.channels.finish(self.now, route, outcome);
                None
            }
            waiting @ (SenderOperation::Read(..) | SenderOperation::Sent(..)) => Some(waiting),
        };
        self.pending.extend(next);
        self.start_deliveries();
        Ok(())
    }

    /// Starts the deliveries that the channels request.
    pub(super) fn start_deliveries(&mut self) {
        self.pending
            .extend(std::iter::from_fn(|| self.channels.start_next(self.now)).map(SenderOperation::Started));
    }

    fn read(&mut self, route: ChannelId, batch: DeliveryBatch, control: ControlState) -> SenderOperation {
        let void = batch.drop_obsolete(|origin, known| control.is_deleted_since(origin, known));
        if void.is_empty() {
            return SenderOperation::Read(
                route,
                batch,
                control,
                outbox::send_gate(self.rules, self.sender.last()),
            );
        }
        self.write(void, Vec::new());
        SenderOperation::Finished(route, Ok(DeliveryProgress::Delivered))
    }

    fn dispatch(
        &mut self,
        route: ChannelId,
        batch: DeliveryBatch,
        control: ControlState,
    ) -> Result<SenderOperation> {
        if !control.is_deployed {
            return Ok(SenderOperation::Finished(route, Err(BlockReason::NotDeployed)));
        }
        let shard_of =
            |key: Result<&str, _>| Ok(control.shard_of(key.ok().context(OWN_ROWS)?).unwrap_or(UNROUTABLE));
        let shards: Vec<ShardId> = batch.keys().map(shard_of).collect::<Result<_>>()?;
        let reroute_writes = batch.reroute(self.rules, &shards, self.naming(), control.index)?;
        if !reroute_writes.is_empty() {
            self.write(reroute_writes, Vec::new());
            return Ok(SenderOperation::Finished(route, Ok(DeliveryProgress::Delivered)));
        }
        if route.shard != UNROUTABLE {
            self.last_request += 1;
            self.network.push((self.last_request, batch.delivery()));
            return Ok(SenderOperation::Sent(route, batch, self.last_request));
        }
        Ok(match batch.next_batch(&self.sender.state().rows)? {
            Some(batch) => self.read(route, batch, control),
            None => SenderOperation::Finished(
                route,
                Err(BlockReason::NoShard { key: String::new(), why: String::new() }),
            ),
        })
    }

    fn naming(&self) -> MessageNamer {
        MessageNamer {
            epoch: self.sender.epoch,
            last: self.sender.last(),
            origin: self.control.history.origin,
        }
    }

    fn write(&mut self, writes: Vec<Write>, sent_messages: Vec<TrackedMessage>) {
        let rows = writes.iter().filter(|write| write.value.is_some() && write.key[0] == OUTBOX);
        let routes = rows.filter_map(|write| {
            Some(outbox::channel_id(&sender_location(), Channel::from_row(&write.key)?.0))
        });
        self.pending.extend(routes.map(SenderOperation::Written));
        self.sender.write(|state| {
            state.rows.apply(writes);
            state.messages.extend(sent_messages);
        });
    }
}
