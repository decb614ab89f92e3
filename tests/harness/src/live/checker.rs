//! Checks that a history is consistent with one correct room.
//!
//! No fault may lose a committed write, so each count belongs to one write permanently. A count that no
//! client saw must come from a write with an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::history::{Observation, RoomHistory, RoomWriteOutcome, SocketSession};

/// The number of preceding observations that are printed with a violation.
const CONTEXT_OBSERVATIONS: usize = 6;

/// Fails with the first violation, if there is one.
pub(super) fn verify(history: &RoomHistory) -> Result<()> {
    check_all_left(&history.notes)?;
    for (client, observations) in history.listeners() {
        check_order(observations, &history.notes).context(client)?;
    }
    let counts = counts(history)?;
    check_final_state(history, &counts)?;
    history.sessions.iter().try_for_each(|session| check_message_order(session, &counts, &history.notes))
}

/// Checks that every socket that joined has later left, exactly once.
pub(super) fn check_all_left(notes: &[String]) -> Result<()> {
    let (mut joined_names, mut open) = (BTreeSet::new(), BTreeSet::new());
    for note in notes {
        match note.split_once(' ') {
            Some(("joined", name)) => {
                ensure!(joined_names.insert(name) && open.insert(name), "{name} joined twice")
            }
            Some(("left", name)) if joined_names.contains(name) => {
                ensure!(open.remove(name), "{name} left twice")
            }
            _ => bail!("{note} without a prior join"),
        }
    }
    ensure!(open.is_empty(), "the disconnects of {open:?} were not reported");
    Ok(())
}

/// Checks that subscribers at these cursors have the newest event.
pub(super) fn check_caught_up(cursors: &[u64], count: u64) -> Result<()> {
    ensure!(
        cursors.iter().all(|cursor| *cursor >= count),
        "the subscribers are at {cursors:?}, expected {count}"
    );
    Ok(())
}

/// One client's view of the room.
#[derive(Default)]
struct ClientView {
    count: Option<u64>,
    /// The index of the last note received, and whether a state has arrived since.
    note: Option<usize>,
    may_skip_notes: bool,
}

/// Checks that each event directly follows the previous event or state.
fn check_order(observations: &[(Duration, Observation)], notes: &[String]) -> Result<()> {
    let mut view = ClientView::default();
    for (index, (_, observation)) in observations.iter().enumerate() {
        let describe_context =
            || format!("behind {:?}", &observations[index.saturating_sub(CONTEXT_OBSERVATIONS)..=index]);
        view.observe(observation, notes).with_context(describe_context)?;
    }
    Ok(())
}

impl ClientView {
    fn observe(&mut self, observation: &Observation, notes: &[String]) -> Result<()> {
        match (observation, self.count) {
            (Observation::Unexpected(text), _) => bail!("unexpected message {text:?}"),
            (Observation::State(count), last_count) => {
                ensure!(Some(*count) >= last_count, "the state {count} is older than {last_count:?}");
                self.may_skip_notes = true;
            }
            (_, None) => bail!("an event arrived before the first state"),
            (Observation::Added(count, _), Some(last_count)) => {
                ensure!(*count == last_count + 1, "{count} follows {last_count}")
            }
            (Observation::QueryResult(count), Some(last_count)) => {
                ensure!(*count >= last_count, "a query returned {count} after {last_count}")
            }
            (Observation::Presence(note), _) => {
                let line = notes.iter().position(|line| line == note);
                let line = line.with_context(|| format!("{note} is not in the notes"))?;
                let next = self.note.map_or(0, |last| last + 1);
                ensure!(
                    line == next || line > next && self.may_skip_notes,
                    "got note {line}, expected note {next}"
                );
                (self.note, self.may_skip_notes) = (Some(line), false);
            }
        }
        self.count = observation.cursor().or(self.count);
        Ok(())
    }
}

/// Returns the count of each write according to replies and events. Fails if they disagree.
fn counts(history: &RoomHistory) -> Result<BTreeMap<&str, u64>> {
    let outcomes: BTreeMap<&str, RoomWriteOutcome> =
        history.all_writes().map(|write| (&*write.body, write.outcome)).collect();
    let replies = outcomes.iter().filter_map(|(body, outcome)| match outcome {
        RoomWriteOutcome::Acknowledged(count, _) => Some((*count, *body)),
        RoomWriteOutcome::Failed | RoomWriteOutcome::Unknown => None,
    });
    let events =
        history.listeners().flat_map(|(_, observation)| observation).filter_map(|(_, observation)| {
            match observation {
                Observation::Added(count, body) => Some((*count, body.as_str())),
                _ => None,
            }
        });
    let (mut counts, mut bodies) = (BTreeMap::new(), BTreeMap::new());
    for (count, body) in replies.chain(events) {
        let outcome =
            outcomes.get(body).with_context(|| format!("no client sent {body}, which is event {count}"))?;
        ensure!(*outcome != RoomWriteOutcome::Failed, "{body} failed, but is event {count}");
        let existing = *bodies.entry(count).or_insert(body);
        ensure!(existing == body, "both {existing} and {body} have the count {count}");
        let existing = *counts.entry(body).or_insert(count);
        ensure!(existing == count, "{body} was counted twice, as {existing} and as {count}");
    }
    Ok(counts)
}

fn check_final_state(history: &RoomHistory, counts: &BTreeMap<&str, u64>) -> Result<()> {
    let observed_counts =
        history.listeners().flat_map(|(_, observation)| observation).filter_map(|(_, observation)| {
            match observation {
                Observation::QueryResult(count) => Some(*count),
                other => other.cursor(),
            }
        });
    let (highest, last) =
        (observed_counts.chain(counts.values().copied()).max().unwrap_or_default(), history.count);
    ensure!(highest <= last, "{highest} was observed, but the final count is {last}");
    let possible =
        history.all_writes().filter(|write| write.outcome != RoomWriteOutcome::Failed).count() as u64;
    ensure!(last <= possible, "the final count is {last}, but at most {possible} writes can have run");
    Ok(())
}

fn check_message_order(
    session: &SocketSession,
    counts: &BTreeMap<&str, u64>,
    notes: &[String],
) -> Result<()> {
    let counted_writes =
        session.messages.iter().filter_map(|write| Some((*counts.get(&*write.body)?, &write.body)));
    for pair in counted_writes.collect::<Vec<_>>().windows(2) {
        ensure!(pair[0].0 < pair[1].0, "messages were reordered: {pair:?}");
    }
    if let Some(name) = &session.name {
        ensure!(notes.contains(&format!("joined {name}")), "{name} joined, but is not in the notes");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history::{RoomWrite, SubscriberHistory};
    use super::*;

    fn parse_observations(events: &str) -> Vec<(Duration, Observation)> {
        let parse = |event: &str| match event.split_once(' ').unwrap() {
            ("answer", count) => Observation::QueryResult(count.parse().unwrap()),
            (event, data) => Observation::decode(event, data),
        };
        events.split(", ").map(|event| (Duration::ZERO, parse(event))).collect()
    }

    fn acknowledged(count: u64) -> RoomWriteOutcome {
        RoomWriteOutcome::Acknowledged(count, Duration::ZERO)
    }

    /// Returns a history in which the calls `a` and `b` and the messages `m` and `n` have the counts 1 to 4.
    /// The call `f` has failed.
    fn room() -> RoomHistory {
        let write = |(body, outcome): (&str, RoomWriteOutcome)| RoomWrite { body: body.into(), outcome };
        let messages = [("m", RoomWriteOutcome::Unknown), ("n", RoomWriteOutcome::Unknown)].map(write).into();
        RoomHistory {
            writes: [
                ("a", acknowledged(1)),
                ("f", RoomWriteOutcome::Failed),
                ("b", RoomWriteOutcome::Unknown),
            ]
            .map(write)
            .into(),
            subscribers: Vec::new(),
            sessions: vec![SocketSession { name: Some("s".into()), messages, ..SocketSession::default() }],
            count: 4,
            notes: ["joined s", "joined t", "left t", "left s"].map(str::to_owned).into(),
        }
    }

    fn with_subscribers(subscribers: &[&str]) -> RoomHistory {
        let subscriber = |events: &&str| SubscriberHistory {
            observations: parse_observations(events),
            ..SubscriberHistory::default()
        };
        RoomHistory { subscribers: subscribers.iter().map(subscriber).collect(), ..room() }
    }

    #[track_caller]
    fn assert_violation(history: &RoomHistory, expected: &str) {
        let message = format!("{:#}", verify(history).unwrap_err());
        assert!(message.contains(expected), "{message}");
    }

    #[test]
    fn state_covers_missed_events() {
        let full_history =
            "state 0, added 1 a, joined s, added 2 b, answer 3, added 3 m, joined t, added 4 n, left t";
        verify(&with_subscribers(&[full_history, "state 1, joined s, state 3, added 4 n, left s, state 4"]))
            .unwrap();
    }

    #[test]
    fn detects_missing_duplicate_or_early_event() {
        assert_violation(&with_subscribers(&["state 0, added 2 b"]), "2 follows 0");
        assert_violation(&with_subscribers(&["state 0, added 1 a, added 1 a"]), "1 follows 1");
        assert_violation(&with_subscribers(&["state 2, added 2 b"]), "2 follows 2");
        assert_violation(&with_subscribers(&["added 1 a"]), "before the first state");
        assert_violation(&with_subscribers(&["state 0, joined s, left t"]), "got note 2, expected note 1");
        assert_violation(
            &with_subscribers(&["state 0, joined s, state 0, joined s"]),
            "got note 0, expected note 1",
        );
    }

    #[test]
    fn checks_socket_events() {
        let mut history = room();
        history.sessions[0].observations = parse_observations("state 0, added 2 b");
        assert_violation(&history, "2 follows 0");
    }

    #[test]
    fn detects_stale_state_or_query() {
        assert_violation(&with_subscribers(&["state 0, added 1 a, state 0"]), "the state 0 is older");
        assert_violation(&with_subscribers(&["state 0, added 1 a, answer 0"]), "a query returned 0 after 1");
    }

    #[test]
    fn detects_uncommitted_event() {
        assert_violation(&with_subscribers(&["state 1, added 2 f"]), "f failed");
        assert_violation(&with_subscribers(&["state 1, added 2 x"]), "no client sent x");
        assert_violation(&with_subscribers(&["state 0, joined u"]), "joined u is not in the notes");
        assert_violation(&with_subscribers(&["state 0, added one"]), "unexpected message");
    }

    #[test]
    fn detects_count_with_two_bodies() {
        assert_violation(&with_subscribers(&["state 0, added 1 b"]), "both a and b");
        assert_violation(&with_subscribers(&["state 1, added 2 b", "state 1, added 2 m"]), "both b and m");
    }

    #[test]
    fn detects_inconsistent_final_state() {
        for events in ["state 4, added 5 n", "state 5", "state 0, answer 5"] {
            assert_violation(&with_subscribers(&[events]), "5 was observed");
        }
        assert_violation(&RoomHistory { count: 0, ..room() }, "1 was observed");
        assert_violation(&RoomHistory { count: 5, ..room() }, "at most 4 writes");
    }

    #[test]
    fn detects_duplicate_or_reordered_message() {
        assert_violation(&with_subscribers(&["state 2, added 3 m, added 4 m"]), "m was counted twice");
        assert_violation(&with_subscribers(&["state 2, added 3 n, added 4 m"]), "reordered");
    }

    #[test]
    fn detects_unbalanced_join_and_leave() {
        let with_notes =
            |notes: &str| RoomHistory { notes: notes.split(", ").map(str::to_owned).collect(), ..room() };
        assert_violation(&with_notes("joined s"), "were not reported");
        assert_violation(&with_notes("joined s, left s, left s"), "s left twice");
        assert_violation(&with_notes("left s, joined s"), "without a prior join");
        assert_violation(&with_notes("joined s, joined s, left s"), "s joined twice");
        assert_violation(&with_notes("joined t, left t"), "joined, but is not in the notes");
    }

    #[test]
    fn detects_lagging_subscriber() {
        check_caught_up(&[4, 4], 4).unwrap();
        check_caught_up(&[4, 3], 4).unwrap_err();
    }
}
