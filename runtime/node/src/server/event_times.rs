//! When things happened that the control log tells of.
//!
//! The log has a time only for what the audit keeps. For everything else a node notes when it heard of it, in
//! a file beside its logs: a line `INDEX AT AFTER` for each event, the times in milliseconds since 1970.
//! `AFTER` is when the node last knew that it was up to date: one that was down hears late, and says then
//! that it was no later than that. All of this is shown, and nothing is decided by it.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use shardloom_api::calendar::now_unix_ms;

use crate::cluster::ClusterClient;
use crate::cluster::history::Dated;

/// Events whose moments are kept: four times as many as there are events to be told, since workloads and
/// tokens are older.
const MOMENTS_MAX: usize = 16_384;
/// Events that are taken out of the ring at once.
const EVENTS_AT_ONCE: usize = 64;
/// What is known within so many milliseconds is told as a time, for people; elections take less.
const UNSURE_MS_MAX: u64 = 10_000;

/// What a node has noted of one event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Noted {
    index: u64,
    at: u64,
    after: u64,
}

/// The moments that a node has noted. Without a file it notes none.
#[derive(Debug, Default)]
pub struct EventTimes(Mutex<Book>);

#[derive(Debug, Default)]
struct Book {
    file: Option<PathBuf>,
    noted: VecDeque<Noted>,
    /// When the node was last up to date.
    heard: u64,
    /// The newest that the file has, and how many lines that makes.
    saved: (u64, usize),
}

impl EventTimes {
    /// Goes on with what an earlier process has noted.
    pub fn open(&self, file: PathBuf) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let mut noted: VecDeque<Noted> = text.lines().filter_map(read).collect();
        noted.drain(..noted.len().saturating_sub(MOMENTS_MAX));
        let heard = noted.back().map_or(0, |last| last.at);
        // A line that was broken off must not become one with the next: all are written anew.
        let lines = if text.ends_with('\n') { text.lines().count() } else { usize::MAX };
        let saved = (noted.back().map_or(0, |last| last.index), lines);
        *self.book() = Book { file: Some(file), noted, heard, saved };
    }

    /// Notes what has happened since the last look.
    pub fn look(&self, cluster: &ClusterClient) {
        let mut book = self.book();
        if book.file.is_none() {
            return;
        }
        let now = now_unix_ms();
        loop {
            let last = book.noted.back().map_or(0, |last| last.index);
            let events = cluster.events(last, EVENTS_AT_ONCE).events;
            let after = book.heard;
            book.noted.extend(events.iter().map(|(index, _)| Noted { index: *index, at: now, after }));
            if events.len() < EVENTS_AT_ONCE {
                break;
            }
        }
        let surplus = book.noted.len().saturating_sub(MOMENTS_MAX);
        book.noted.drain(..surplus);
        // Who has a lease has the newest of the log, or will have it at once.
        if cluster.view().lease_live {
            book.heard = now;
        }
    }

    /// Writes down what is new.
    ///
    /// # Errors
    /// The file cannot be written; what is new is tried again with the next.
    pub fn save(&self) -> io::Result<()> {
        let mut book = self.book();
        let Some(file) = book.file.clone() else { return Ok(()) };
        let (newest, lines) = book.saved;
        let first = book.noted.partition_point(|noted| noted.index <= newest);
        let Some(last) = book.noted.back().filter(|last| last.index > newest).map(|last| last.index) else {
            return Ok(());
        };
        let text = |from: usize| book.noted.range(from..).map(written).collect::<String>();
        let added = book.noted.len() - first;
        book.saved = if lines.saturating_add(added) <= 2 * MOMENTS_MAX {
            OpenOptions::new().create(true).append(true).open(&file)?.write_all(text(first).as_bytes())?;
            (last, lines + added)
        } else {
            replace(&file, &text(0))?;
            (last, book.noted.len())
        };
        Ok(())
    }

    /// When an entry of the control log was written that the log dates like this, in milliseconds since 1970,
    /// and whether that is only the latest that it can have been.
    pub fn of(&self, index: u64, dated: Dated) -> Option<(u64, bool)> {
        moment(dated, self.noted(index))
    }

    fn noted(&self, index: u64) -> Option<Noted> {
        let book = self.book();
        let at = book.noted.binary_search_by_key(&index, |noted| noted.index).ok()?;
        book.noted.get(at).copied()
    }

    fn book(&self) -> std::sync::MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When it was, and whether that is only the latest that it can have been.
fn moment(dated: Dated, noted: Option<Noted>) -> Option<(u64, bool)> {
    let at = [dated.at, noted.map(|noted| noted.at)].into_iter().flatten().min()?;
    let after = [dated.after, noted.map(|noted| noted.after)].into_iter().flatten().max().unwrap_or(0);
    // The clocks of two nodes may differ.
    Some((at, at.saturating_sub(after) > UNSURE_MS_MAX))
}

fn read(line: &str) -> Option<Noted> {
    let mut numbers = line.split(' ').map(|number| number.parse::<u64>().ok());
    let noted = Noted { index: numbers.next()??, at: numbers.next()??, after: numbers.next()?? };
    numbers.next().is_none().then_some(noted)
}

fn written(Noted { index, at, after }: &Noted) -> String {
    format!("{index} {at} {after}\n")
}

fn replace(file: &Path, text: &str) -> io::Result<()> {
    let fresh = file.with_extension("new");
    fs::write(&fresh, text)?;
    fs::rename(fresh, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noted(index: u64, at: u64, after: u64) -> Noted {
        Noted { index, at, after }
    }

    #[test]
    fn what_the_log_dates_has_that_time_and_the_rest_the_time_when_it_was_heard_of() {
        let dated = |after, at| Dated { after: Some(after), at: Some(at) };
        assert_eq!(moment(dated(70_000, 70_000), Some(noted(1, 70_050, 0))), Some((70_000, false)));
        assert_eq!(moment(Dated::default(), Some(noted(1, 70_050, 69_000))), Some((70_050, false)));
        assert_eq!(
            moment(Dated::default(), Some(noted(1, 70_050, 1_000))),
            Some((70_050, true)),
            "it was down"
        );
        assert_eq!(
            moment(dated(60_000, 65_000), Some(noted(1, 90_000, 0))),
            Some((65_000, false)),
            "between"
        );
        assert_eq!(moment(Dated { after: Some(1), at: None }, None), None);
    }

    #[test]
    fn what_is_noted_outlives_the_process_and_a_line_that_was_broken_off() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("moments");
        let note = |moments: &EventTimes, one| {
            moments.book().noted.push_back(one);
            moments.save().unwrap();
        };
        let first = EventTimes::default();
        first.open(file.clone());
        note(&first, noted(3, 50, 40));
        note(&first, noted(7, 60, 55));
        OpenOptions::new().append(true).open(&file).unwrap().write_all(b"9 7").unwrap();

        let second = EventTimes::default();
        second.open(file.clone());
        assert_eq!((second.noted(3), second.noted(9)), (Some(noted(3, 50, 40)), None));
        note(&second, noted(11, 80, 60));
        assert_eq!(fs::read_to_string(file).unwrap(), "3 50 40\n7 60 55\n11 80 60\n");
    }

    #[test]
    fn the_file_holds_so_many_and_no_more() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("moments");
        let moments = EventTimes::default();
        moments.open(file.clone());
        for round in 0..5_u64 {
            let mut book = moments.book();
            book.noted.extend((1..=8_000).map(|number| noted(round * 8_000 + number, 1, 1)));
            let surplus = book.noted.len().saturating_sub(MOMENTS_MAX);
            book.noted.drain(..surplus);
            drop(book);
            moments.save().unwrap();
        }
        let lines = fs::read_to_string(&file).unwrap().lines().count();
        assert!(lines <= 2 * MOMENTS_MAX, "{lines}");
        let again = EventTimes::default();
        again.open(file);
        assert!(again.noted(40_000).is_some() && again.noted(1).is_none());
    }
}
