//! The sending shard's owner: the shell around the product's [`Channels`] and [`outbox`], with time between all its steps.

use anyhow::{Context, Result};
use shardloom_objects::Write;
use shardloom_objects::channels::{Channels, Held, Progress, Way};
use shardloom_objects::key_layout::{OUTBOX, Space};
use shardloom_objects::messages::{Channel, Sent, encode};
use shardloom_objects::outbox::{self, ASIDE, Naming, Parcel};
use shardloom_objects::turns::Place;
use shardloom_sharding::ids::{Position, ShardId};

use super::operator::Control;
use super::shards::Message;
use super::{KEYS, OWN_ROWS, World};

/// Deliveries at once: fewer than there are channels.
pub(super) const AT_ONCE: usize = 2;

/// What is under way on the owner.
pub(super) enum Pending {
    /// News of a write, and of a deploy.
    Written(Way),
    Deployed,
    /// A delivery has begun.
    Begun(Way),
    /// It has read a parcel, by this control state, and waits for the commit.
    Read(Way, Parcel, Control, Position),
    /// It waits for the answer to the request of this number.
    Sent(Way, Parcel, u64),
    /// It is over.
    Ended(Way, Result<Progress, Held>),
}

fn place() -> Place {
    Place { shard: ShardId(9), workload: "from".into() }
}

impl World {
    /// Another node owns the shard, and knows nothing but its rows.
    pub(super) fn begin_to_serve(&mut self) {
        (self.channels, self.pending) = (Channels::new(AT_ONCE), Vec::new());
        let ways = outbox::ways(&self.sender.state().rows, &place()).expect(OWN_ROWS);
        self.pending.extend(ways.into_iter().map(Pending::Written));
    }

    /// A call sends some messages. Some are so long that a parcel has few.
    pub(super) fn send(&mut self) -> Result<()> {
        let (from, to) = (self.random.range(0, 1), self.random.range(0, KEYS as u64 - 1));
        let Some(shard) = self.control.shards[to as usize].filter(|_| self.control.is_deployed) else {
            return Ok(());
        };
        let (mut writes, mut messages) = (Vec::new(), Vec::new());
        for in_call in 0..self.random.range(1, 2) as u32 {
            self.numbers += 1;
            messages.push(Message { number: self.numbers, from, to });
            let body = vec![0; *self.random.pick(&[0, 0, 0, outbox::TOGETHER.1])].into();
            let [from, to, method] = [from, to, self.numbers].map(|number| number.to_string());
            let row = encode(&Sent { from, to, method, body, known: self.control.index })?;
            writes.push(Write {
                key: Space::outbox("to").key(&in_call.to_be_bytes()),
                value: Some(row.into()),
            });
        }
        let writes = self.naming().named(self.rules, writes, vec![shard; messages.len()]);
        self.write(writes, messages);
        Ok(())
    }

    /// Removes what was kept for a backup, once that is over.
    pub(super) fn release(&mut self) -> Result<()> {
        let removals = outbox::released(&self.sender.state().rows, self.control.history.origin)?;
        if self.backup.is_none() && !removals.is_empty() {
            self.write(removals, Vec::new());
        }
        Ok(())
    }

    /// Anything that is under way comes one step further, or waits on. A request that is `late` is given up.
    pub(super) fn go_on(&mut self, at: usize, is_late: bool) -> Result<()> {
        let next = match self.pending.swap_remove(at) {
            Pending::Written(way) => {
                self.channels.note(way);
                None
            }
            Pending::Deployed => {
                self.channels.note_deploy();
                None
            }
            Pending::Begun(way) => {
                let origin = self.control.history.origin;
                Some(match Parcel::oldest(self.rules, &self.sender.state().rows, &way, origin)? {
                    Some(parcel) => self.read(way, parcel, self.control),
                    None => Pending::Ended(way, Ok(Progress::Empty)),
                })
            }
            Pending::Read(way, parcel, control, after) if after.0 <= self.sender.committed => {
                Some(self.leave(way, parcel, control)?)
            }
            Pending::Sent(way, parcel, request) if self.is_answered(request) => {
                let confirmed = parcel.confirmed(self.control.history.origin, self.backup.is_some());
                let outcome = confirmed.map(|(writes, progress)| {
                    self.write(writes, Vec::new());
                    progress
                });
                Some(Pending::Ended(way, outcome))
            }
            Pending::Sent(way, ..) if is_late => {
                Some(Pending::Ended(way, Err(Held::NotServed(String::new()))))
            }
            Pending::Ended(way, outcome) => {
                self.channels.end(self.now, way, outcome);
                None
            }
            waits @ (Pending::Read(..) | Pending::Sent(..)) => Some(waits),
        };
        self.pending.extend(next);
        self.begin();
        Ok(())
    }

    /// Begins the deliveries that the channels ask for.
    pub(super) fn begin(&mut self) {
        self.pending.extend(std::iter::from_fn(|| self.channels.begin(self.now)).map(Pending::Begun));
    }

    fn read(&mut self, way: Way, parcel: Parcel, control: Control) -> Pending {
        let void = parcel.void(|origin, known| control.is_deleted_since(origin, known));
        if void.is_empty() {
            return Pending::Read(way, parcel, control, outbox::leaves_after(self.rules, self.sender.last()));
        }
        self.write(void, Vec::new());
        Pending::Ended(way, Ok(Progress::Made))
    }

    fn leave(&mut self, way: Way, parcel: Parcel, control: Control) -> Result<Pending> {
        if !control.is_deployed {
            return Ok(Pending::Ended(way, Err(Held::NotDeployed)));
        }
        let shard_of =
            |key: Result<&str, _>| Ok(control.shard_of(key.ok().context(OWN_ROWS)?).unwrap_or(ASIDE));
        let shards: Vec<ShardId> = parcel.keys().map(shard_of).collect::<Result<_>>()?;
        let moved = parcel.readdressed(self.rules, &shards, (self.naming(), control.index))?;
        if !moved.is_empty() {
            self.write(moved, Vec::new());
            return Ok(Pending::Ended(way, Ok(Progress::Made)));
        }
        if way.shard != ASIDE {
            self.requests += 1;
            self.network.push((self.requests, parcel.delivery()));
            return Ok(Pending::Sent(way, parcel, self.requests));
        }
        Ok(match parcel.behind(&self.sender.state().rows)? {
            Some(parcel) => self.read(way, parcel, control),
            None => Pending::Ended(way, Err(Held::NoShard { key: String::new(), why: String::new() })),
        })
    }

    fn naming(&self) -> Naming {
        Naming { epoch: self.sender.epoch, last: self.sender.last(), origin: self.control.history.origin }
    }

    fn write(&mut self, writes: Vec<Write>, sent: Vec<Message>) {
        let rows = writes.iter().filter(|write| write.value.is_some() && write.key[0] == OUTBOX);
        let ways = rows.filter_map(|write| Some(outbox::way_of(&place(), Channel::of_row(&write.key)?.0)));
        self.pending.extend(ways.map(Pending::Written));
        self.sender.write(|state| {
            state.rows.apply(writes);
            state.messages.extend(sent);
        });
    }
}
