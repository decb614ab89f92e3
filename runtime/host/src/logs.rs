//! Guest logging, with limits on line length and rate.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use crate::limits::Limits;

/// The capacity of an [`ErrorTail`]. It fits an exception with a few dozen stack frames.
const ERROR_TAIL_BYTES_MAX: usize = 8 << 10;
/// The log context of a guest's stderr output.
pub(crate) const STDERR: &str = "stderr";

/// The severity of a guest's log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Values and control flow.
    Trace,
    /// For debugging the guest.
    Debug,
    /// For monitoring the guest.
    Info,
    /// A potential problem.
    Warn,
    /// A serious error.
    Error,
    /// A fatal error.
    Critical,
}

/// One line of a guest's log.
#[derive(Debug, Clone, Copy)]
pub struct GuestLine<'a> {
    pub level: LogLevel,
    /// Arbitrary text that groups related lines.
    pub context: &'a str,
    /// The message, truncated to the line limit.
    pub message: &'a str,
    /// The number of lines that the rate limit dropped before this one.
    pub dropped: u64,
}

/// The destination for a guest's log lines. It is called on the guest's thread, so it must not block.
#[derive(Clone)]
pub struct LogSink(Arc<dyn Fn(GuestLine<'_>) + Send + Sync>);

/// A log that truncates lines, limits their rate and counts the dropped ones.
#[derive(Debug)]
struct GuestLog {
    sink: LogSink,
    line_bytes_max: usize,
    bytes_per_s: u32,
    /// The bytes currently available under the rate limit.
    credit_bytes: u64,
    refilled_at: Instant,
    dropped: u64,
}

/// The log of all of a workload's instances on one shard. They share one rate limit, because an instance may
/// live for only one request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SharedLog(Arc<Mutex<GuestLog>>);

impl SharedLog {
    /// Creates a log that sends lines to `sink`, subject to `limits`.
    pub fn new(sink: LogSink, limits: &Limits) -> SharedLog {
        SharedLog(Arc::new(Mutex::new(GuestLog::new(sink, limits))))
    }

    pub(crate) fn write(&self, now: Instant, level: LogLevel, context: &str, message: &str) {
        self.0.lock().write(now, level, context, message);
    }
}

/// An instance's handle to the log of the shard that it currently serves. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct InstanceLog(Arc<Mutex<InstanceLogState>>);

#[derive(Debug)]
struct InstanceLogState {
    log: SharedLog,
    error_tail: VecDeque<String>,
    error_tail_bytes: usize,
}

/// The last errors that an instance logged or wrote to stderr in its latest call, including rate-limited
/// lines. Language runtimes report uncaught exceptions this way.
#[derive(Debug)]
pub struct ErrorTail(pub(crate) InstanceLog);

impl ErrorTail {
    /// Returns the errors, one per line.
    pub fn text(&self) -> String {
        self.0.lock().error_tail.make_contiguous().join("\n")
    }
}

impl InstanceLog {
    pub(crate) fn new(log: SharedLog) -> InstanceLog {
        InstanceLog(Arc::new(Mutex::new(InstanceLogState {
            log,
            error_tail: VecDeque::new(),
            error_tail_bytes: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, InstanceLogState> {
        self.0.lock()
    }

    /// Clears the error tail of the previous call.
    pub(crate) fn start_call(&self) {
        let mut state = self.lock();
        state.error_tail.clear();
        state.error_tail_bytes = 0;
    }

    pub(crate) fn set_log(&self, log: SharedLog) {
        self.lock().log = log;
    }

    pub(crate) fn write(&self, now: Instant, level: LogLevel, context: &str, message: &str) {
        let mut state = self.lock();
        if level >= LogLevel::Error || context == STDERR {
            let line = truncate(message, ERROR_TAIL_BYTES_MAX - 1);
            state.error_tail_bytes += line.len() + 1;
            state.error_tail.push_back(line.to_owned());
            while state.error_tail_bytes > ERROR_TAIL_BYTES_MAX
                && let Some(oldest) = state.error_tail.pop_front()
            {
                state.error_tail_bytes -= oldest.len() + 1;
            }
        }
        let log = state.log.clone();
        drop(state);
        log.write(now, level, context, message);
    }
}

impl LogSink {
    pub fn new(sink: impl Fn(GuestLine<'_>) + Send + Sync + 'static) -> LogSink {
        LogSink(Arc::new(sink))
    }

    /// Drops all lines.
    pub fn discard() -> LogSink {
        LogSink::new(|_| {})
    }
}

impl fmt::Debug for LogSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogSink")
    }
}

impl GuestLog {
    fn new(sink: LogSink, limits: &Limits) -> GuestLog {
        GuestLog {
            sink,
            line_bytes_max: limits.log_line_bytes as usize,
            bytes_per_s: limits.log_bytes_per_s,
            credit_bytes: limits.log_bytes_per_s.into(),
            refilled_at: Instant::now(),
            dropped: 0,
        }
    }

    fn write(&mut self, now: Instant, level: LogLevel, context: &str, message: &str) {
        self.refill(now);
        let context = truncate(context, self.line_bytes_max);
        let message = truncate(message, self.line_bytes_max);
        // Add one so that empty lines are not free.
        let cost = (context.len() + message.len() + 1) as u64;
        match self.credit_bytes.checked_sub(cost) {
            Some(rest) => {
                self.credit_bytes = rest;
                let dropped_count = std::mem::take(&mut self.dropped);
                (self.sink.0)(GuestLine { level, context, message, dropped: dropped_count });
            }
            None => self.dropped += 1,
        }
    }

    fn refill(&mut self, now: Instant) {
        let rate = u64::from(self.bytes_per_s);
        let elapsed_ms =
            u64::try_from(now.saturating_duration_since(self.refilled_at).as_millis()).unwrap_or(u64::MAX);
        let new_tokens = rate.saturating_mul(elapsed_ms) / 1_000;
        if new_tokens > 0 {
            self.credit_bytes = self.credit_bytes.saturating_add(new_tokens).min(rate);
            self.refilled_at = now;
        }
    }
}

/// Returns the longest prefix of `text` that fits in `bytes_max` and ends on a character boundary.
fn truncate(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn excess_lines_are_dropped_and_counted() {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let captured_lines = Arc::clone(&lines);
        let sink =
            LogSink::new(move |line| captured_lines.lock().push((line.message.to_owned(), line.dropped)));
        let limits = Limits { log_bytes_per_s: 10, log_line_bytes: 4, ..Limits::default() };
        let mut log = GuestLog::new(sink, &limits);
        let start = Instant::now();
        for message in ["aéaaaa", "b", "cccc", "d"] {
            log.write(start, LogLevel::Info, "", message);
        }
        log.write(start + Duration::from_secs(9), LogLevel::Info, "", "e");
        let line = |text: &str, dropped| (text.to_owned(), dropped);
        assert_eq!(*lines.lock(), [line("aéa", 0), line("b", 0), line("d", 1), line("e", 0)]);
    }
}
