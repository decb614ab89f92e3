//! The logs of a node's guests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::EndpointScope::WorkloadInQuery;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::location::CallCause;

/// Streams past log lines, and optionally new ones.
pub const LOGS: Endpoint<LogQuery, (), LogNews> = Endpoint::new(
    Verb::Get,
    "/v1/logs",
    Reader,
    WorkloadInQuery,
    "Stream component logs as one JSON object per line",
)
.with_response_content(Content::JsonLines);

/// Filters and options for the log stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogQuery {
    /// Return only lines from this workload.
    pub workload: Option<String>,
    /// Return only lines from this shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// The minimum log level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// Return only lines that contain this text, ignoring case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containing: Option<String>,
    /// The number of recent lines to return. Defaults to all retained lines.
    pub tail: Option<usize>,
    /// Keep the stream open and send new lines.
    pub follow: bool,
    /// Include lines from all other nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub everywhere: bool,
}

impl LogQuery {
    /// Returns whether `line` passes all filters.
    pub fn matches(&self, line: &LogLine) -> bool {
        let LogLine { workload, shard, level, message, failure, .. } = line;
        let call_fields = failure.iter().flat_map(|failure| [&failure.key, &failure.method]).flatten();
        let texts = || call_fields.clone().chain([message]);
        let is_severe_enough =
            |min_level: LogLevel| LogLevel::from_name(level).is_none_or(|level| level >= min_level);
        let contains =
            |filter: &String| texts().any(|text| text.to_lowercase().contains(&filter.to_lowercase()));
        self.workload.as_deref().is_none_or(|filter| filter == workload)
            && self.shard.is_none_or(|filter| filter == *shard && !line.gateway)
            && self.level.is_none_or(is_severe_enough)
            && self.containing.as_ref().is_none_or(contains)
    }
}

/// A log level, in order of increasing severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Critical,
}

impl LogLevel {
    /// All levels, with their names.
    pub const ALL: [(&'static str, LogLevel); 6] = [
        ("trace", LogLevel::Trace),
        ("debug", LogLevel::Debug),
        ("info", LogLevel::Info),
        ("warn", LogLevel::Warn),
        ("error", LogLevel::Error),
        ("critical", LogLevel::Critical),
    ];

    pub fn from_name(name: &str) -> Option<LogLevel> {
        Some(LogLevel::ALL.iter().find(|(level_name, _)| *level_name == name)?.1)
    }
}

/// An item in the log stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum LogNews {
    /// Lines were skipped because the client read too slowly.
    Missed {
        /// The node that skipped the lines.
        node: String,
        /// The number of skipped lines.
        missed: u64,
    },
    /// Some or all of a node's lines could not be fetched.
    Missing {
        /// The node.
        node: String,
        /// A human-readable reason.
        missing: String,
    },
    /// A log line.
    Line(Box<LogLine>),
}

/// A line in a component's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    /// The time on the node's clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The node that logged the line.
    pub node: String,
    /// The workload name.
    pub workload: String,
    /// The shard whose instance logged the line.
    pub shard: u32,
    /// Whether a gateway logged the line. A gateway runs on no shard, and `shard` is then 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gateway: bool,
    /// The log level.
    pub level: String,
    /// A free-form category. Printed output uses `stdout` and `stderr`. Failures reported by the node use
    /// `trap`, `timeout`, `limit` and `failure`.
    pub context: String,
    /// The log message.
    pub message: String,
    /// The number of lines dropped before this one because the component exceeded its log rate limit.
    pub dropped: u64,
    /// Details of the failure, if the line reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

/// A failed call, or a failed attempt to run a message or timer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Failure {
    /// The failure ID, which also appears in the error returned to the caller.
    pub id: String,
    /// The source of the call.
    pub cause: CallCause,
    /// The error code, or `status-5xx` or `status-4xx` if the component returned an error response.
    pub outcome: String,
    /// The version that ran. Null if the call did not reach a component.
    pub version: Option<u64>,
    /// The call's key. Hidden from the `reader` role.
    pub key: Option<String>,
    /// The call's method. For an HTTP component, includes the path without the query string. Hidden from the
    /// `reader` role.
    pub method: Option<String>,
    /// The attempt number of a message or timer, starting at 1.
    pub tries: Option<u32>,
    /// Whether this failure dead-lettered the message or timer.
    pub given_up: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_must_match_all_filters() {
        let (workload, level, message) = ("w".into(), "warn".into(), "Disk FULL".into());
        let line = LogLine { workload, shard: 7, level, message, ..LogLine::default() };
        let is_match = |query: LogQuery| query.matches(&line);
        let empty_query = LogQuery::default;
        assert!(is_match(empty_query()));
        assert!(is_match(LogQuery { workload: Some("w".into()), shard: Some(7), ..empty_query() }));
        assert!(is_match(LogQuery {
            level: Some(LogLevel::Warn),
            containing: Some("disk full".into()),
            ..empty_query()
        }));
        assert!(!is_match(LogQuery { workload: Some("v".into()), ..empty_query() }));
        assert!(!is_match(LogQuery { shard: Some(8), ..empty_query() }));
        assert!(!is_match(LogQuery { level: Some(LogLevel::Error), ..empty_query() }));
        assert!(!is_match(LogQuery { containing: Some("empty".into()), ..empty_query() }));
    }
}
