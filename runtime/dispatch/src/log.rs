//! The node's log. Lines go to standard error through a bounded queue and a dedicated thread.
//!
//! The reader, such as a terminal or log driver, may stall or disappear. With direct writes, the node would
//! then block its lease renewals or fail. Lines that do not fit in the queue are dropped and counted.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, LevelFilter};
use tracing_subscriber::fmt::MakeWriter;

/// The format of log lines on standard error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line, for log collectors.
    Json,
}

/// Maximum number and total size of queued lines: a few seconds of output from a busy node.
const QUEUED_MAX: usize = 10_000;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// Time allowed for writing the remaining lines when the process exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Lines that were dropped because the reader fell behind.
static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);

/// Returns the counter of lines dropped since the process started.
pub fn dropped() -> Counter {
    DROPPED.clone()
}

/// A handle to the running logger. Dropping it waits briefly for the queued lines to be written.
pub struct LogGuard(QueueWriter);

/// Starts logging to standard error, filtered by `SHARDLOOM_LOG` or by `level` as the default.
pub fn start(format: LogFormat, level: &str) -> LogGuard {
    let LogFilter { directives, problems } =
        LogFilter::parse(&std::env::var(FILTER_VARIABLE).unwrap_or_default(), level);
    let filter = EnvFilter::new(directives);
    let log = QueueWriter::spawn(io::stderr());
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(log.clone());
    match format {
        LogFormat::Text => lines.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).init(),
        LogFormat::Json => lines.json().init(),
    }
    for problem in problems {
        tracing::error!(
            "{FILTER_VARIABLE}: {problem}; the levels are off, error, warn, info, debug and trace"
        );
    }
    LogGuard(log)
}

const FILTER_VARIABLE: &str = "SHARDLOOM_LOG";

/// A value of [`FILTER_VARIABLE`], corrected so that a typo cannot turn off the node's log.
struct LogFilter {
    directives: String,
    /// Mistakes to report. They do not stop the node, which may have been running with this value.
    problems: Vec<String>,
}

impl LogFilter {
    /// `default` also applies unless the value sets a global level or names a target of Shardloom.
    fn parse(value: &str, default: &str) -> LogFilter {
        let (mut directives, mut problems, mut needs_default) = (Vec::new(), Vec::new(), true);
        for entry in value.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let directive = match entry.rsplit_once('=') {
                Some((target, level)) => format!("{target}={}", canonical_level(level)),
                None => canonical_level(entry).to_owned(),
            };
            if directive.parse::<Directive>().is_err() {
                problems.push(format!("ignoring invalid directive {entry:?}"));
                continue;
            }
            if directive.parse::<LevelFilter>().is_ok() || directive.starts_with("shardloom") {
                needs_default = false;
            } else if !directive.contains(['=', ':', '[']) {
                problems.push(format!("{entry:?} is not a level, so it is treated as a target"));
            }
            directives.push(directive);
        }
        if needs_default {
            directives.insert(0, default.to_owned());
        }
        LogFilter { directives: directives.join(","), problems }
    }
}

/// Maps the level names of syslog and other loggers to ours. Returns any other text unchanged.
fn canonical_level(name: &str) -> &str {
    match name.to_ascii_lowercase().as_str() {
        "warning" => "warn",
        "err" | "crit" | "critical" | "fatal" => "error",
        "notice" => "info",
        _ => name,
    }
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        let (flush_sender, flush_receiver) = sync_channel(1);
        if self.0.queue.try_send(LogQueueItem::Flush(flush_sender)).is_ok() {
            let _ = flush_receiver.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

enum LogQueueItem {
    Line(Vec<u8>),
    /// Acknowledged once all earlier lines have been written.
    Flush(SyncSender<()>),
}

/// The sending side of the log queue.
#[derive(Clone)]
struct QueueWriter {
    queue: SyncSender<LogQueueItem>,
    bytes: Arc<AtomicUsize>,
}

impl QueueWriter {
    fn spawn(out: impl Write + Send + 'static) -> QueueWriter {
        let (queue, receiver) = sync_channel(QUEUED_MAX);
        let bytes = Arc::default();
        let thread_bytes = Arc::clone(&bytes);
        // The thread is never joined, since it may be blocked in a write forever.
        std::thread::spawn(move || write_out(&receiver, &thread_bytes, out));
        QueueWriter { queue, bytes }
    }
}

impl Write for QueueWriter {
    /// Queues one event's text, or drops it if the queue is full.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let queued_bytes = self.bytes.fetch_add(line.len(), Ordering::Relaxed) + line.len();
        let has_capacity = queued_bytes <= QUEUED_BYTES_MAX;
        if !has_capacity || self.queue.try_send(LogQueueItem::Line(line.to_vec())).is_err() {
            self.bytes.fetch_sub(line.len(), Ordering::Relaxed);
            DROPPED.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for QueueWriter {
    type Writer = QueueWriter;

    fn make_writer(&'a self) -> QueueWriter {
        self.clone()
    }
}

fn write_out(receiver: &Receiver<LogQueueItem>, bytes: &AtomicUsize, mut out: impl Write) {
    let mut reported_count = DROPPED.get();
    while let Ok(next) = receiver.recv() {
        match next {
            LogQueueItem::Line(line) => {
                bytes.fetch_sub(line.len(), Ordering::Relaxed);
                // If the reader is gone, only the lines are lost.
                let _ = out.write_all(&line);
            }
            LogQueueItem::Flush(done_tx) => {
                let _ = out.flush();
                let _ = done_tx.try_send(());
            }
        }
        let dropped_count = DROPPED.get();
        if dropped_count > reported_count && bytes.load(Ordering::Relaxed) == 0 {
            tracing::warn!(
                lines = dropped_count - reported_count,
                "dropped log lines because the reader fell behind"
            );
            reported_count = dropped_count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a log reader that only reads when signalled.
    struct StalledReader(Receiver<()>, SyncSender<usize>);

    impl Write for StalledReader {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            let _ = self.1.send(line.len());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn drops_lines_instead_of_blocking() {
        let (read_sender, signal) = sync_channel(8);
        let (length_sender, lengths) = sync_channel(8);
        let mut lines = QueueWriter::spawn(StalledReader(signal, length_sender));
        let dropped_before = DROPPED.get();
        let long_line = vec![b'x'; QUEUED_BYTES_MAX / 4];
        for _ in 0..8 {
            lines.write_all(&long_line).unwrap();
        }
        let dropped_count = DROPPED.get() - dropped_before;
        assert!(
            (3..=4).contains(&dropped_count),
            "{dropped_count} dropped: one may be in the writer's hands"
        );
        drop(read_sender);
        assert_eq!(
            lengths.iter().take(8 - dropped_count as usize).sum::<usize>(),
            (8 - dropped_count as usize) * long_line.len()
        );
        lines.write_all(b"next").unwrap();
        assert_eq!(lengths.recv().unwrap(), 4, "there is room again");
    }

    #[test]
    fn typo_does_not_silence_log() {
        for (value, directives, problems) in [
            ("", "info", 0),
            ("off", "off", 0),
            ("warning", "warn", 0),
            (" ERR , shardloom::calls=Warning", "error,shardloom::calls=warn", 0),
            ("shardloom=debug", "shardloom=debug", 0),
            ("openraft=debug", "info,openraft=debug", 0),
            ("shardlom=debug", "info,shardlom=debug", 0),
            ("verbose", "info,verbose", 1),
            ("shardloom=loud", "info", 1),
        ] {
            let filter = LogFilter::parse(value, "info");
            assert_eq!(
                (filter.directives.as_str(), filter.problems.len()),
                (directives, problems),
                "{value:?}"
            );
        }
    }
}
