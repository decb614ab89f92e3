//! The log output of this node's guests, and the node's reports of their failures. The newest lines are
//! retained in memory, and readers can subscribe to new ones.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use shardloom_api::calendar::now_unix_ms;
use shardloom_api::logs::{Failure, LogLine};
use shardloom_api::text::escape_line;
use shardloom_host::{GuestLine, LogLevel, LogSink};
use shardloom_sharding::ids::ShardId;
use tokio::sync::broadcast;

/// Maximum number of retained lines, enough to see what led to a failure.
pub const RETAINED_MAX: usize = 1_000;
/// Maximum total text size of the retained lines. Long lines evict more old ones.
const RETAINED_BYTES_MAX: usize = 4 << 20;
/// Fixed cost per line in bytes, added to its text size so that short lines are limited as much as long ones.
const LINE_OVERHEAD_BYTES: usize = RETAINED_BYTES_MAX / RETAINED_MAX;
/// Number of lines that a subscriber may lag before it misses some.
const LAG_MAX: usize = 1_024;

#[derive(Debug, Default)]
struct LogBuffer {
    lines: VecDeque<Arc<LogLine>>,
    bytes: usize,
    /// The cost of each workload's lines, with failures counted separately. A noisy workload evicts its own
    /// lines, and its failures survive.
    shares: BTreeMap<(String, bool), usize>,
    have_failures_changed: bool,
}

impl LogBuffer {
    fn add(&mut self, line: &Arc<LogLine>) {
        self.have_failures_changed |= line.failure.is_some();
        self.bytes += bytes(line);
        *self.shares.entry(share_key(line)).or_default() += LINE_OVERHEAD_BYTES + bytes(line);
        self.lines.push_back(Arc::clone(line));
        while self.lines.len() > RETAINED_MAX || self.bytes > RETAINED_BYTES_MAX {
            self.evict_from_largest_share();
        }
    }

    fn evict_from_largest_share(&mut self) {
        let largest = self.shares.iter().max_by_key(|(_, bytes)| **bytes);
        let largest = largest.map(|((workload, are_failures), _)| (workload, *are_failures));
        let index =
            self.lines.iter().position(|line| Some((&line.workload, line.failure.is_some())) == largest);
        // Every retained line has a share, so a match always exists.
        self.remove(index.unwrap_or(0));
    }

    fn forget_failures(&mut self, predicate: impl Fn(&LogLine, &Failure) -> bool) {
        let predicate =
            |line: &Arc<LogLine>| line.failure.as_ref().is_some_and(|failure| predicate(line, failure));
        while let Some(index) = self.lines.iter().position(predicate) {
            self.remove(index);
        }
    }

    fn remove(&mut self, index: usize) {
        let Some(line) = self.lines.remove(index) else { return };
        self.have_failures_changed |= line.failure.is_some();
        self.bytes -= bytes(&line);
        if let Entry::Occupied(mut entry) = self.shares.entry(share_key(&line)) {
            *entry.get_mut() -= LINE_OVERHEAD_BYTES + bytes(&line);
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

/// The log lines of all guests on a node.
#[derive(Debug)]
pub struct GuestLog {
    buffer: Mutex<LogBuffer>,
    sender: broadcast::Sender<Arc<LogLine>>,
}

impl Default for GuestLog {
    fn default() -> GuestLog {
        GuestLog { buffer: Mutex::default(), sender: broadcast::Sender::new(LAG_MAX) }
    }
}

impl GuestLog {
    /// Returns the log sink for a workload's guest on one shard, or for a gateway. It writes to this log and
    /// to the node's log.
    pub fn sink(self: &Arc<Self>, workload: &str, shard: Option<ShardId>) -> LogSink {
        let (lines, workload): (_, Arc<str>) = (Arc::clone(self), Arc::from(workload));
        LogSink::new(move |line: GuestLine<'_>| {
            trace(&workload, shard, &line);
            lines.push(LogLine {
                at_ms: now_unix_ms(),
                workload: workload.to_string(),
                shard: shard.map_or(0, |shard| shard.0),
                gateway: shard.is_none(),
                level: level_name(line.level).to_owned(),
                context: line.context.to_owned(),
                message: line.message.to_owned(),
                dropped: line.dropped,
                ..LogLine::default()
            });
        })
    }

    /// Retains a line and sends it to subscribers.
    pub fn push(&self, line: LogLine) {
        let line = Arc::new(line);
        let mut buffer = self.lock();
        buffer.add(&line);
        // There may be no subscribers. Sending under the lock ensures that a new subscriber neither misses a
        // line nor gets one twice.
        let _ = self.sender.send(line);
    }

    /// Removes the failure lines of a key.
    pub fn forget(&self, workload: &str, key: &str) {
        self.lock().forget_failures(|line, failure| {
            line.workload == workload && failure.key.as_deref() == Some(key)
        });
    }

    /// Removes the failure lines older than `time`, in Unix milliseconds.
    pub fn forget_failures_before(&self, time: u64) {
        self.lock().forget_failures(|line, _| line.at_ms < time);
    }

    /// Returns whether the failure lines have changed since the last call.
    pub fn take_failures_changed(&self) -> bool {
        std::mem::take(&mut self.lock().have_failures_changed)
    }

    fn lock(&self) -> MutexGuard<'_, LogBuffer> {
        self.buffer.lock()
    }

    /// Returns the newest `limit` lines that match the predicate, oldest first, and a receiver for all later
    /// lines.
    pub fn subscribe(
        &self,
        limit: usize,
        predicate: impl Fn(&LogLine) -> bool,
    ) -> (Vec<Arc<LogLine>>, broadcast::Receiver<Arc<LogLine>>) {
        let buffer = self.lock();
        let mut newest: Vec<_> =
            buffer.lines.iter().rev().filter(|line| predicate(line)).take(limit).cloned().collect();
        newest.reverse();
        (newest, self.sender.subscribe())
    }
}

fn bytes(line: &LogLine) -> usize {
    let key = line.failure.as_ref().and_then(|failure| failure.key.as_ref());
    line.context.len() + line.message.len() + key.map_or(0, String::len)
}

/// Returns the key of the share that a line counts against.
fn share_key(line: &LogLine) -> (String, bool) {
    (line.workload.clone(), line.failure.is_some())
}

fn level_name(level: LogLevel) -> &'static str {
    match level {
        LogLevel::Trace => "trace",
        LogLevel::Debug => "debug",
        LogLevel::Info => "info",
        LogLevel::Warn => "warn",
        LogLevel::Error => "error",
        LogLevel::Critical => "critical",
    }
}

/// Writes a line to the node's log.
fn trace(workload: &str, shard: Option<ShardId>, line: &GuestLine<'_>) {
    let GuestLine { level, context, message, dropped } = line;
    let message = escape_line(message);
    let shard = shard.map(tracing::field::display);
    match level {
        LogLevel::Trace => {
            tracing::trace!(target: "guest", workload, shard, context, dropped, "{message}")
        }
        LogLevel::Debug => {
            tracing::debug!(target: "guest", workload, shard, context, dropped, "{message}")
        }
        LogLevel::Info => {
            tracing::info!(target: "guest", workload, shard, context, dropped, "{message}")
        }
        LogLevel::Warn => {
            tracing::warn!(target: "guest", workload, shard, context, dropped, "{message}")
        }
        LogLevel::Error | LogLevel::Critical => {
            tracing::error!(target: "guest", workload, shard, context, dropped, "{message}");
        }
    }
}

/// Interpreter modules. Their frames say nothing about the program, which reports its own exceptions.
const INTERPRETERS: [&str; 3] = ["componentize_py_runtime.wasm!", "libpython", "libc.so!"];

/// Removes uninformative frames from a guest's backtrace. Returns an empty string if only the entry point
/// remains.
pub fn filter_backtrace(backtrace: &str) -> String {
    let is_frame = |line: &&str| line.contains(" - ") && line.contains('!');
    let is_informative = |line: &&str| {
        !line.contains("!<wasm function ") && !INTERPRETERS.iter().any(|module| line.contains(module))
    };
    let is_call = |line: &&str| line.contains('#');
    if backtrace.lines().filter(is_frame).filter(is_informative).all(|line| is_call(&line)) {
        return String::new();
    }
    backtrace.lines().filter(|line| !is_frame(line) || is_informative(line)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: &str) -> LogLine {
        LogLine { workload: "w".into(), message: message.to_owned(), ..LogLine::default() }
    }

    #[test]
    fn retains_newest_lines_and_streams_new() {
        let lines = GuestLog::default();
        for number in 0..RETAINED_MAX + 5 {
            lines.push(line(&number.to_string()));
        }
        let (newest, mut receiver) = lines.subscribe(2, |line| line.message.ends_with('3'));
        assert_eq!(newest.iter().map(|line| &line.message[..]).collect::<Vec<_>>(), ["993", "1003"]);
        assert_eq!(lines.subscribe(usize::MAX, |_| true).0.len(), RETAINED_MAX);
        lines.push(line("next"));
        assert_eq!(receiver.try_recv().unwrap().message, "next");
        assert!(receiver.try_recv().is_err());
    }

    #[test]
    fn backtrace_omits_interpreter_frames() {
        let call = "    2: 0x3 - <unknown>!wasi:http/incoming-handler@0.2.0#handle";
        let stack = |frames: &[&str]| {
            format!("error while executing at wasm backtrace:\n{}\n{call}", frames.join("\n"))
        };
        let (guest_frame, unnamed_frame) =
            ("    0: 0x1 - shop.wasm!shop::price", "    1: 0x2 - <unknown>!<wasm function 7>");
        assert_eq!(filter_backtrace(&stack(&[guest_frame, unnamed_frame])), stack(&[guest_frame]));
        assert_eq!(filter_backtrace(&stack(&["    0: 0x1 - libc.so!abort", unnamed_frame])), "");
        assert_eq!(filter_backtrace(""), "");
    }

    #[test]
    fn noisy_workload_evicts_own_lines() {
        let lines = GuestLog::default();
        lines.push(LogLine { workload: "quiet".into(), ..line("once") });
        lines.push(LogLine { failure: Some(Failure::default()), ..line("trapped") });
        (0..3 * RETAINED_MAX).for_each(|number| lines.push(line(&"x".repeat(number))));
        let retained_lines = lines.subscribe(usize::MAX, |_| true).0;
        assert!(
            retained_lines.len() <= RETAINED_MAX
                && retained_lines.iter().map(|line| bytes(line)).sum::<usize>() <= RETAINED_BYTES_MAX
        );
        let first: Vec<_> = retained_lines.iter().take(2).map(|line| &line.message[..]).collect();
        assert_eq!(first, ["once", "trapped"]);
    }
}
