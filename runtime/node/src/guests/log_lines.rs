//! What the guests of this node have said, and what it says of their failures: the newest lines are kept in
//! memory, and those to come can be followed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use shardloom_api::calendar::now_unix_ms;
use shardloom_api::logs::{Failure, LogLine};
use shardloom_api::text::in_one_line;
use shardloom_host::{GuestLine, LogLevel, LogSink};
use shardloom_sharding::ids::ShardId;
use tokio::sync::broadcast;

/// Lines that a node keeps: enough to see what led to a failure.
pub const KEPT_MAX: usize = 1_000;
/// Bytes of text in them: long lines push more of the old ones out.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// What a line counts for beside its text, so that short ones are as bounded as long ones, in bytes.
const LINE_BYTES: usize = KEPT_BYTES_MAX / KEPT_MAX;
/// Lines that one who follows may be behind before it misses some.
const BEHIND_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct Kept {
    lines: VecDeque<Arc<LogLine>>,
    bytes: usize,
    /// What the lines of each workload count for, failures apart: whoever says much loses its own lines, and
    /// its failures last.
    shares: BTreeMap<(String, bool), usize>,
    have_failures_changed: bool,
}

impl Kept {
    fn add(&mut self, line: &Arc<LogLine>) {
        self.have_failures_changed |= line.failure.is_some();
        self.bytes += bytes(line);
        *self.shares.entry(share(line)).or_default() += LINE_BYTES + bytes(line);
        self.lines.push_back(Arc::clone(line));
        while self.lines.len() > KEPT_MAX || self.bytes > KEPT_BYTES_MAX {
            self.drop_oldest_of_largest();
        }
    }

    fn drop_oldest_of_largest(&mut self) {
        let largest = self.shares.iter().max_by_key(|(_, bytes)| **bytes);
        let largest = largest.map(|((workload, are_failures), _)| (workload, *are_failures));
        let place =
            self.lines.iter().position(|line| Some((&line.workload, line.failure.is_some())) == largest);
        // The share of a line that is there is there as well.
        self.remove(place.unwrap_or(0));
    }

    fn forget_failures(&mut self, is_meant: impl Fn(&LogLine, &Failure) -> bool) {
        let is_meant =
            |line: &Arc<LogLine>| line.failure.as_ref().is_some_and(|failure| is_meant(line, failure));
        while let Some(place) = self.lines.iter().position(is_meant) {
            self.remove(place);
        }
    }

    fn remove(&mut self, place: usize) {
        let Some(line) = self.lines.remove(place) else { return };
        self.have_failures_changed |= line.failure.is_some();
        self.bytes -= bytes(&line);
        if let Entry::Occupied(mut left) = self.shares.entry(share(&line)) {
            *left.get_mut() -= LINE_BYTES + bytes(&line);
            if *left.get() == 0 {
                left.remove();
            }
        }
    }
}

/// The lines of all guests of a node.
#[derive(Debug)]
pub struct GuestLines {
    kept: Mutex<Kept>,
    coming: broadcast::Sender<Arc<LogLine>>,
}

impl Default for GuestLines {
    fn default() -> GuestLines {
        GuestLines { kept: Mutex::default(), coming: broadcast::Sender::new(BEHIND_MAX) }
    }
}

impl GuestLines {
    /// Where the lines of one workload's guest on one shard go: here, and into the node's own log.
    pub fn sink(self: &Arc<Self>, workload: &str, shard: ShardId) -> LogSink {
        let (lines, workload): (_, Arc<str>) = (Arc::clone(self), Arc::from(workload));
        LogSink::new(move |line: GuestLine<'_>| {
            trace(&workload, shard, &line);
            lines.take(LogLine {
                at_ms: now_unix_ms(),
                workload: workload.to_string(),
                shard: shard.0,
                level: name(line.level).to_owned(),
                context: line.context.to_owned(),
                message: line.message.to_owned(),
                dropped: line.dropped,
                ..LogLine::default()
            });
        })
    }

    /// Keeps a line, and passes it to those who follow.
    pub fn take(&self, line: LogLine) {
        let line = Arc::new(line);
        let mut kept = self.kept();
        kept.add(&line);
        // Nobody may be following. Under the lock: who begins to follow misses no line and gets none twice.
        let _ = self.coming.send(line);
    }

    /// Forgets the failures of a key.
    pub fn forget(&self, workload: &str, key: &str) {
        self.kept().forget_failures(|line, failure| {
            line.workload == workload && failure.key.as_deref() == Some(key)
        });
    }

    /// Forgets those from before a time, in milliseconds since 1970.
    pub fn forget_failures_before(&self, time: u64) {
        self.kept().forget_failures(|line, _| line.at_ms < time);
    }

    /// Whether the lines about failures are others than when this was last asked.
    pub fn have_failures_changed(&self) -> bool {
        std::mem::take(&mut self.kept().have_failures_changed)
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest lines, at most so many of those that are wanted, oldest first; and all that come after
    /// them.
    pub fn follow(
        &self,
        most: usize,
        wanted: impl Fn(&LogLine) -> bool,
    ) -> (Vec<Arc<LogLine>>, broadcast::Receiver<Arc<LogLine>>) {
        let kept = self.kept();
        let mut newest: Vec<_> =
            kept.lines.iter().rev().filter(|line| wanted(line)).take(most).cloned().collect();
        newest.reverse();
        (newest, self.coming.subscribe())
    }
}

fn bytes(line: &LogLine) -> usize {
    let key = line.failure.as_ref().and_then(|failure| failure.key.as_ref());
    line.context.len() + line.message.len() + key.map_or(0, String::len)
}

/// With which others a line shares its room.
fn share(line: &LogLine) -> (String, bool) {
    (line.workload.clone(), line.failure.is_some())
}

fn name(level: LogLevel) -> &'static str {
    match level {
        LogLevel::Trace => "trace",
        LogLevel::Debug => "debug",
        LogLevel::Info => "info",
        LogLevel::Warn => "warn",
        LogLevel::Error => "error",
        LogLevel::Critical => "critical",
    }
}

/// Writes a line into the node's log.
fn trace(workload: &str, shard: ShardId, line: &GuestLine<'_>) {
    let GuestLine { level, context, message, dropped } = line;
    let message = in_one_line(message);
    match level {
        LogLevel::Trace => {
            tracing::trace!(target: "guest", workload, %shard, context, dropped, "{message}")
        }
        LogLevel::Debug => {
            tracing::debug!(target: "guest", workload, %shard, context, dropped, "{message}")
        }
        LogLevel::Info => {
            tracing::info!(target: "guest", workload, %shard, context, dropped, "{message}")
        }
        LogLevel::Warn => {
            tracing::warn!(target: "guest", workload, %shard, context, dropped, "{message}")
        }
        LogLevel::Error | LogLevel::Critical => {
            tracing::error!(target: "guest", workload, %shard, context, dropped, "{message}");
        }
    }
}

/// The modules of interpreters. Their functions tell nothing of the program, which says itself what it has
/// thrown.
const INTERPRETERS: [&str; 3] = ["componentize_py_runtime.wasm!", "libpython", "libc.so!"];

/// A guest's stack without the frames that tell nobody anything; nothing where none is left but the call
/// itself.
pub fn telling(backtrace: &str) -> String {
    let is_frame = |line: &&str| line.contains(" - ") && line.contains('!');
    let tells = |line: &&str| {
        !line.contains("!<wasm function ") && !INTERPRETERS.iter().any(|module| line.contains(module))
    };
    let is_call = |line: &&str| line.contains('#');
    if backtrace.lines().filter(is_frame).filter(tells).all(|line| is_call(&line)) {
        return String::new();
    }
    backtrace.lines().filter(|line| !is_frame(line) || tells(line)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: &str) -> LogLine {
        LogLine { workload: "w".into(), message: message.to_owned(), ..LogLine::default() }
    }

    #[test]
    fn the_newest_lines_are_kept_and_those_to_come_are_followed() {
        let lines = GuestLines::default();
        for number in 0..KEPT_MAX + 5 {
            lines.take(line(&number.to_string()));
        }
        let (newest, mut coming) = lines.follow(2, |line| line.message.ends_with('3'));
        assert_eq!(newest.iter().map(|line| &line.message[..]).collect::<Vec<_>>(), ["993", "1003"]);
        assert_eq!(lines.follow(usize::MAX, |_| true).0.len(), KEPT_MAX);
        lines.take(line("next"));
        assert_eq!(coming.try_recv().unwrap().message, "next");
        assert!(coming.try_recv().is_err());
    }

    #[test]
    fn a_stack_tells_where_the_program_was_and_nothing_of_an_interpreter() {
        let call = "    2: 0x3 - <unknown>!wasi:http/incoming-handler@0.2.0#handle";
        let stack = |frames: &[&str]| {
            format!("error while executing at wasm backtrace:\n{}\n{call}", frames.join("\n"))
        };
        let (own, unnamed) =
            ("    0: 0x1 - shop.wasm!shop::price", "    1: 0x2 - <unknown>!<wasm function 7>");
        assert_eq!(telling(&stack(&[own, unnamed])), stack(&[own]));
        assert_eq!(telling(&stack(&["    0: 0x1 - libc.so!abort", unnamed])), "");
        assert_eq!(telling(""), "");
    }

    #[test]
    fn whoever_says_much_pushes_out_nobody_elses_lines_and_no_trap() {
        let lines = GuestLines::default();
        lines.take(LogLine { workload: "quiet".into(), ..line("once") });
        lines.take(LogLine { failure: Some(Failure::default()), ..line("trapped") });
        (0..3 * KEPT_MAX).for_each(|number| lines.take(line(&"x".repeat(number))));
        let kept = lines.follow(usize::MAX, |_| true).0;
        assert!(
            kept.len() <= KEPT_MAX && kept.iter().map(|line| bytes(line)).sum::<usize>() <= KEPT_BYTES_MAX
        );
        let first: Vec<_> = kept.iter().take(2).map(|line| &line.message[..]).collect();
        assert_eq!(first, ["once", "trapped"]);
    }
}
