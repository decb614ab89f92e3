//! The conformance cases for shard handlers that wait: outbound requests and sleeping.

use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};
use shardloom_harness::http::Reply;
use tokio_tungstenite::tungstenite::Message;

use super::client::HandlerClient;
use super::socket::SocketClient;
use super::style::Rejection;
use super::upstream::{MockResponse, MockServer};

/// Longer than the default `deadline_ms`, which must not count waiting.
const SLEEP: Duration = Duration::from_millis(1_100);

/// The handler reads the first chunk before the last is sent. Its writes from before and after the wait
/// become visible together.
pub(super) fn streamed_fetch(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "streamed";
    let client = client.with_object_scope();
    let reply = fetch(&client, KEY, 200, |mut response| {
        let view = client.cluster.request(0, "GET", &client.style.path(&client.workload, KEY, "view"));
        let visible = view.send()?.ensure_ok()?.text();
        ensure!(visible.is_empty(), "a query saw the uncommitted write {visible:?}");
        response.send_chunk("last")?;
        response.finish()
    })?;
    let text = reply.ensure_ok()?.text();
    ensure!(text == "received firstlast", "the handler read the header and the body as {text:?}");
    expect_rows(&client, KEY, &json!([KEY, format!("{KEY}/after")]))
}

/// A failure after the wait rolls back the writes from before and after it.
pub(super) fn rollback_after_fetch(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "rejected";
    let client = client.with_object_scope();
    let reply = fetch(&client, KEY, 503, MockResponse::finish)?;
    client.style.check_rejection(&reply, Rejection::Failed, "status 503")?;
    expect_rows(&client, KEY, &json!([]))
}

/// An interrupted body is an error, and not a short body.
pub(super) fn interrupted_fetch(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "interrupted";
    let client = client.with_object_scope();
    let reply = fetch(&client, KEY, 200, |_response| Ok(()))?;
    client.style.check_rejection(&reply, Rejection::Failed, "")?;
    expect_rows(&client, KEY, &json!([]))
}

/// Without a grant, nothing is sent, and the error names the flag. Only the object-scoped workload has one.
pub(super) fn denied_fetch(client: &HandlerClient<'_>) -> Result<()> {
    let server = MockServer::start()?;
    let reply = client.call("denied", "fetch", server.url()?.as_bytes())?;
    client.style.check_rejection(&reply, Rejection::Failed, "")?;
    ensure!(reply.text().contains("--grant http:127.0.0.1"), "the error is {}", reply.text());
    ensure!(!server.was_contacted(), "the node connected to the server");
    client.expect_rejection("denied", "get", "", Rejection::NotFound, "")
}

pub(super) fn sleep(client: &HandlerClient<'_>) -> Result<()> {
    let reply = client.call("k", "sleep", SLEEP.as_millis().to_string().as_bytes())?.ensure_ok()?;
    let elapsed = reply.received - reply.sent;
    ensure!(elapsed >= SLEEP, "the call returned after {elapsed:?}");
    Ok(())
}

/// Calls `fetch`, and sends one chunk. Runs `rest` after the handler has relayed that chunk to a subscriber.
fn fetch(
    client: &HandlerClient<'_>,
    key: &str,
    status: u16,
    rest: impl FnOnce(MockResponse) -> Result<()>,
) -> Result<Reply> {
    let server = MockServer::start()?;
    let mut subscriber = SocketClient::open(client, key)?;
    let path = client.style.path(&client.workload, key, "fetch");
    let request = client.cluster.request(0, "POST", &path).body(server.url()?);
    thread::scope(|scope| {
        let call = scope.spawn(|| request.send());
        let served = server.respond(status).and_then(|mut response| {
            response.send_chunk("first")?;
            subscriber.expect(&Message::binary("first"))?;
            rest(response)
        });
        let reply = call.join().map_err(|_| anyhow!("the calling thread panicked"))??;
        served.map_err(|error| anyhow!("{error:#}; the call returned {} {}", reply.status, reply.text()))?;
        Ok(reply)
    })
}

fn expect_rows(client: &HandlerClient<'_>, key: &str, expected: &Value) -> Result<()> {
    let rows: Value = client.call(key, "scan", b"")?.ensure_ok()?.json()?;
    ensure!(rows == *expected, "the rows are {rows} instead of {expected}");
    Ok(())
}
