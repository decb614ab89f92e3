//! Whether one correct room can have shown a history.
//!
//! No fault may lose what was committed, so a count is one write's for good. A count that nobody has seen needs a write whose
//! fate is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::history::{Fate, Heard, History, Talk};

/// How many things that a client has heard before a contradiction are shown with it.
const SHOWN: usize = 6;

/// The first contradiction, if there is one.
pub(super) fn judge(history: &History) -> Result<()> {
    ends_are_told(&history.notes)?;
    for (who, heard) in history.listeners() {
        in_order(heard, &history.notes).context(who)?;
    }
    let counts = counts(history)?;
    agree_with_the_last_state(history, &counts)?;
    history.talks.iter().try_for_each(|talk| carried_out_in_order(talk, &counts, &history.notes))
}

/// Whether each socket that has joined has left once, behind that.
pub(super) fn ends_are_told(notes: &[String]) -> Result<()> {
    let (mut joined, mut open) = (BTreeSet::new(), BTreeSet::new());
    for note in notes {
        match note.split_once(' ') {
            Some(("joined", name)) => {
                ensure!(joined.insert(name) && open.insert(name), "{name} has joined twice")
            }
            Some(("left", name)) if joined.contains(name) => {
                ensure!(open.remove(name), "{name} has left twice")
            }
            _ => bail!("{note}, but has not joined before"),
        }
    }
    ensure!(open.is_empty(), "the ends of {open:?} are not told");
    Ok(())
}

/// Whether followers at these places have the newest event.
pub(super) fn have_newest(places: &[u64], count: u64) -> Result<()> {
    ensure!(places.iter().all(|place| *place >= count), "the followers are at {places:?}, of {count}");
    Ok(())
}

/// What one client knows.
#[derive(Default)]
struct Place {
    count: Option<u64>,
    /// The line of the notes that has come last, and whether a state has come since.
    note: Option<usize>,
    may_skip_notes: bool,
}

/// Whether each event follows the one before, or the state.
fn in_order(heard: &[(Duration, Heard)], notes: &[String]) -> Result<()> {
    let mut place = Place::default();
    for (index, (_, one)) in heard.iter().enumerate() {
        let before = || format!("behind {:?}", &heard[index.saturating_sub(SHOWN)..=index]);
        place.step(one, notes).with_context(before)?;
    }
    Ok(())
}

impl Place {
    fn step(&mut self, heard: &Heard, notes: &[String]) -> Result<()> {
        match (heard, self.count) {
            (Heard::Strange(words), _) => bail!("no room says {words:?}"),
            (Heard::State(count), known) => {
                ensure!(Some(*count) >= known, "the state {count} is older than {known:?}");
                self.may_skip_notes = true;
            }
            (_, None) => bail!("no state has come first"),
            (Heard::Added(count, _), Some(known)) => ensure!(*count == known + 1, "{count} follows {known}"),
            (Heard::Answer(count), Some(known)) => {
                ensure!(*count >= known, "a question sees {count} after {known}")
            }
            (Heard::Noted(note), _) => {
                let line = notes.iter().position(|line| line == note);
                let line = line.with_context(|| format!("{note} is not in the notes"))?;
                let next = self.note.map_or(0, |last| last + 1);
                ensure!(
                    line == next || line > next && self.may_skip_notes,
                    "note {line} comes for note {next}"
                );
                (self.note, self.may_skip_notes) = (Some(line), false);
            }
        }
        self.count = heard.place().or(self.count);
        Ok(())
    }
}

/// The count of each write that a reply or an event has told, if all agree.
fn counts(history: &History) -> Result<BTreeMap<&str, u64>> {
    let fates: BTreeMap<&str, Fate> = history.all_writes().map(|write| (&*write.body, write.fate)).collect();
    let replies = fates.iter().filter_map(|(body, fate)| match fate {
        Fate::Counted(count, _) => Some((*count, *body)),
        Fate::Failed | Fate::Unknown => None,
    });
    let events = history.listeners().flat_map(|(_, heard)| heard).filter_map(|(_, heard)| match heard {
        Heard::Added(count, body) => Some((*count, body.as_str())),
        _ => None,
    });
    let (mut counts, mut bodies) = (BTreeMap::new(), BTreeMap::new());
    for (count, body) in replies.chain(events) {
        let fate = fates.get(body).with_context(|| format!("nobody has sent {body}, the event {count}"))?;
        ensure!(*fate != Fate::Failed, "{body} has failed, and is the event {count}");
        let other = *bodies.entry(count).or_insert(body);
        ensure!(other == body, "the count {count} is that of {other} and of {body}");
        let other = *counts.entry(body).or_insert(count);
        ensure!(other == count, "{body} counts twice, as {other} and as {count}");
    }
    Ok(counts)
}

fn agree_with_the_last_state(history: &History, counts: &BTreeMap<&str, u64>) -> Result<()> {
    let seen = history.listeners().flat_map(|(_, heard)| heard).filter_map(|(_, heard)| match heard {
        Heard::Answer(count) => Some(*count),
        other => other.place(),
    });
    let (highest, last) = (seen.chain(counts.values().copied()).max().unwrap_or_default(), history.count);
    ensure!(highest <= last, "{highest} was told, and the last count is {last}");
    let possible = history.all_writes().filter(|write| write.fate != Fate::Failed).count() as u64;
    ensure!(last <= possible, "the last count is {last}, by {possible} writes at most");
    Ok(())
}

fn carried_out_in_order(talk: &Talk, counts: &BTreeMap<&str, u64>, notes: &[String]) -> Result<()> {
    let known = talk.messages.iter().filter_map(|write| Some((*counts.get(&*write.body)?, &write.body)));
    for pair in known.collect::<Vec<_>>().windows(2) {
        ensure!(pair[0].0 < pair[1].0, "messages have overtaken each other: {pair:?}");
    }
    if let Some(name) = &talk.name {
        ensure!(notes.contains(&format!("joined {name}")), "{name} has joined, and the notes lack it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history::{Follower, Write};
    use super::*;

    fn heard(events: &str) -> Vec<(Duration, Heard)> {
        let one = |event: &str| match event.split_once(' ').unwrap() {
            ("answer", count) => Heard::Answer(count.parse().unwrap()),
            (event, data) => Heard::decode(event, data),
        };
        events.split(", ").map(|event| (Duration::ZERO, one(event))).collect()
    }

    fn counted(count: u64) -> Fate {
        Fate::Counted(count, Duration::ZERO)
    }

    /// The counts 1 to 4 are the calls `a` and `b` and the messages `m` and `n`. The call `f` has failed.
    fn room() -> History {
        let write = |(body, fate): (&str, Fate)| Write { body: body.into(), fate };
        let messages = [("m", Fate::Unknown), ("n", Fate::Unknown)].map(write).into();
        History {
            writes: [("a", counted(1)), ("f", Fate::Failed), ("b", Fate::Unknown)].map(write).into(),
            followers: Vec::new(),
            talks: vec![Talk { name: Some("s".into()), messages, ..Talk::default() }],
            count: 4,
            notes: ["joined s", "joined t", "left t", "left s"].map(str::to_owned).into(),
        }
    }

    fn followed(followers: &[&str]) -> History {
        let follower = |events: &&str| Follower { heard: heard(events), ..Follower::default() };
        History { followers: followers.iter().map(follower).collect(), ..room() }
    }

    #[track_caller]
    fn check(history: &History, expected: &str) {
        let found = format!("{:#}", judge(history).unwrap_err());
        assert!(found.contains(expected), "{found}");
    }

    #[test]
    fn a_follower_may_miss_what_a_state_tells() {
        let all = "state 0, added 1 a, joined s, added 2 b, answer 3, added 3 m, joined t, added 4 n, left t";
        judge(&followed(&[all, "state 1, joined s, state 3, added 4 n, left s, state 4"])).unwrap();
    }

    #[test]
    fn an_event_that_is_missing_or_comes_twice_or_too_early_is_found() {
        check(&followed(&["state 0, added 2 b"]), "2 follows 0");
        check(&followed(&["state 0, added 1 a, added 1 a"]), "1 follows 1");
        check(&followed(&["state 2, added 2 b"]), "2 follows 2");
        check(&followed(&["added 1 a"]), "no state has come first");
        check(&followed(&["state 0, joined s, left t"]), "note 2 comes for note 1");
        check(&followed(&["state 0, joined s, state 0, joined s"]), "note 0 comes for note 1");
    }

    #[test]
    fn the_events_of_a_socket_are_judged_too() {
        let mut history = room();
        history.talks[0].heard = heard("state 0, added 2 b");
        check(&history, "2 follows 0");
    }

    #[test]
    fn a_state_or_an_answer_that_is_older_than_an_event_is_found() {
        check(&followed(&["state 0, added 1 a, state 0"]), "the state 0 is older");
        check(&followed(&["state 0, added 1 a, answer 0"]), "a question sees 0 after 1");
    }

    #[test]
    fn an_event_that_was_not_committed_is_found() {
        check(&followed(&["state 1, added 2 f"]), "f has failed");
        check(&followed(&["state 1, added 2 x"]), "nobody has sent x");
        check(&followed(&["state 0, joined u"]), "joined u is not in the notes");
        check(&followed(&["state 0, added one"]), "no room says");
    }

    #[test]
    fn a_count_with_two_bodies_is_found() {
        check(&followed(&["state 0, added 1 b"]), "that of a and of b");
        check(&followed(&["state 1, added 2 b", "state 1, added 2 m"]), "that of b and of m");
    }

    #[test]
    fn what_the_last_state_contradicts_is_found() {
        for events in ["state 4, added 5 n", "state 5", "state 0, answer 5"] {
            check(&followed(&[events]), "5 was told");
        }
        check(&History { count: 0, ..room() }, "1 was told");
        check(&History { count: 5, ..room() }, "by 4 writes at most");
    }

    #[test]
    fn a_message_that_counts_twice_or_overtakes_another_is_found() {
        check(&followed(&["state 2, added 3 m, added 4 m"]), "m counts twice");
        check(&followed(&["state 2, added 3 n, added 4 m"]), "overtaken");
    }

    #[test]
    fn an_end_that_is_not_told_once_behind_the_joining_is_found() {
        let noted = |notes: &str| History { notes: notes.split(", ").map(str::to_owned).collect(), ..room() };
        check(&noted("joined s"), "are not told");
        check(&noted("joined s, left s, left s"), "s has left twice");
        check(&noted("left s, joined s"), "has not joined before");
        check(&noted("joined s, joined s, left s"), "s has joined twice");
        check(&noted("joined t, left t"), "the notes lack it");
    }

    #[test]
    fn a_follower_that_stays_behind_is_found() {
        have_newest(&[4, 4], 4).unwrap();
        have_newest(&[4, 3], 4).unwrap_err();
    }
}
