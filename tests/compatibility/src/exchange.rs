//! Requests with the replies of a build, and what a later build's replies lack of them.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shardloom_harness::Http;

/// What is asked, in this order. What a reply says of a moment, such as a leader, may differ; its fields may not.
const ASKED: [(&str, &str, &str); 34] = [
    ("GET", "/v1/status", ""),
    ("GET", "/v1/nodes", ""),
    ("GET", "/v1/shards", ""),
    ("GET", "/v1/shards/1/why", ""),
    ("GET", "/v1/workloads", ""),
    ("GET", "/v1/workloads/counter", ""),
    ("GET", "/v1/workloads/none", ""),
    ("GET", "/v1/admin/settings", ""),
    ("GET", "/v1/admin/access", ""),
    ("GET", "/v1/certificates", ""),
    ("GET", "/v1/moves", ""),
    ("GET", "/v1/audit?tail=5", ""),
    ("GET", "/v1/admin/weigher", ""),
    ("GET", "/v1/endpoints", ""),
    ("GET", DESCRIPTION, ""),
    ("POST", "/v1/call/counter/key-1?method=get", ""),
    ("POST", "/v1/call/counter/key-1?method=add", "x"),
    ("POST", "/v1/call/kv/key-1?method=get", ""),
    ("POST", "/v1/call/kv/none?method=get", ""),
    ("GET", "/w/web-kv/tea", ""),
    ("GET", "/w/web-kv/none", ""),
    ("POST", "/v1/admin/access", "{\"name\": \"a token\", \"role\": \"reader\"}"),
    ("PUT", "/v1/admin/settings", "{\"replicas\": 0}"),
    ("GET", "/healthz", ""),
    ("GET", "/v1/me", ""),
    ("GET", "/v1/workloads/accounts", ""),
    ("GET", "/v1/workloads/accounts/objects", ""),
    ("GET", "/v1/workloads/accounts/timers", ""),
    ("GET", "/v1/workloads/accounts/messages", ""),
    ("GET", "/v1/workloads/accounts/secrets", ""),
    ("POST", "/v1/call/accounts/ada?method=get", ""),
    ("POST", "/v1/send/accounts/ada?method=add", "1"),
    ("GET", "/", ""),
    ("GET", "/page/none", ""),
];

/// The description of the API: its fields describe values, and have none of their own.
const DESCRIPTION: &str = "/v1/openapi.json";

/// Fields whose values are the same whenever somebody asks.
const LASTING: [&str; 13] = [
    "cluster_id",
    "name",
    "version",
    "component",
    "config",
    "limits",
    "grants",
    "key_from",
    "code",
    "status",
    "executed",
    "retryable",
    "unit",
];

/// A request, and how a build has answered it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Exchange {
    /// The method.
    pub method: String,
    /// Path and query.
    pub path: String,
    /// The body; empty where there is none.
    pub body: String,
    /// The status of the reply.
    pub status: u16,
    /// Its body: as JSON where it is JSON, else as text.
    pub reply: Value,
}

/// Asks a node everything.
///
/// # Errors
/// If it does not answer.
pub fn exchanges(url: &str, token: &str) -> Result<Vec<Exchange>> {
    let http = Http::new();
    let ask = |(method, path, body): (&'static str, &str, &str)| {
        let reply = http.ask(method, format!("{url}{path}")).token(token).body(body.as_bytes()).send()?;
        Ok(Exchange {
            method: method.to_owned(),
            path: path.to_owned(),
            body: body.to_owned(),
            status: reply.status,
            reply: reply.json().unwrap_or_else(|_| Value::String(reply.text())),
        })
    };
    ASKED.into_iter().map(ask).collect()
}

/// What a reply lacks of an earlier build's, or says otherwise.
pub fn missing(before: &Exchange, now: &Exchange) -> Vec<String> {
    let mut missing = Vec::new();
    if before.status != now.status {
        missing.push(format!("status {} in place of {}: {}", now.status, before.status, now.reply));
    }
    let lasting = if before.path == DESCRIPTION { &[][..] } else { &LASTING };
    compare("", &before.reply, &now.reply, Some(lasting), &mut missing);
    missing.into_iter().map(|what| format!("{} {}: {what}", before.method, before.path)).collect()
}

/// `lasting` names the fields that keep their value; it is none where two different things are compared by their form.
fn compare(at: &str, before: &Value, now: &Value, lasting: Option<&[&str]>, missing: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            for (name, value) in before {
                let at = format!("{at}.{name}");
                let lasts = lasting.is_some_and(|lasting| lasting.contains(&name.as_str()));
                match now.get(name) {
                    None => missing.push(format!("{at} is missing")),
                    Some(other) if lasts && other != value && !other.is_null() => {
                        missing.push(format!("{at} is {other}, and was {value}"));
                    }
                    Some(other) => compare(&at, value, other, lasting, missing),
                }
            }
        }
        (Value::Array(before), Value::Array(now)) => {
            if lasting.is_some() && now.len() < before.len() {
                missing.push(format!("{at} has {} elements, and had {}", now.len(), before.len()));
            }
            for (place, before) in before.iter().enumerate() {
                // What has a name, or an index in a log, may stand elsewhere.
                let same = |field| {
                    let known = before.get(field).filter(|value| !value.is_null())?;
                    now.iter().find(|now| now.get(field) == Some(known))
                };
                let found = same("name").or_else(|| same("index"));
                // Newer entries of a log take the place of older ones, with the same fields.
                let replaced = found.is_none() && before.get("index").is_some();
                if let Some(now) = found.or(now.get(place)) {
                    let lasting = lasting.filter(|_| !replaced);
                    compare(&format!("{at}[{place}]"), before, now, lasting, missing);
                }
            }
        }
        // It may have been unknown, or be so at this moment.
        (Value::Null, _) | (_, Value::Null) => {}
        (before, now) if std::mem::discriminant(before) != std::mem::discriminant(now) => {
            missing.push(format!("{at} is {now}, and was {before}"));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn exchange(reply: Value) -> Exchange {
        let (method, path, body) = ("GET".into(), "/v1/nodes".into(), String::new());
        Exchange { method, path, body, status: 200, reply }
    }

    #[test]
    fn a_field_that_is_renamed_is_missed_and_one_that_is_added_is_not() {
        let before = exchange(json!([{ "name": "a", "shards": 3, "leader": null }]));
        let with = |reply| missing(&before, &exchange(reply));
        assert!(with(json!([{ "name": "a", "shards": 9, "leader": "b", "zone": "z" }, 7])).is_empty());
        assert_eq!(
            with(json!([{ "name": "a", "owned": 3, "leader": "b" }])),
            ["GET /v1/nodes: [0].shards is missing"]
        );
        assert_eq!(with(json!([{ "name": "b", "shards": "3", "leader": 1 }])).len(), 2);
        assert_eq!(with(json!([])).len(), 1);
    }

    #[test]
    fn entries_of_a_log_are_compared_by_their_index() {
        let before = exchange(json!([{ "index": 7, "version": null }, { "index": 8, "version": 1 }]));
        let with = |reply| missing(&before, &exchange(reply));
        assert!(with(json!([{ "index": 8, "version": 1 }, { "index": 9, "version": 4 }])).is_empty());
        assert_eq!(
            with(json!([{ "index": 8, "version": 2 }, { "index": 9, "version": 4 }])),
            ["GET /v1/nodes: [1].version is 2, and was 1"]
        );
        assert_eq!(with(json!([{ "index": 9 }, { "index": 10 }])).len(), 2);

        let before = exchange(json!([{ "index": 7, "gained": ["a"] }]));
        let with = |index| missing(&before, &exchange(json!([{ "index": index, "gained": [] }])));
        assert_eq!((with(7).len(), with(9).len()), (1, 0), "another entry has lists of its own");
    }
}
