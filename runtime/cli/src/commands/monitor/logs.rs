//! `shardloom logs`: shows guest logs from all nodes.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use shardloom_api::calendar::format_utc;
use shardloom_api::logs::{Failure, LOGS, LogLevel, LogLine, LogNews, LogQuery};
use shardloom_api::nodes::ADDRESSES;
use shardloom_api::text::escape_line;

use crate::client::{Client, ClientError, SHORT_TIMEOUT, StreamTimeouts};
use crate::global::Global;
use crate::terminal::{LineStyle, colorize};
use crate::{node_selector, output};

/// The capacity of the channel from the node readers to the terminal.
const LINES_MAX: usize = 1_024;
/// How long to buffer lines when following, so that earlier lines from other nodes can be sorted first.
const REORDER_WINDOW: Duration = Duration::from_millis(200);
/// The number of guest lines remembered so that a failure does not repeat them. Enough for a few exceptions.
const RECENT_MAX: usize = 128;

/// Show workload logs from all nodes.
///
/// Logs include the lines that handlers log or print. They also report failed calls, messages and timers.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom logs
  shardloom logs words --follow
  shardloom logs words --level error
  shardloom logs words --level warn --containing timeout
  shardloom logs words --tail 20 --json")]
pub struct Logs {
    /// Show only lines from this workload.
    workload: Option<String>,
    /// Minimum level: `trace`, `debug`, `info`, `warn`, `error` or `critical`.
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    level: Option<LogLevel>,
    /// Show only lines that contain this text, ignoring case.
    #[arg(long, value_name = "TEXT")]
    containing: Option<String>,
    /// Show only lines from this shard.
    #[arg(long, value_name = "SHARD")]
    shard: Option<u32>,
    /// Show only lines from this node, given by ID or name.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Stream new lines until interrupted.
    #[arg(long, short)]
    follow: bool,
    /// Number of most recent lines to show from each node.
    #[arg(long, value_name = "LINES", default_value_t = 100)]
    tail: u32,
}

fn parse_level(name: &str) -> Result<LogLevel, String> {
    let level_names = || LogLevel::ALL.map(|(name, _)| name).join(", ");
    LogLevel::from_name(&name.to_lowercase()).ok_or_else(|| format!("expected one of: {}", level_names()))
}

/// Returns the highlight for a line, based on its level, which is the fourth word.
fn line_style(line: &str) -> LineStyle {
    match line.split_whitespace().nth(3) {
        Some("error" | "critical") => LineStyle::Failure,
        Some("warn") => LineStyle::Warning,
        _ => LineStyle::Plain,
    }
}

/// A message from a node's reader thread.
enum ReaderMessage {
    Line(String),
    Failed(String),
}

impl Logs {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let query = LogQuery {
            workload: self.workload.clone(),
            shard: self.shard,
            level: self.level,
            containing: self.containing.clone(),
            tail: Some(self.tail as usize),
            follow: self.follow,
            everywhere: false,
        };
        let path = LOGS.target("", &query);
        let deadline = (!self.follow).then_some(SHORT_TIMEOUT);
        let mut nodes = node_urls(&client)?;
        if let Some(node) = &self.node {
            let id = node_selector::resolve(&client, node)?;
            nodes.retain(|_, node_id| *node_id == id);
        }
        let json = global.output().is_json();
        let mut out = io::stdout().lock();
        let (mut failed_count, node_count, mut recent) = (0, nodes.len(), RecentLines::default());
        thread::scope(|scope| -> anyhow::Result<()> {
            let (sender, incoming) = mpsc::sync_channel(LINES_MAX);
            for (node, id) in &nodes {
                let (sender, client, path) = (sender.clone(), &client, &path);
                scope.spawn(move || {
                    let mut lines = LineSplitter { sender: &sender, partial_line: Vec::new() };
                    if let Err(error) =
                        client.follow(node, path, StreamTimeouts { total: deadline, idle: None }, &mut lines)
                    {
                        let _ = sender.send(ReaderMessage::Failed(format_missing(id, node, error)));
                    }
                });
            }
            drop(sender);
            while let Some(batch) = next_batch(&incoming, self.follow.then_some(REORDER_WINDOW)) {
                for incoming in batch {
                    match incoming {
                        ReaderMessage::Line(line) if json => writeln!(out, "{line}")?,
                        ReaderMessage::Line(line) => {
                            writeln!(out, "{}", colorize(&format_line(&line, &mut recent), line_style))?
                        }
                        ReaderMessage::Failed(message) => {
                            failed_count += 1;
                            output::print_stderr(format!("shardloom: {message}"));
                        }
                    }
                }
            }
            Ok(())
        })?;
        if failed_count == node_count {
            bail!("cannot fetch logs from any node");
        }
        Ok(())
    }
}

/// Receives the next batch of messages, sorted by time: those that arrive within `window`, or all of them if
/// it is `None`. Returns `None` when the channel is closed.
fn next_batch(
    incoming: &mpsc::Receiver<ReaderMessage>,
    window: Option<Duration>,
) -> Option<Vec<ReaderMessage>> {
    let mut batch = vec![incoming.recv().ok()?];
    let end = window.map(|window| Instant::now() + window);
    batch.extend(std::iter::from_fn(|| match end {
        Some(end) => incoming.recv_timeout(end.checked_duration_since(Instant::now())?).ok(),
        None => incoming.recv().ok(),
    }));
    batch.sort_by_cached_key(|incoming| match incoming {
        ReaderMessage::Line(line) => serde_json::from_str(line).map_or(0, |line: LogLine| line.at_ms),
        ReaderMessage::Failed(_) => 0,
    });
    Some(batch)
}

/// Formats a warning that a node's logs are missing.
fn format_missing(id: &str, node: &str, error: ClientError) -> String {
    let reason = match error {
        // `failure_details` already starts with the server.
        ClientError::Unreachable { failure_details, .. } => format!("is unreachable ({failure_details})"),
        error => format!("({node}) stopped sending logs: {error}"),
    };
    format!("node {id} {reason}; some or all of its logs are missing from the output")
}

/// Maps each node's URL to its ID. The URLs use the same scheme as the first server.
pub(crate) fn node_urls(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let addresses = client.read(&ADDRESSES)?.value;
    let tls = client.servers().first().is_some_and(|server| server.starts_with("https:"));
    let scheme = if tls { "https" } else { "http" };
    let http_addresses = addresses.into_iter().filter(|address| address.name == "http");
    Ok(http_addresses.map(|endpoint| (format!("{scheme}://{}", endpoint.address), endpoint.node)).collect())
}

/// The guest lines printed since their shard's last failure.
#[derive(Default)]
struct RecentLines(VecDeque<(String, u32, String)>);

impl RecentLines {
    /// Removes from a failure's message the lines that its guest has just printed.
    fn without_repeats(&mut self, mut line: Box<LogLine>) -> Box<LogLine> {
        if line.failure.is_none() {
            self.0.extend(
                line.message.lines().map(|text| (line.workload.clone(), line.shard, text.to_owned())),
            );
            self.0.drain(..self.0.len().saturating_sub(RECENT_MAX));
            return line;
        }
        let (printed_lines, other_lines): (VecDeque<_>, _) = self
            .0
            .drain(..)
            .partition(|(workload, shard, _)| (workload, *shard) == (&line.workload, line.shard));
        self.0 = other_lines;
        let is_new = |text: &&str| !printed_lines.iter().any(|(_, _, printed_lines)| printed_lines == text);
        line.message = line.message.lines().filter(is_new).collect::<Vec<_>>().join("\n");
        line
    }
}

fn format_line(line: &str, recent: &mut RecentLines) -> String {
    let line = match serde_json::from_str(line) {
        Ok(LogNews::Line(line)) => recent.without_repeats(line),
        Ok(LogNews::Missed { node, missed }) => {
            return format!("({missed} lines from node {node} were skipped: the log rate is too high)");
        }
        Ok(LogNews::Missing { node, missing }) => {
            return format!("(logs from node {node} are missing: {missing})");
        }
        Err(_) => return line.to_owned(),
    };
    let dropped_suffix = match line.dropped {
        0 => String::new(),
        count => format!(" ({count} earlier line(s) dropped)"),
    };
    let context =
        if line.context.is_empty() { String::new() } else { format!("{}: ", escape_line(&line.context)) };
    let (first, rest) = line.message.split_once('\n').unwrap_or((&line.message, ""));
    let details = line.failure.as_ref().map(format_failure).unwrap_or_default();
    let shard = if line.gateway { String::new() } else { format!("/{}", line.shard) };
    format!(
        "{} {} {}{shard} {:5} {context}{}{dropped_suffix}",
        format_utc(line.at_ms),
        line.node,
        line.workload,
        line.level,
        indent_continuation_lines(&format!("{first}{details}\n{rest}"))
    )
}

/// Formats the details of a failure that the user is allowed to see.
fn format_failure(failure: &Failure) -> String {
    let details = [
        failure.key.as_ref().map(|key| format!("key {key:?}")),
        failure.method.as_ref().map(|method| format!("method {method:?}")),
        failure.version.map(|version| format!("version {version}")),
        failure.tries.map(|attempt| format!("attempt {attempt}")),
        failure.given_up.then(|| "dead-lettered".to_owned()),
    ];
    let details: Vec<String> = details.into_iter().flatten().collect();
    if details.is_empty() { String::new() } else { format!(" [{}]", details.join(", ")) }
}

/// Escapes multi-line text, such as an exception. Continuation lines are indented, so that they cannot be
/// mistaken for log lines.
fn indent_continuation_lines(text: &str) -> String {
    text.lines().map(escape_line).collect::<Vec<_>>().join("\n    ")
}

/// Splits a stream into lines.
struct LineSplitter<'a> {
    sender: &'a mpsc::SyncSender<ReaderMessage>,
    partial_line: Vec<u8>,
}

impl Write for LineSplitter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(part);
            if self.partial_line.last() == Some(&b'\n') {
                let line = String::from_utf8_lossy(&self.partial_line).trim_end().to_owned();
                self.partial_line.clear();
                self.sender
                    .send(ReaderMessage::Line(line))
                    .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_omits_already_printed_exception() {
        let thrown = r#"{"workload":"w","shard":7,"message":"Error: a\n  at b"}"#;
        let failure_line =
            r#"{"workload":"w","shard":7,"message":"call 1: trapped\nError: a\n  at b","failure":{}}"#;
        let mut recent = RecentLines::default();
        let has_it =
            [thrown, failure_line, failure_line].map(|line| format_line(line, &mut recent).contains("at b"));
        assert_eq!(has_it, [true, false, true]);
    }

    #[test]
    fn formats_log_lines() {
        let render = |line: &str| format_line(line, &mut RecentLines::default());
        let line = r#"{"at_ms":3723004,"node":"ab","workload":"w","shard":7,"level":"warn","context":"stdout","message":"m","dropped":2}"#;
        assert_eq!(
            render(line),
            "1970-01-01T01:02:03.004Z ab w/7 warn  stdout: m (2 earlier line(s) dropped)"
        );
        assert_eq!(escape_line("a\x1b[31m\nb\tü"), "a\\u{1b}[31m\\nb\tü");
        let exception = line.replace(r#""m""#, r#""Error: a\n  at b\n""#);
        assert!(render(&exception).ends_with("stdout: Error: a\n      at b (2 earlier line(s) dropped)"));
        assert!(render(r#"{"node":"ab","missed":3}"#).starts_with("(3 lines from node ab"));
    }

    #[test]
    fn parses_levels_ignoring_case() {
        assert_eq!(parse_level("WARN"), Ok(LogLevel::Warn));
        assert_eq!(
            parse_level("bad"),
            Err("expected one of: trace, debug, info, warn, error, critical".into())
        );
    }

    #[test]
    fn splits_lines_across_writes() {
        let (sender, incoming) = mpsc::sync_channel(LINES_MAX);
        let mut lines = LineSplitter { sender: &sender, partial_line: Vec::new() };
        for part in ["a", "b\nc", "\n\nd"] {
            lines.write_all(part.as_bytes()).unwrap();
        }
        drop(sender);
        let received_lines: Vec<String> = incoming
            .iter()
            .map(|incoming| match incoming {
                ReaderMessage::Line(line) | ReaderMessage::Failed(line) => line,
            })
            .collect();
        assert_eq!(received_lines, ["ab", "c", ""]);
    }
}
