//! What the guests of a node say.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::Reader;

use crate::endpoint::About::Named;
use crate::endpoint::{Content, Endpoint, Verb};
use crate::place::CallCause;

/// Reads their lines, and follows them.
pub const LOGS: Endpoint<LogQuery, (), LogNews> = Endpoint::new(
    Verb::Get,
    "/v1/logs",
    (Reader, Named),
    "What guests of this node say, one JSON object a line",
)
.gives(Content::JsonLines);

/// Which lines are wanted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogQuery {
    /// Only lines of this workload.
    pub workload: Option<String>,
    /// Only lines of the guests on this shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// Only lines that matter at least so much.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// Only lines with this text in them, in small letters or capitals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub containing: Option<String>,
    /// How many of the lines that are kept; all of them where nothing is said.
    pub tail: Option<usize>,
    /// Whether the lines to come are wanted too.
    pub follow: bool,
    /// Whether the lines of the other nodes are wanted too: this one asks them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub everywhere: bool,
}

impl LogQuery {
    /// Whether a line is wanted.
    pub fn wants(&self, line: &LogLine) -> bool {
        let LogLine { workload, shard, level, message, failure, .. } = line;
        let called = failure.iter().flat_map(|failure| [&failure.key, &failure.method]).flatten();
        let texts = || called.clone().chain([message]);
        let matters = |least: LogLevel| LogLevel::of_name(level).is_none_or(|level| level >= least);
        let contains =
            |wanted: &String| texts().any(|text| text.to_lowercase().contains(&wanted.to_lowercase()));
        self.workload.as_deref().is_none_or(|wanted| wanted == workload)
            && self.shard.is_none_or(|wanted| wanted == *shard)
            && self.level.is_none_or(matters)
            && self.containing.as_ref().is_none_or(contains)
    }
}

/// How much a line matters, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "they are called so everywhere")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Critical,
}

impl LogLevel {
    /// All of them, with their names.
    pub const ALL: [(&'static str, LogLevel); 6] = [
        ("trace", LogLevel::Trace),
        ("debug", LogLevel::Debug),
        ("info", LogLevel::Info),
        ("warn", LogLevel::Warn),
        ("error", LogLevel::Error),
        ("critical", LogLevel::Critical),
    ];

    /// The level with this name.
    pub fn of_name(name: &str) -> Option<LogLevel> {
        Some(LogLevel::ALL.iter().find(|(known, _)| *known == name)?.1)
    }
}

/// What a reader of logs is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum LogNews {
    /// Lines came faster than they were read.
    Missed {
        /// The node that sends them.
        node: String,
        /// How many are missing.
        missed: u64,
    },
    /// A node was asked for its lines, and did not give them, or not all.
    Missing {
        /// The node.
        node: String,
        /// Why, for people.
        missing: String,
    },
    /// A line.
    Line(Box<LogLine>),
}

/// A line of a guest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    /// When it was said, in milliseconds since 1970 by the node's own clock.
    pub at_ms: u64,
    /// The node on which it was said.
    pub node: String,
    /// The workload.
    pub workload: String,
    /// The shard whose instance said it.
    pub shard: u32,
    /// How much it matters.
    pub level: String,
    /// Any text that groups lines; `stdout` and `stderr` for what was printed, `trap`, `timeout`, `limit` and `failure` for
    /// what the node says of a failure.
    pub context: String,
    /// The text.
    pub message: String,
    /// Lines that were dropped before it, since the guest was over its rate.
    pub dropped: u64,
    /// What has failed, if the line tells of that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

/// A call, or a try of a message or a timer, that did not end well.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Failure {
    /// By this its caller's error names it.
    pub id: String,
    /// Whose call it was.
    pub cause: CallCause,
    /// The code of the error; `status-5xx` or `status-4xx` for a response of the component.
    pub outcome: String,
    /// The version that has run; none if the call has reached no component.
    pub version: Option<u64>,
    /// Its key. Readers are not told.
    pub key: Option<String>,
    /// Its method, and the path without the query for a component of wasi:http. Readers are not told.
    pub method: Option<String>,
    /// Which try of a message or a timer it was, from 1.
    pub tries: Option<u32>,
    /// Whether that is given up by it.
    pub given_up: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_wanted_by_all_that_is_said_of_it() {
        let (workload, level, message) = ("w".into(), "warn".into(), "Disk FULL".into());
        let line = LogLine { workload, shard: 7, level, message, ..LogLine::default() };
        let wants = |query: LogQuery| query.wants(&line);
        let none = LogQuery::default;
        assert!(wants(none()));
        assert!(wants(LogQuery { workload: Some("w".into()), shard: Some(7), ..none() }));
        assert!(wants(LogQuery {
            level: Some(LogLevel::Warn),
            containing: Some("disk full".into()),
            ..none()
        }));
        assert!(!wants(LogQuery { workload: Some("v".into()), ..none() }));
        assert!(!wants(LogQuery { shard: Some(8), ..none() }));
        assert!(!wants(LogQuery { level: Some(LogLevel::Error), ..none() }));
        assert!(!wants(LogQuery { containing: Some("empty".into()), ..none() }));
    }
}
