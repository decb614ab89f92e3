//! Event counts and delays, as observed by the clients of rooms.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::history::{Observation, RoomHistory, RoomWriteOutcome, SubscriberHistory};

/// A subscriber that missed fewer increments than this is near the head. A room retains the events of 64
/// calls, and some of those do not increment the count.
const NEAR: u64 = 32;

/// Statistics for one or more rooms.
#[derive(Clone, Copy, Debug, Default)]
pub struct LiveStats {
    /// Events received by subscribers and sockets.
    events: u64,
    /// The number of times a subscriber resumed with an event ID.
    resumes: u64,
    /// The number of times a subscriber was sent the state again, in total and while it was near the head.
    states: u64,
    states_near: u64,
    /// The time from the last fault until every steady subscriber had received all writes acknowledged by
    /// then.
    caught_up: Duration,
    /// Sockets that joined, and sockets that were closed unexpectedly.
    sockets: u64,
    broken: u64,
    /// The longest time from the end of a socket until a subscriber was notified.
    close_delay: Duration,
}

impl LiveStats {
    /// Computes the statistics of a room whose last fault ended at `healed_at`.
    pub(super) fn from_history(history: &RoomHistory, healed_at: Duration) -> Result<Self> {
        let mut stats = Self::default();
        let counts = history.all_writes().filter_map(|write| match write.outcome {
            RoomWriteOutcome::Acknowledged(count, time) if time <= healed_at => Some(count),
            _ => None,
        });
        let newest = counts.max().unwrap_or_default();
        history.subscribers.iter().for_each(|subscriber| stats.add(subscriber, newest, healed_at));
        let observations = history.listeners().flat_map(|(_, observed)| observed);
        stats.events = observations
            .filter(|(_, observation)| {
                matches!(observation, Observation::Added(..) | Observation::Presence(_))
            })
            .count() as u64;
        for session in &history.sessions {
            let Some(name) = &session.name else { continue };
            let leave_event = Observation::Presence(format!("left {name}"));
            let observations = history.subscribers.iter().flat_map(|subscriber| &subscriber.observations);
            let notified_at =
                observations.filter(|(_, observed)| *observed == leave_event).map(|(time, _)| *time).min();
            stats.close_delay =
                stats.close_delay.max(notified_at.unwrap_or_default().saturating_sub(session.ended));
            stats.sockets += 1;
            stats.broken += u64::from(session.is_broken);
        }
        ensure!(stats.events > 0 && stats.sockets > 0, "too little activity: {stats}");
        Ok(stats)
    }

    fn add(&mut self, subscriber: &SubscriberHistory, newest: u64, healed_at: Duration) {
        self.resumes += subscriber.resumes;
        let mut cursor = None;
        for (observed_at, observation) in &subscriber.observations {
            if let (Observation::State(count), Some(cursor)) = (observation, cursor) {
                self.states += 1;
                self.states_near += u64::from(*count < cursor + NEAR);
            }
            if !subscriber.is_churning && cursor < Some(newest) {
                self.caught_up = self.caught_up.max(observed_at.saturating_sub(healed_at));
            }
            cursor = observation.cursor().or(cursor);
        }
    }

    /// Adds the statistics of other rooms.
    pub fn merge(&mut self, other: LiveStats) {
        self.events += other.events;
        self.resumes += other.resumes;
        self.states += other.states;
        self.states_near += other.states_near;
        self.caught_up = self.caught_up.max(other.caught_up);
        self.sockets += other.sockets;
        self.broken += other.broken;
        self.close_delay = self.close_delay.max(other.close_delay);
    }

    pub fn to_json(&self) -> Value {
        json!({ "events": self.events, "returns": self.resumes, "states_again": self.states,
                "states_again_near": self.states_near, "caught_up_ms": self.caught_up.as_millis() as u64,
                "sockets": self.sockets, "sockets_broken": self.broken, "told_ms": self.close_delay.as_millis() as u64 })
    }
}

impl fmt::Display for LiveStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LiveStats {
            events,
            resumes: returns,
            states,
            states_near,
            caught_up,
            sockets,
            broken,
            close_delay,
        } = self;
        write!(
            f,
            "{events} events, {returns} returns, the state again {states} times ({states_near} near), caught up {caught_up:.1?} \
             after the fault; {sockets} sockets, {broken} broken, ends told within {close_delay:.1?}"
        )
    }
}
