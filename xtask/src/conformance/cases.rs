//! The behaviour required of every handler, in any language.

use std::time::{Duration, Instant};
use std::{iter, thread};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::client::HandlerClient;
use super::style::Rejection;
use super::{LOG_TIMEOUT, live, socket, sql, waiting};

/// A conformance test.
pub(super) struct ConformanceCase {
    pub(super) name: &'static str,
    pub(super) check: fn(&HandlerClient<'_>) -> Result<()>,
}

/// The time that a due timer may take to fire on a busy machine.
const FIRES_WITHIN: Duration = Duration::from_secs(30);

/// The cases for both styles, in the order in which they run.
pub(super) const CASES: [ConformanceCase; 30] = [
    ConformanceCase { name: "echo", check: echo },
    ConformanceCase { name: "state", check: state },
    ConformanceCase { name: "unicode keys", check: unicode_keys },
    ConformanceCase { name: "scan", check: scan },
    ConformanceCase { name: "reverse scan", check: reverse_scan },
    ConformanceCase { name: "objects", check: objects },
    ConformanceCase { name: "erasure", check: erasure },
    ConformanceCase { name: "rollback", check: rollback },
    ConformanceCase { name: "failures", check: failures },
    ConformanceCase { name: "bad requests", check: bad_requests },
    ConformanceCase { name: "large bodies", check: large_bodies },
    ConformanceCase { name: "large values", check: large_values },
    ConformanceCase { name: "place", check: placement },
    ConformanceCase { name: "config", check: config },
    ConformanceCase { name: "timers", check: timers },
    ConformanceCase { name: "calendar", check: calendar },
    ConformanceCase { name: "messages", check: messages },
    ConformanceCase { name: "handlers ask", check: live::handler_queries },
    ConformanceCase { name: "clients ask", check: live::client_queries },
    ConformanceCase { name: "feed", check: live::feed },
    ConformanceCase { name: "SQL values", check: sql::values },
    ConformanceCase { name: "SQL named parameters", check: sql::named_parameters },
    ConformanceCase { name: "SQL errors", check: sql::errors },
    ConformanceCase { name: "SQL migrations", check: sql::migrations },
    ConformanceCase { name: "SQL rollback", check: sql::rollback },
    ConformanceCase { name: "log", check: log },
    ConformanceCase { name: "idempotency key", check: idempotency_key },
    ConformanceCase { name: "trap", check: trap },
    ConformanceCase { name: "deadline", check: deadline },
    ConformanceCase { name: "memory", check: memory },
];

/// The cases that only shard handlers run.
pub(super) const HANDLER_CASES: [ConformanceCase; 7] = [
    ConformanceCase { name: "socket messages", check: socket::messages },
    ConformanceCase { name: "binary events", check: socket::binary_events },
    ConformanceCase { name: "streamed fetch", check: waiting::streamed_fetch },
    ConformanceCase { name: "fetch rollback", check: waiting::rollback_after_fetch },
    ConformanceCase { name: "interrupted fetch", check: waiting::interrupted_fetch },
    ConformanceCase { name: "denied fetch", check: waiting::denied_fetch },
    ConformanceCase { name: "sleep", check: waiting::sleep },
];

fn echo(client: &HandlerClient<'_>) -> Result<()> {
    let body: Vec<u8> = (0..=255).collect();
    let reply =
        client.call_with_headers("k", "echo", &body, &[("x-mine", "grün"), ("x-empty", "")])?.ensure_ok()?;
    ensure!(reply.body == body, "the echoed body differs ({} bytes)", reply.body.len());
    let custom_header = reply.headers.get("x-mine").map(|value| value.as_bytes().to_vec());
    ensure!(custom_header.as_deref() == Some("grün".as_bytes()), "x-mine is {custom_header:?}");
    ensure!(reply.headers.contains_key("x-empty"), "x-empty is missing");
    ensure!(
        client.call("k", "echo", b"")?.ensure_ok()?.body.is_empty(),
        "the echo of an empty body is not empty"
    );
    Ok(())
}

fn state(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_rejection("state", "get", "", Rejection::NotFound, "nothing is kept under this key")?;
    for value in ["1", "2", ""] {
        client.expect_reply("state", "put", value, "")?;
        client.expect_reply("state", "get", "", value)?;
    }
    client.expect_reply("state", "delete", "", "")?;
    client.expect_reply("state", "delete", "", "")?;
    client.expect_rejection("state", "get", "", Rejection::NotFound, "nothing is kept under this key")
}

fn unicode_keys(client: &HandlerClient<'_>) -> Result<()> {
    for key in ["grüße", "漢字/😀", " a b ", "%2F"] {
        client.expect_reply(key, "put", key, "")?;
        client.expect_reply(key, "get", "", key)?;
        client.expect_reply(key, "delete", "", "")?;
    }
    Ok(())
}

fn scan(client: &HandlerClient<'_>) -> Result<()> {
    for key in ["scan/b", "scan/a", "scan/\"quoted\"", "scan0", "scan/ü"] {
        client.expect_reply(key, "put", "x", "")?;
    }
    let reply: Value = client.call("k", "scan", b"scan/")?.ensure_ok()?.json()?;
    ensure!(reply == json!(["scan/\"quoted\"", "scan/a", "scan/b", "scan/ü"]), "{reply}");
    let reply: Value = client.call("k", "scan", b"nothing")?.ensure_ok()?.json()?;
    ensure!(reply == json!([]), "{reply}");
    // Write more keys than fit in one page of a host scan.
    for number in 0..300 {
        client.expect_reply(&format!("page/{number:03}"), "put", "", "")?;
    }
    let reply: Value = client.call("k", "scan", b"page/")?.ensure_ok()?.json()?;
    let row_count = reply.as_array().map_or(0, Vec::len);
    ensure!(row_count == 300, "{row_count} keys instead of 300");
    Ok(())
}

fn reverse_scan(client: &HandlerClient<'_>) -> Result<()> {
    for key in ["last.", "last/", "last/b", "last/a", "last/ü", "last/c", "last0"] {
        client.expect_reply(key, "put", &format!("{key} "), "")?;
    }
    client.expect_reply("k", "last", "last/", "last/ü last/c last/b ")?;
    client.expect_reply("k", "last", "last/a", "last/a ")?;
    client.expect_reply("k", "last", "nothing", "")?;
    // These values are stored in parts, and together they fill a page.
    let (first, second) = ("1".repeat(600_000), "2".repeat(600_000));
    client.expect_reply("last/x", "put", &first, "")?;
    client.expect_reply("last/y", "put", &second, "")?;
    client.expect_reply("last/ü", "delete", "", "")?;
    let body = client.call("k", "last", b"last/")?.ensure_ok()?.body;
    ensure!(body == format!("{second}{first}last/c ").as_bytes(), "the values differ ({} bytes)", body.len());
    client.expect_reply("last/x", "delete", "", "")?;
    client.expect_reply("last/y", "delete", "", "")
}

/// Objects cannot see each other's state, even on the same shard.
fn objects(client: &HandlerClient<'_>) -> Result<()> {
    const TENANTS: usize = 50;
    let scoped_client = client.with_object_scope();
    let tenants: Vec<String> = (0..TENANTS).map(|number| format!("tenant{number}")).collect();
    for tenant in &tenants {
        scoped_client.expect_reply(tenant, "put", &format!("of {tenant}"), "")?;
    }
    for tenant in &tenants {
        scoped_client.expect_reply(tenant, "get", "", &format!("of {tenant}"))?;
        let rows: Value = scoped_client.call(tenant, "scan", b"")?.ensure_ok()?.json()?;
        ensure!(rows == json!([tenant]), "{tenant} finds {rows}");
        scoped_client.expect_reply(tenant, "last", "", &format!("of {tenant}"))?;
    }
    Ok(())
}

fn erasure(client: &HandlerClient<'_>) -> Result<()> {
    let rejection = client.call("leaving", "erase", b"")?;
    let (status, message) = (rejection.status, rejection.text());
    ensure!(
        status >= 400 && message.contains("state-scope object"),
        "with shard scope, got {status} {message:?}"
    );
    let scoped_client = client.with_object_scope();
    for key in ["leaving", "staying"] {
        scoped_client.expect_reply(key, "put", "kept", "")?;
        scoped_client.expect_reply(key, "later", "600000", "")?;
    }
    scoped_client.expect_reply("leaving", "erase", "", "")?;
    scoped_client.expect_reply("leaving", "scan", "", "[]")?;
    scoped_client.expect_reply("leaving", "timers", "", "[]")?;
    scoped_client.expect_reply("staying", "get", "", "kept")?;
    scoped_client.expect_reply("staying", "timers", "", "[\"later\"]")
}

fn timers(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_reply("cancelled", "later", "60000", "")?;
    client.expect_reply("cancelled", "timers", "", "[\"later\"]")?;
    client.expect_reply("cancelled", "cancel", "", "true")?;
    client.expect_reply("cancelled", "cancel", "", "false")?;
    client.expect_rejection(
        "cancelled",
        "later",
        "soon",
        Rejection::Invalid,
        "the body must be a decimal below 10^9",
    )?;
    client.expect_reply("a timer/ü", "later", "10", "")?;
    let deadline = Instant::now() + FIRES_WITHIN;
    while client.call("a timer/ü", "get", b"")?.text() != "fired" {
        ensure!(Instant::now() < deadline, "the timer did not fire");
        thread::sleep(Duration::from_millis(20));
    }
    client.expect_reply("a timer/ü", "timers", "", "[]")?;
    client.expect_reply("a timer/ü", "delete", "", "")
}

fn calendar(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "a calendar/ü";
    // Only the host's message is the same in all languages. The error kind differs.
    let rejection = client.call(KEY, "repeat", b"Europe/Nowhere")?;
    let (status, message) = (rejection.status, rejection.text());
    ensure!(status >= 400 && message.contains("Europe/Nowhere"), "an unknown zone got {status} {message:?}");
    client.expect_reply(KEY, "timers", "", "[]")?;
    client.expect_reply(KEY, "repeat", "Europe/Berlin", "")?;
    let deadline = Instant::now() + FIRES_WITHIN;
    while client.call(KEY, "get", b"")?.text() != "fired" {
        ensure!(Instant::now() < deadline, "the timer did not fire");
        thread::sleep(Duration::from_millis(20));
    }
    // The timer has run and is still scheduled.
    client.expect_reply(KEY, "timers", "", "[\"later\"]")?;
    client.expect_reply(KEY, "cancel", "", "true")?;
    client.expect_reply(KEY, "delete", "", "")
}

fn messages(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_reply("a message/ü", "send", "hello", "")?;
    let deadline = Instant::now() + FIRES_WITHIN;
    while client.call("a message/ü-sent", "get", b"")?.text() != "hello" {
        ensure!(Instant::now() < deadline, "the message did not arrive");
        thread::sleep(Duration::from_millis(20));
    }
    client.expect_reply("a message/ü-sent", "delete", "", "")
}

fn rollback(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_reply("rollback", "put", "before", "")?;
    client.expect_rejection("rollback", "rollback", "after", Rejection::RolledBack, "rolled back")?;
    client.expect_reply("rollback", "get", "", "before")
}

fn failures(client: &HandlerClient<'_>) -> Result<()> {
    for (method, kind) in [
        ("invalid", Rejection::Invalid),
        ("not-found", Rejection::NotFound),
        ("conflict", Rejection::Conflict),
        ("failed", Rejection::Failed),
    ] {
        client.expect_rejection("k", method, "so it is: ü", kind, "so it is: ü")?;
    }
    Ok(())
}

fn bad_requests(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_rejection("k", "nothing", "", Rejection::Invalid, "there is no method \"nothing\"")?;
    client.expect_rejection("k", "", "", Rejection::Invalid, "there is no method \"\"")?;
    client.expect_rejection(
        "k",
        "large",
        "-1",
        Rejection::Invalid,
        "the body must be a decimal below 10^9",
    )?;
    client.expect_rejection(&"k".repeat(1_025), "put", "", Rejection::TooLarge, "the key has 1025 bytes")?;
    let reply = client.call("k", "log", b"\xff")?;
    client
        .style
        .check_rejection(&reply, Rejection::Invalid, "the body must be UTF-8")
        .context("a body that is not UTF-8")
}

fn large_values(client: &HandlerClient<'_>) -> Result<()> {
    let value = "v".repeat(1_000_000);
    client.expect_reply("large", "put", &value, "")?;
    client.expect_reply("large", "get", "", &value)?;
    client.expect_reply("large", "delete", "", "")
}

fn large_bodies(client: &HandlerClient<'_>) -> Result<()> {
    const BYTES: usize = 2 << 20;
    let body: Vec<u8> = iter::repeat_n(b'b', BYTES).collect();
    let reply = client.call("k", "echo", &body)?.ensure_ok()?;
    ensure!(reply.body == body, "the echoed body differs ({} bytes)", reply.body.len());
    let reply = client.call("k", "large", BYTES.to_string().as_bytes())?.ensure_ok()?;
    ensure!(reply.body.len() == BYTES && reply.body.iter().all(|byte| *byte == b'x'), "{}", reply.body.len());
    client.expect_fault("large", "9000000", "guest-limit").context("a reply over the size limit")
}

fn placement(client: &HandlerClient<'_>) -> Result<()> {
    let reply = client.call("k", "place", b"")?.ensure_ok()?;
    let actual: Value = reply.json()?;
    let expected = json!({
        "shard": 0,
        "shard_count": 1,
        "epoch": reply.header("shardloom-epoch").parse::<u64>()?,
        "node": reply.header("shardloom-node"),
        "workload": client.workload,
        "version": reply.header("shardloom-workload-version").parse::<u64>()?,
    });
    ensure!(actual == expected, "{actual} instead of {expected}");
    Ok(())
}

fn config(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_reply("k", "config", "greeting", "hello")?;
    client.expect_rejection("k", "config", "nothing", Rejection::NotFound, "there is no such setting")
}

fn log(client: &HandlerClient<'_>) -> Result<()> {
    let line = format!("a line of {}", client.workload);
    client.expect_reply("k", "log", &line, "")?;
    client.cluster.wait("the log line", LOG_TIMEOUT, |cluster| {
        let logs = cluster.cli(&["logs", &client.workload])?;
        ensure!(logs.contains(&format!("info  conformance: {line}")), "{logs}");
        Ok(())
    })
}

fn idempotency_key(client: &HandlerClient<'_>) -> Result<()> {
    let key = [("idempotency-key", "once")];
    client.call_with_headers("once", "put", b"1", &key)?.ensure_ok()?;
    client.expect_reply("once", "put", "2", "")?;
    let replay = client.call_with_headers("once", "put", b"1", &key)?.ensure_ok()?;
    ensure!(
        replay.header("idempotent-replayed") == "true",
        "the second call was executed instead of replayed"
    );
    client.expect_reply("once", "get", "", "2")
}

fn trap(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_reply("trap", "put", "before", "")?;
    client.expect_fault("trap", "", "guest-trap")?;
    client.expect_reply("trap", "get", "", "before")?;
    // C has neither exceptions nor source locations.
    if client.workload.ends_with("-c") {
        return Ok(());
    }
    client.cluster.wait("the exception in the logs", LOG_TIMEOUT, |cluster| {
        let logs = cluster.cli(&["logs", &client.workload])?;
        let has_location = [".rs:", ".ts:", ".py:", ".go:"].iter().any(|end| logs.contains(end));
        let times = logs.matches("as asked").count();
        ensure!(times == 1 && has_location, "{logs}");
        Ok(())
    })
}

fn deadline(client: &HandlerClient<'_>) -> Result<()> {
    client.expect_fault("spin", "", "guest-timeout")?;
    client.expect_reply("k", "put", "", "")
}

fn memory(client: &HandlerClient<'_>) -> Result<()> {
    // A trap that follows a denied allocation is reported as a memory limit error.
    client.expect_fault("alloc", "1000000", "guest-limit")?;
    client.expect_reply("k", "put", "", "")
}
