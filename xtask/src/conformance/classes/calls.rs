//! The cases for the calling convention, access and fields.

use anyhow::{Result, ensure};
use serde_json::json;

use super::client::ClassClient;
use crate::conformance::style::Rejection;

/// The node applies the custom section to a deploy that has no options.
pub(super) fn declared_settings(client: &ClassClient<'_>) -> Result<()> {
    let workload = client.describe()?;
    for (field, expected) in [
        ("/state_scope", json!("object")),
        ("/read_only", json!(["names", "pending", "times", "total", "visits", "whoami"])),
        ("/host_only", json!(["credit"])),
        ("/interrupting", json!(["stop"])),
        ("/resident", json!(true)),
        ("/timeout_ms", json!(120_000)),
        ("/limits/value_bytes", json!(1024)),
    ] {
        let actual = workload.pointer(field);
        ensure!(actual == Some(&expected), "{field} is {actual:?} instead of {expected}");
    }
    client.expect("scope/a", "add", "[1]", "1")?;
    client.expect("scope/b", "total", "", "0")?;
    client.expect_rejection("scope/a", "stop", &json!(["x".repeat(1024)]).to_string(), Rejection::Invalid, "")
}

pub(super) fn arguments_and_results(client: &ClassClient<'_>) -> Result<()> {
    for (method, body, expected) in [
        ("add", "[1]", "1"),
        ("add", "2", "3"),
        ("add", " [ 4 ]\n", "7"),
        ("total", "", "7"),
        ("total", "[]", "7"),
        ("total", "\n", "7"),
        ("times", "[1000000000000]", "7000000000000"),
        ("pair", r#"["gr\u00fcn \"🙂\"\n", [1, -2]]"#, r#"{"text":"grün \"🙂\"\n","numbers":[1,-2]}"#),
        ("unset", r#""none""#, "false"),
        ("stop", r#"["done"]"#, ""),
    ] {
        client.expect("convention", method, body, expected)?;
    }
    let total = client.cluster.request(0, "GET", &client.path("convention", "total")).send()?.ensure_ok()?;
    ensure!(total.text() == "7", "a GET of total returned {:?}", total.text());
    Ok(())
}

pub(super) fn invalid_requests(client: &ClassClient<'_>) -> Result<()> {
    let unreachable =
        ["", "Add", "helper", "authorize", "onClose", "on_close", "new", "constructor", "__init__", "$add"];
    let bodies = [
        "",
        "[]",
        "[1, 2]",
        "[[1]]",
        r#"["1"]"#,
        "[1.5]",
        "[true]",
        "[null]",
        r#"{"amount": 1}"#,
        "[1",
        "one",
    ];
    let requests = unreachable.map(|method| (method, "")).into_iter().chain(bodies.map(|body| ("add", body)));
    for (method, body) in requests.chain([("pair", r#"["a", [1, "2"]]"#), ("times", "")]) {
        client.expect_rejection("invalid", method, body, Rejection::Invalid, "")?;
    }
    // This call writes nothing, so only the SDK can reject it.
    let query = client.cluster.request(0, "GET", &client.path("invalid", "visit")).send()?;
    ensure!(query.code() == "invalid", "a GET of a call returned {} {}", query.status, query.text());
    client.expect("invalid", "total", "", "0")
}

pub(super) fn failures(client: &ClassClient<'_>) -> Result<()> {
    for (kind, rejection) in [
        ("invalid", Rejection::Invalid),
        ("not-found", Rejection::NotFound),
        ("conflict", Rejection::Conflict),
        ("failed", Rejection::Failed),
    ] {
        client.expect_rejection("failures", "fail", &json!([kind]).to_string(), rejection, "as asked")?;
    }
    let reply = client.call("failures", "fail", r#"["bug"]"#)?;
    ensure!(reply.code() == "guest-trap", "an unexpected error returned {}", reply.text());
    client.expect("failures", "add", "[1]", "1")
}

/// A client cannot reach an internal method with a call, a forged origin or a message.
pub(super) fn internal_methods(client: &ClassClient<'_>) -> Result<()> {
    let request = || client.cluster.request(0, "POST", &client.path("internal", "credit")).body("[1]");
    let message = client.path("internal", "credit").replacen("/call/", "/send/", 1);
    let message = client.cluster.request(0, "POST", &message).body("[1]");
    for request in [request(), request().header("shardloom-from", "timer forged"), message] {
        let reply = request.send()?;
        ensure!((400..500).contains(&reply.status), "credit returned {} {}", reply.status, reply.text());
    }
    client.expect("internal", "total", "", "0")
}

pub(super) fn authorization(client: &ClassClient<'_>) -> Result<()> {
    for (method, body) in [("add", "[1]"), ("add", "[true]"), ("total", ""), ("stop", r#"["now"]"#)] {
        let message = format!("not authorized to call {method}");
        client.expect_rejection("locked", method, body, Rejection::Failed, &message)?;
    }
    let message = client.path("locked", "add").replacen("/call/", "/send/", 1);
    for (reply, reason) in [
        (client.call("locked", "add", "[1]")?, Some("denied")),
        (client.cluster.request(0, "POST", &message).body("[1]").send()?, Some("denied")),
        (client.call("a", "nothing", "")?, Some("unknown-method")),
        (client.call("a", "add", "[true]")?, None),
    ] {
        let problem: serde_json::Value = reply.json()?;
        let has_code_in_text = problem["detail"].as_str().is_none_or(|detail| detail.contains("[shardloom:"));
        ensure!(problem["reason"].as_str() == reason && !has_code_in_text, "expected {reason:?}: {problem}");
    }
    let forged = client.cluster.request(0, "POST", &client.path("locked", "add")).body("[1]");
    let forged = forged.header("shardloom-from", "message other key").send()?;
    ensure!(forged.code() == "failed", "a forged origin returned {}", forged.text());
    ensure!(client.subscribe("locked", "total", "").is_err(), "a subscription was not authorized");
    client.expect("locked", "times", "[1]", "0")?;

    client.expect("a/ü", "whoami", "", r#""a/ü anonymous""#)?;
    let caller: String = client.cluster.admin(0, "GET", &client.path("a", "whoami")).send()?.json()?;
    ensure!(caller.starts_with("a token:"), "the admin is {caller:?}");
    Ok(())
}

/// Fields last between one object's calls, until a call does not commit. Queries do not see them.
pub(super) fn resident_fields(client: &ClassClient<'_>) -> Result<()> {
    client.in_one_epoch("resident", |key| {
        for kind in [r#"["conflict"]"#, r#"["bug"]"#] {
            client.expect(key, "visit", "", "1")?;
            client.expect(key, "visit", "", "2")?;
            client.expect(key, "visits", "", "0")?;
            client.expect(&format!("{key}/{kind}"), "visit", "", "1")?;
            client.expect(key, "visit", "", "3")?;
            ensure!(client.call(key, "fail", kind)?.status >= 400, "fail succeeded");
        }
        client.expect(key, "visit", "", "1")
    })
}
