//! Recorded requests and replies, and their comparison with the replies of a later build.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shardloom_harness::HttpClient;

/// The requests, in order. Transient values in a reply, such as the leader, may differ, but its fields must
/// remain.
const REQUESTS: [(&str, &str, &str); 34] = [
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
    ("GET", OPENAPI_PATH, ""),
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

/// The OpenAPI description. Its fields are schemas, so they are not compared by value.
const OPENAPI_PATH: &str = "/v1/openapi.json";

/// The parts of that description that only the CLI of 0.1.0 and its nodes needed, and that later builds omit.
const REMOVED_FROM_OPENAPI: [&str; 4] = [
    ".components.schemas.StepName",
    ".components.schemas.TopLoad.required",
    ".components.schemas.TopLoad.properties.upgrading",
    ".paths./v1/admin/restore/shards/{shard}.post.parameters",
];

/// Fields whose values must not change.
const STABLE_FIELDS: [&str; 13] = [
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

/// A request and a build's reply to it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Exchange {
    pub method: String,
    /// Path and query.
    pub path: String,
    /// The request body, or an empty string.
    pub body: String,
    pub status: u16,
    /// The reply body, as JSON if it parses and otherwise as a string.
    pub reply: Value,
}

/// Sends all requests to a node, and returns them with their replies.
pub fn collect_exchanges(url: &str, token: &str) -> Result<Vec<Exchange>> {
    let http = HttpClient::new();
    let send = |(method, path, body): (&'static str, &str, &str)| {
        let reply = http.request(method, format!("{url}{path}")).token(token).body(body.as_bytes()).send()?;
        Ok(Exchange {
            method: method.to_owned(),
            path: path.to_owned(),
            body: body.to_owned(),
            status: reply.status,
            reply: reply.json().unwrap_or_else(|_| Value::String(reply.text())),
        })
    };
    REQUESTS.into_iter().map(send).collect()
}

/// Lists the parts of an earlier build's reply that are missing or different in the current one.
pub fn find_regressions(before: &Exchange, now: &Exchange) -> Vec<String> {
    let mut regressions = Vec::new();
    if before.status != now.status {
        regressions.push(format!("status {} in place of {}: {}", now.status, before.status, now.reply));
    }
    let stable_fields = if before.path == OPENAPI_PATH { &[][..] } else { &STABLE_FIELDS };
    compare("", &before.reply, &now.reply, Some(stable_fields), &mut regressions);
    regressions
        .into_iter()
        .map(|regression| format!("{} {}: {regression}", before.method, before.path))
        .collect()
}

/// `stable_fields` names the fields that must keep their value. It is `None` when two different entries are
/// compared by shape only.
fn compare(
    path: &str,
    before: &Value,
    now: &Value,
    stable_fields: Option<&[&str]>,
    regressions: &mut Vec<String>,
) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            for (name, value) in before {
                let path = format!("{path}.{name}");
                if REMOVED_FROM_OPENAPI.contains(&path.as_str()) {
                    continue;
                }
                // A workload's version is a number. A build's is a string, which changes with each release.
                let is_build_version = name == "version" && value.is_string();
                let is_stable = !is_build_version
                    && stable_fields.is_some_and(|stable_fields| stable_fields.contains(&name.as_str()));
                match now.get(name) {
                    None => regressions.push(format!("{path} is missing")),
                    Some(other) if is_stable && other != value && !other.is_null() => {
                        regressions.push(format!("{path} is {other}, and was {value}"));
                    }
                    Some(other) => compare(&path, value, other, stable_fields, regressions),
                }
            }
        }
        (Value::Array(before), Value::Array(now)) => {
            if stable_fields.is_some() && now.len() < before.len() {
                regressions.push(format!("{path} has {} elements, and had {}", now.len(), before.len()));
            }
            for (position, before) in before.iter().enumerate() {
                // An element with a name or a log index may have moved.
                let find_by_field = |field| {
                    let old_value = before.get(field).filter(|value| !value.is_null())?;
                    // An OpenAPI operation can have the same parameter name in its path and in its query.
                    now.iter().find(|now| now.get(field) == Some(old_value) && now["in"] == before["in"])
                };
                let counterpart = find_by_field("name").or_else(|| find_by_field("index"));
                // Newer log entries replace older ones, and have the same fields.
                let is_replaced = counterpart.is_none() && before.get("index").is_some();
                if let Some(now) = counterpart.or(now.get(position)) {
                    let stable_fields = stable_fields.filter(|_| !is_replaced);
                    compare(&format!("{path}[{position}]"), before, now, stable_fields, regressions);
                }
            }
        }
        // The value may have been unknown then, or may be unknown now.
        (Value::Null, _) | (_, Value::Null) => {}
        (before, now) if std::mem::discriminant(before) != std::mem::discriminant(now) => {
            regressions.push(format!("{path} is {now}, and was {before}"));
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
    fn detects_renamed_fields_and_allows_added() {
        let before = exchange(json!([{ "name": "a", "shards": 3, "leader": null }]));
        let regressions_for = |reply| find_regressions(&before, &exchange(reply));
        assert!(
            regressions_for(json!([{ "name": "a", "shards": 9, "leader": "b", "zone": "z" }, 7])).is_empty()
        );
        assert_eq!(
            regressions_for(json!([{ "name": "a", "owned": 3, "leader": "b" }])),
            ["GET /v1/nodes: [0].shards is missing"]
        );
        assert_eq!(regressions_for(json!([{ "name": "b", "shards": "3", "leader": 1 }])).len(), 2);
        assert_eq!(regressions_for(json!([])).len(), 1);
    }

    #[test]
    fn allows_new_build_version() {
        let before = exchange(json!({ "version": "0.1.0" }));
        assert!(find_regressions(&before, &exchange(json!({ "version": "0.2.0" }))).is_empty());
        assert_eq!(find_regressions(&before, &exchange(json!({ "version": 2 }))).len(), 1);
    }

    #[test]
    fn compares_log_entries_by_index() {
        let before = exchange(json!([{ "index": 7, "version": null }, { "index": 8, "version": 1 }]));
        let regressions_for = |reply| find_regressions(&before, &exchange(reply));
        assert!(
            regressions_for(json!([{ "index": 8, "version": 1 }, { "index": 9, "version": 4 }])).is_empty()
        );
        assert_eq!(
            regressions_for(json!([{ "index": 8, "version": 2 }, { "index": 9, "version": 4 }])),
            ["GET /v1/nodes: [1].version is 2, and was 1"]
        );
        assert_eq!(regressions_for(json!([{ "index": 9 }, { "index": 10 }])).len(), 2);

        let before = exchange(json!([{ "index": 7, "gained": ["a"] }]));
        let regressions_for =
            |index| find_regressions(&before, &exchange(json!([{ "index": index, "gained": [] }])));
        assert_eq!(
            (regressions_for(7).len(), regressions_for(9).len()),
            (1, 0),
            "another entry has lists of its own"
        );
    }
}
