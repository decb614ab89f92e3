//! `shardloom events`: shows past cluster events, and optionally follows new ones.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::Value;
use shardloom_api::entry_time::Entry;
use shardloom_api::events::{EVENTS, EventQuery, GAP};
use shardloom_api::nodes::ADDRESSES;
use shardloom_api::text::escape_line;
use shardloom_control::Event;

use crate::client::{Client, ClientError, SHORT_TIMEOUT, StreamTimeouts};
use crate::global::Global;
use crate::output;
use crate::terminal::{LineStyle, colorize};

/// The delay before retrying when no node responds.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The idle time after which a node is considered down. Nodes send keep-alive comments more often than this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Show cluster events.
///
/// Events include membership and leader changes, shard moves, deploys, changes to settings, and alarms.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom events
  shardloom events --follow
  shardloom events --type deployed,promoted --about words
  shardloom events --since 1200 --follow --json")]
pub struct Events {
    /// Stream new events until interrupted. Reconnects to another node if the current one fails.
    #[arg(long, short)]
    follow: bool,
    /// Show only events after this Raft log index.
    #[arg(long, value_name = "INDEX")]
    since: Option<u64>,
    /// Show only events of these comma-separated types. Can be repeated.
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', hide_possible_values = true,
          value_parser = PossibleValuesParser::new(Event::NAMES))]
    types: Vec<String>,
    /// Show only events that mention this workload, node, setting or token.
    #[arg(long, value_name = "NAME")]
    about: Option<String>,
}

/// Selects the events to show. Gap events are always shown.
#[derive(Default)]
struct EventFilter {
    types: Vec<String>,
    about: Option<String>,
}

impl EventFilter {
    fn matches(&self, event: &Value) -> bool {
        let kind = event["type"].as_str().unwrap_or_default();
        let is_type = self.types.is_empty() || self.types.iter().any(|filter_kind| filter_kind == kind);
        kind == GAP || is_type && self.about.as_ref().is_none_or(|name| mentions(event, name))
    }
}

/// Returns whether `value`, or any value nested in it, equals `name`.
fn mentions(value: &Value, name: &str) -> bool {
    match value {
        Value::String(text) => text == name,
        Value::Array(all) => all.iter().any(|value| mentions(value, name)),
        Value::Object(fields) => fields.iter().any(|(field, value)| field != "type" && mentions(value, name)),
        _ => false,
    }
}

impl Events {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let client = global.client()?;
        let json = global.output().is_json();
        let mut servers = client.servers().to_vec();
        if self.follow {
            // Add the other nodes, to fail over to if the current one goes down.
            servers.extend(node_urls(&client)?);
        }
        let filter = EventFilter { types: self.types, about: self.about };
        let (out, partial_line, last_event_index) = (io::stdout().lock(), Vec::new(), self.since);
        let mut printer =
            EventPrinter { out, json, filter, partial_line, last_event_index, reported_outage: false };
        if !self.follow {
            return stream_events(&client, &servers, &mut printer, Some(SHORT_TIMEOUT))
                .map_err(unwrap_write_error);
        }
        loop {
            match stream_events(&client, &servers, &mut printer, None) {
                // The node closed the stream or died. Resume on another from the last event.
                Ok(()) | Err(ClientError::Lost { .. }) => {}
                Err(error @ ClientError::Unreachable { .. }) => {
                    if !std::mem::replace(&mut printer.reported_outage, true) {
                        output::print_stderr(format!("shardloom: {error}. Retrying until a node responds"));
                    }
                }
                Err(error) => return Err(unwrap_write_error(error)),
            }
            printer.partial_line.clear();
            thread::sleep(RETRY_DELAY);
        }
    }
}

/// Unwraps an output error, so that a closed pipe is recognized as such.
fn unwrap_write_error(error: ClientError) -> anyhow::Error {
    match error {
        ClientError::Write(error) => error.into(),
        error => error.into(),
    }
}

/// Returns the URLs of all nodes, with the scheme of the first server.
fn node_urls(client: &Client) -> anyhow::Result<Vec<String>> {
    let addresses = client.read(&ADDRESSES)?.value;
    let tls = client.servers().first().is_some_and(|server| server.starts_with("https:"));
    let scheme = if tls { "https" } else { "http" };
    let http_addresses = addresses.into_iter().filter(|address| address.name == "http");
    Ok(http_addresses.map(|endpoint| format!("{scheme}://{}", endpoint.address)).collect())
}

/// Streams events from the first node that responds, resuming after the last event seen.
fn stream_events(
    client: &Client,
    servers: &[String],
    printer: &mut EventPrinter<impl Write>,
    deadline: Option<Duration>,
) -> Result<(), ClientError> {
    let (mut failed_attempts, mut hint) = (Vec::new(), "");
    for server in servers {
        let path =
            EVENTS.target("", &EventQuery { since: printer.last_event_index, follow: deadline.is_none() });
        let idle_timeout = if deadline.is_none() { Some(IDLE_TIMEOUT) } else { None };
        match client.follow(server, &path, StreamTimeouts { total: deadline, idle: idle_timeout }, printer) {
            Err(ClientError::Unreachable { failure_details: reason, hint: server_hint }) => {
                failed_attempts.push(reason);
                hint = server_hint;
            }
            Err(ClientError::Rejected { problem, .. }) if problem.is(shardloom_api::Code::WrongCluster) => {
                failed_attempts.push(format!("{server}: {}", problem.detail));
            }
            other => return other,
        }
    }
    Err(ClientError::Unreachable { failure_details: failed_attempts.join("; "), hint })
}

/// Parses the event stream, prints each event as it arrives, and remembers the last index.
struct EventPrinter<W> {
    out: W,
    json: bool,
    filter: EventFilter,
    partial_line: Vec<u8>,
    last_event_index: Option<u64>,
    /// Whether the user has been told that no node responds.
    reported_outage: bool,
}

impl<W: Write> Write for EventPrinter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reported_outage = false;
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(part);
            if self.partial_line.last() == Some(&b'\n') {
                let line = std::mem::take(&mut self.partial_line);
                self.handle_line(String::from_utf8_lossy(&line).trim_end())?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W: Write> EventPrinter<W> {
    /// Prints the event in a `data` line. Other lines are only framing.
    fn handle_line(&mut self, line: &str) -> io::Result<()> {
        let Some(data) = line.strip_prefix("data: ") else { return Ok(()) };
        let Ok(event) = serde_json::from_str::<Value>(data) else { return Ok(()) };
        self.last_event_index = event["index"].as_u64().or(self.last_event_index);
        if !self.filter.matches(&event) {
            return Ok(());
        }
        match self.json {
            true => writeln!(self.out, "{data}")?,
            false => writeln!(self.out, "{}", colorize(&format_event(&event), |_| line_style(&event)))?,
        }
        self.out.flush()
    }
}

/// Returns the highlight for an event, depending on whether it is a failure or is unusual.
fn line_style(event: &Value) -> LineStyle {
    match event["type"].as_str() {
        Some("weigher-failed") => LineStyle::Failure,
        Some(GAP | "member-standing" | "member-removed" | "rolled-back") => LineStyle::Warning,
        _ => LineStyle::Plain,
    }
}

/// Formats an event: its time, index, type and remaining fields.
fn format_event(event: &Value) -> String {
    let kind = event["type"].as_str().unwrap_or_default();
    let entry: Entry = serde_json::from_value(event.clone()).unwrap_or_default();
    let (index, time) = (entry.index, entry.display());
    if kind == GAP {
        return format!("{:24}  {index:>8}  {kind:<17} events up to this index are no longer retained", "");
    }
    let mut parts = Vec::new();
    for shard_move in event["moves"].as_array().into_iter().flatten() {
        let (from, to) = (format_value(&shard_move["from"]), format_value(&shard_move["to"]));
        let owners =
            if from == to { format!("replicas changed, owner {to}:") } else { format!("{from} -> {to}:") };
        parts.push(format!(
            "{owners} {} shard(s) {}",
            shard_move["count"],
            format_value(&shard_move["shards"])
        ));
    }
    for (name, value) in event.as_object().into_iter().flatten() {
        if !matches!(name.as_str(), "index" | "type" | "moves" | "at" | "at_unix_ms" | "at_is_latest") {
            parts.push(format!("{name} {}", format_value(value)));
        }
    }
    format!("{time:24}  {index:>8}  {kind:<17} {}", parts.join("  "))
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::String(text) => escape_line(text).into_owned(),
        Value::Array(all) => all.iter().map(format_value).collect::<Vec<String>>().join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_split_at_any_offset() {
        let stream =
            b":\n\nid: 7\nevent: undeployed\ndata: {\"index\":7,\"type\":\"undeployed\",\"name\":\"w\"}\n\n";
        for cut in 1..stream.len() {
            let (out, partial_line, filter) = (Vec::new(), Vec::new(), EventFilter::default());
            let mut printer = EventPrinter {
                out,
                json: true,
                filter,
                partial_line,
                last_event_index: None,
                reported_outage: false,
            };
            printer.write_all(&stream[..cut]).unwrap();
            printer.write_all(&stream[cut..]).unwrap();
            assert_eq!((printer.last_event_index, printer.partial_line.len()), (Some(7), 0));
        }
    }

    #[test]
    fn filters_by_type_and_name() {
        let moved_event =
            serde_json::json!({ "type": "shards-moved", "moves": [{ "from": null, "to": "a1" }] });
        let deployed_event = serde_json::json!({ "type": "deployed", "name": "words", "version": 3 });
        let gap = serde_json::json!({ "type": GAP });
        let select = |types: &[&str], subject: Option<&str>| {
            let types = types.iter().map(ToString::to_string).collect();
            let filter = EventFilter { types, about: subject.map(str::to_owned) };
            [&moved_event, &deployed_event, &gap].map(|event| filter.matches(event))
        };
        assert_eq!(select(&[], None), [true, true, true]);
        assert_eq!(select(&["deployed", "promoted"], None), [false, true, true]);
        assert_eq!(select(&[], Some("a1")), [true, false, true]);
        assert_eq!(select(&["deployed"], Some("deployed")), [false, false, true]);
    }

    #[test]
    fn formats_shard_moves() {
        let event = serde_json::json!({
            "index": 9, "type": "shards-moved", "epoch": 8,
            "at": "2024-02-29T00:00:00.000Z", "at_unix_ms": 1_709_164_800_000_u64,
            "moves": [{ "from": null, "to": "a1", "shards": "0-5,9", "count": 7 }],
        });
        let expected =
            "2024-02-29T00:00:00.000Z         9  shards-moved      none -> a1: 7 shard(s) 0-5,9  epoch 8";
        assert_eq!(format_event(&event), expected);
    }
}
