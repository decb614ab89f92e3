//! `shardloom logs`: shows guest logs from all nodes.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use clap::Args;
use shardloom_api::calendar::format_utc;
use shardloom_api::logs::{Failure, LOGS, LogLevel, LogLine, LogNews, LogQuery};
use shardloom_api::text::escape_line;
use shardloom_api::{Code, workloads};

use crate::application_members::{ApplicationFlag, Members};
use crate::client::{Client, ClientError, SHORT_TIMEOUT};
use crate::gateway_links::GatewayLinks;
use crate::global::Global;
use crate::terminal::{LineStyle, colorize};
use crate::{node_selector, output};

/// The capacity of the channel from the reader threads to the terminal.
const LINES_MAX: usize = 1_024;
/// A cluster may log nothing for a long time.
const FOLLOW_IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How long to buffer lines when following, so that earlier lines from other nodes can be sorted first.
const REORDER_WINDOW: Duration = Duration::from_millis(200);
/// The number of guest lines remembered so that a failure does not repeat them. Enough for a few exceptions.
const RECENT_MAX: usize = 128;

/// Show workload logs from all nodes.
///
/// Logs include the lines that handlers log or print. They also report failed calls, messages and timers. If
/// a node does not respond, the command prints the lines of the others, and fails.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom logs
  shardloom logs words --follow
  shardloom logs --app tracker --level error
  shardloom logs words --level warn --containing timeout
  shardloom logs words --tail 20 --json")]
pub struct Logs {
    /// Show only lines from this workload. It must be deployed, or still have lines.
    #[arg(conflicts_with = "app")]
    workload: Option<String>,
    #[command(flatten)]
    application: ApplicationFlag,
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
    /// Number of most recent lines to show from each node. With `--app`, this applies to each workload.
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

/// Fails if a workload is not deployed, unless the nodes still have lines from before its undeploy.
fn check_workload(client: &Client, workload: &str) -> anyhow::Result<()> {
    // The list is cheaper than the details, which wait for every node.
    if client.read(&workloads::LIST).is_ok_and(|list| list.value.iter().any(|other| other.name == workload)) {
        return Ok(());
    }
    let query = LogQuery {
        workload: Some(workload.to_owned()),
        tail: Some(1),
        everywhere: true,
        ..LogQuery::default()
    };
    let mut lines = Vec::new();
    client.download(&LOGS.target("", &query), SHORT_TIMEOUT, &mut lines)?;
    if lines.trim_ascii().is_empty()
        && let Err(error) = client.read_resource(&workloads::SHOW, workload)
        && matches!(&error, ClientError::Rejected { problem, .. } if problem.is(Code::UnknownWorkload))
    {
        return Err(error.into());
    }
    Ok(())
}

/// A line of a log stream, or the error that ended the stream.
type StreamItem = anyhow::Result<String>;

impl Logs {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = Arc::new(global.client()?);
        if let Some(workload) = &self.workload {
            check_workload(&client, workload)?;
            GatewayLinks::read(&client, workload).suggest_showing_application(workload, "logs");
        }
        let filters = match &self.application.app {
            Some(application) => Members::read(&client, application)?.names().into_iter().map(Some).collect(),
            None => vec![self.workload.clone()],
        };
        let only_node = self.node.as_ref().map(|node| node_selector::resolve(&client, node)).transpose()?;
        let (sender, incoming) = mpsc::sync_channel(LINES_MAX);
        // Each workload has its own stream, because that is the unit that a scoped token may read.
        for workload in filters {
            // One node collects the lines, because the others may have no HTTP address that this machine can
            // reach.
            let query = LogQuery {
                workload,
                shard: self.shard,
                level: self.level,
                containing: self.containing.clone(),
                tail: Some(self.tail as usize),
                follow: self.follow,
                everywhere: true,
            };
            let (client, sender) = (Arc::clone(&client), sender.clone());
            // The thread ends with the process. Joining it would wait for the next line of a silent workload.
            thread::spawn(move || read_stream(&client, &query, sender));
        }
        drop(sender);
        let missing_count = self.print_lines(global, &incoming, only_node.as_deref())?;
        ensure!(
            missing_count == 0,
            "the logs of {missing_count} node(s) are missing; to read one node, pass --node"
        );
        Ok(())
    }

    /// Returns the number of nodes whose lines are missing. Fails if a stream does.
    fn print_lines(
        &self,
        global: &Global,
        incoming: &mpsc::Receiver<StreamItem>,
        only_node: Option<&str>,
    ) -> anyhow::Result<usize> {
        let is_excluded = |node: &str| only_node.is_some_and(|only_node| only_node != node);
        let mut out = io::stdout().lock();
        let mut missing_nodes = BTreeSet::new();
        let mut recent = RecentLines::default();
        while let Some(batch) = next_batch(incoming, self.follow.then_some(REORDER_WINDOW)) {
            for item in batch {
                let line = item?;
                match serde_json::from_str(&line) {
                    Ok(LogNews::Line(line)) if is_excluded(&line.node) => {}
                    Ok(LogNews::Missed { node, .. } | LogNews::Missing { node, .. })
                        if is_excluded(&node) => {}
                    Ok(LogNews::Missing { node, missing }) => {
                        if missing_nodes.insert(node.clone()) {
                            let reason = escape_line(&missing);
                            output::print_stderr(format!(
                                "shardloom: the logs of node {node} are missing: {reason}"
                            ));
                        }
                    }
                    _ if global.output().is_json() => writeln!(out, "{line}")?,
                    _ => writeln!(out, "{}", colorize(&format_line(&line, &mut recent), line_style))?,
                }
            }
        }
        Ok(missing_nodes.len())
    }
}

/// Sends the lines of one stream to the terminal's thread, and then any error.
fn read_stream(client: &Client, query: &LogQuery, sender: mpsc::SyncSender<StreamItem>) {
    let idle_timeout = if query.follow { FOLLOW_IDLE_TIMEOUT } else { SHORT_TIMEOUT };
    let mut lines = LineSplitter { sender, partial_line: Vec::new() };
    let error = match client.download(&LOGS.target("", query), idle_timeout, &mut lines) {
        Ok(()) if query.follow => anyhow!("the node has closed the log stream; run the command again"),
        Ok(()) => return,
        Err(error) => error.into(),
    };
    // This fails only if the command is ending already.
    let _ = lines.sender.send(Err(error));
}

/// Receives the next batch of lines, sorted by time: those that arrive within `window`, or all of them if it
/// is `None`. Errors come last. Returns `None` when the channel is closed.
fn next_batch(incoming: &mpsc::Receiver<StreamItem>, window: Option<Duration>) -> Option<Vec<StreamItem>> {
    let mut batch = vec![incoming.recv().ok()?];
    let end = window.map(|window| Instant::now() + window);
    batch.extend(std::iter::from_fn(|| match end {
        Some(end) => incoming.recv_timeout(end.checked_duration_since(Instant::now())?).ok(),
        None => incoming.recv().ok(),
    }));
    batch.sort_by_cached_key(|item| match item {
        Ok(line) => serde_json::from_str(line).map_or(0, |line: LogLine| line.at_ms),
        Err(_) => u64::MAX,
    });
    Some(batch)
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
        Ok(LogNews::Missing { .. }) | Err(_) => return line.to_owned(),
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
struct LineSplitter {
    sender: mpsc::SyncSender<StreamItem>,
    partial_line: Vec<u8>,
}

impl Write for LineSplitter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(part);
            if self.partial_line.last() == Some(&b'\n') {
                let line = String::from_utf8_lossy(&self.partial_line).trim_end().to_owned();
                self.partial_line.clear();
                self.sender.send(Ok(line)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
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
        let mut lines = LineSplitter { sender, partial_line: Vec::new() };
        for part in ["a", "b\nc", "\n\nd"] {
            lines.write_all(part.as_bytes()).unwrap();
        }
        drop(lines);
        let received_lines: Vec<String> = incoming.iter().map(Result::unwrap).collect();
        assert_eq!(received_lines, ["ab", "c", ""]);
    }
}
