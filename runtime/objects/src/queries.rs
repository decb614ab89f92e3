//! Queries: read-only calls that do not wait for their object's other calls (rule 39).

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use shardloom_protocol::live::{ObjectName, QuerySource};
use shardloom_sharding::ids::Position;
use shardloom_sharding::protocol::rules::{Rule, Rules};

use crate::call::{check_key, check_method};
use crate::limits::{BODY_BYTES_MAX, Rejection};

/// Maximum size of a query's reply to a handler. It is held in memory in full on two nodes, and by the guest.
pub const QUERY_REPLY_BYTES_MAX: usize = 1 << 20;

/// The kind of invocation that a guest is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InvocationKind {
    /// A call, which has no restrictions.
    #[default]
    Call,
    /// A query from a client. It may query other objects.
    ClientQuery,
    /// A query from another object. It may not query or send requests to other hosts, because the writes of
    /// two objects would wait for them.
    ObjectQuery,
    /// A CORS preflight request. It is read-only and may not query, because anyone may send one.
    Preflight,
}

impl InvocationKind {
    /// Rejects an operation that only calls may perform if this is a query.
    pub fn check_allowed(self, operation: &str) -> Result<(), Rejection> {
        match self {
            InvocationKind::Call => Ok(()),
            _ => Err(Rejection::NotGranted(format!("`{operation}` is not allowed in a query"))),
        }
    }

    /// Rejects a query to another object, unless the guest runs a call or a client's query (rule 39).
    pub fn check_may_query(self) -> Result<(), Rejection> {
        let context = match self {
            InvocationKind::Call | InvocationKind::ClientQuery => return Ok(()),
            InvocationKind::ObjectQuery => "a query from another object or from `shardloom query`",
            InvocationKind::Preflight => "a preflight request",
        };
        Err(Rejection::NotGranted(format!("`ask` is not allowed in {context}")))
    }
}

/// Validates the key, method and body of a handler's query.
pub fn check(key: &str, method: &str, body: &[u8]) -> Result<(), Rejection> {
    let validation = check_key("the query's key", key, "queries").and(check_method("query", method));
    validation.map_err(Rejection::Invalid)?;
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX as usize => Err(Rejection::Invalid(format!(
            "the body is {bytes} bytes; the limit for a query is {BODY_BYTES_MAX}"
        ))),
        _ => Ok(()),
    }
}

/// Returns the caller identity that the queried guest sees, or `None` for a client.
pub fn sender(query: &QuerySource) -> Option<String> {
    match query {
        QuerySource::Client | QuerySource::Follower { .. } => None,
        QuerySource::Object(ObjectName { workload, key }) => {
            Some(format!("question {workload} {}", utf8_percent_encode(key, NON_ALPHANUMERIC)))
        }
        QuerySource::Admin => Some("question".to_owned()),
    }
}

/// Returns the log position that must be committed before a query's reply is sent. `last` is the end of the
/// log after the query ran.
pub fn reply_gate(rules: impl Rules, last: Position) -> Position {
    if rules.is_enabled(Rule::AnswerOfCommitted) { last } else { Position(0) }
}
