//! The operations that connect the test hosts of an application's workloads, which share a clock and exchange
//! messages.

use super::{PendingMessage, TestHost};
use crate::inbox;
use crate::messages::SentMessage;
use crate::state::StateError;
use crate::timers::{MESSAGES, due_until, parse_due_row};

impl TestHost {
    /// Removes the messages to other workloads for which `route` returns a receiver, and returns them in
    /// order.
    pub fn take_outgoing<T>(&mut self, route: impl Fn(&str) -> Option<T>) -> Vec<(T, SentMessage)> {
        let mut taken = Vec::new();
        self.outgoing.retain(|(_, PendingMessage { workload, sent })| {
            let receiver = workload.as_deref().and_then(&route);
            receiver.map(|receiver| taken.push((receiver, sent.clone()))).is_none()
        });
        taken
    }

    /// Adds a message from the workload `sender` to its key's inbox.
    pub fn receive(&mut self, sender: &str, message: SentMessage) -> Result<(), StateError> {
        self.arrived += 1;
        self.write(inbox::enqueue(&*self.rows, vec![inbox::to_incoming(sender, message)], self.now)?.writes)
    }

    /// Returns the earliest time after now at which a timer or the retry of a message is due, or `deadline`
    /// if that is earlier.
    pub fn next_due(&self, deadline: u64) -> u64 {
        let mut times =
            self.rows.0.range(due_until(deadline)).filter_map(|(row, _)| Some(parse_due_row(row)?.0));
        times.find(|due| *due > self.now).unwrap_or(deadline)
    }

    /// Sets the clock without firing timers, and unblocks the messages whose backoff has ended.
    pub fn advance_to(&mut self, now: u64) {
        self.now = self.now.max(now);
        let due = self.rows.0.range(due_until(self.now)).filter_map(|(row, _)| parse_due_row(row));
        for (_, timer) in due.filter(|(_, timer)| timer.name == MESSAGES) {
            self.blocked_keys.remove(timer.key);
        }
    }
}
