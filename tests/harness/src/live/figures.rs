//! How much the clients of rooms have seen, and how late.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::history::{Fate, Follower, Heard, History};

/// A follower that has missed fewer counts is near: a room keeps the events of 64 calls, and some of those add nothing.
const NEAR: u64 = 32;

/// The figures of some rooms.
#[derive(Clone, Copy, Debug, Default)]
pub struct Followed {
    /// Events that followers and sockets have got.
    events: u64,
    /// How often a follower came back with an id.
    returns: u64,
    /// How often one got the state again, and how often although it was near.
    states: u64,
    states_near: u64,
    /// How long after the last fault each steady follower had all that writers were told by then.
    caught_up: Duration,
    /// Sockets that have joined, and those that have ended against the will of their clients.
    sockets: u64,
    broken: u64,
    /// The longest from the end of a socket until a follower heard of it.
    told: Duration,
}

impl Followed {
    /// The figures of a room whose last fault was over at `healed`.
    pub(super) fn of(history: &History, healed: Duration) -> Result<Self> {
        let mut figures = Self::default();
        let counts = history.all_writes().filter_map(|write| match write.fate {
            Fate::Counted(count, at) if at <= healed => Some(count),
            _ => None,
        });
        let newest = counts.max().unwrap_or_default();
        history.followers.iter().for_each(|follower| figures.add(follower, newest, healed));
        let all = history.listeners().flat_map(|(_, heard)| heard);
        figures.events =
            all.filter(|(_, one)| matches!(one, Heard::Added(..) | Heard::Noted(_))).count() as u64;
        for talk in &history.talks {
            let Some(name) = &talk.name else { continue };
            let left = Heard::Noted(format!("left {name}"));
            let all = history.followers.iter().flat_map(|follower| &follower.heard);
            let told = all.filter(|(_, heard)| *heard == left).map(|(at, _)| *at).min();
            figures.told = figures.told.max(told.unwrap_or_default().saturating_sub(talk.ended));
            figures.sockets += 1;
            figures.broken += u64::from(talk.is_broken);
        }
        ensure!(figures.events > 0 && figures.sockets > 0, "the load did too little: {figures}");
        Ok(figures)
    }

    fn add(&mut self, follower: &Follower, newest: u64, healed: Duration) {
        self.returns += follower.returns;
        let mut place = None;
        for (at, heard) in &follower.heard {
            if let (Heard::State(count), Some(place)) = (heard, place) {
                self.states += 1;
                self.states_near += u64::from(*count < place + NEAR);
            }
            if !follower.is_restless && place < Some(newest) {
                self.caught_up = self.caught_up.max(at.saturating_sub(healed));
            }
            place = heard.place().or(place);
        }
    }

    /// Adds those of other rooms.
    pub fn join(&mut self, other: Followed) {
        self.events += other.events;
        self.returns += other.returns;
        self.states += other.states;
        self.states_near += other.states_near;
        self.caught_up = self.caught_up.max(other.caught_up);
        self.sockets += other.sockets;
        self.broken += other.broken;
        self.told = self.told.max(other.told);
    }

    /// The same for programs.
    pub fn value(&self) -> Value {
        json!({ "events": self.events, "returns": self.returns, "states_again": self.states,
                "states_again_near": self.states_near, "caught_up_ms": self.caught_up.as_millis() as u64,
                "sockets": self.sockets, "sockets_broken": self.broken, "told_ms": self.told.as_millis() as u64 })
    }
}

impl fmt::Display for Followed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Followed { events, returns, states, states_near, caught_up, sockets, broken, told } = self;
        write!(
            f,
            "{events} events, {returns} returns, the state again {states} times ({states_near} near), caught up {caught_up:.1?} \
             after the fault; {sockets} sockets, {broken} broken, ends told within {told:.1?}"
        )
    }
}
