//! The conformance cases for queries and feeds.

use anyhow::{Context, Result, ensure};
use shardloom_harness::http::Reply;

use super::client::HandlerClient;
use super::style::{Rejection, WorkloadStyle};
use super::subscriber::{FeedEvent, FeedSubscriber};

/// A handler's query returns another object's reply, or an error that explains the failure. This holds in
/// both state scopes.
pub(super) fn handler_queries(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "asked/ü";
    in_both_scopes(client, |client| {
        client.expect_rejection(
            "asking",
            "ask",
            KEY,
            Rejection::Failed,
            "declined: nothing is kept under this key",
        )?;
        for value in ["so it is: ü", ""] {
            client.expect_reply(KEY, "put", value, "")?;
            client.expect_reply("asking", "ask", KEY, value)?;
            client.expect_reply(KEY, "ask", KEY, value).context("a query to its own key")?;
        }
        client.expect_rejection("asking", "ask", &"k".repeat(5_000), Rejection::Failed, "invalid: ")?;
        client.expect_reply(KEY, "delete", "", "")
    })
}

/// A `GET` succeeds if the method only reads, and is rejected if the method writes.
pub(super) fn client_queries(client: &HandlerClient<'_>) -> Result<()> {
    match client.style {
        WorkloadStyle::ShardHandler => in_both_scopes(client, check_read_only),
        WorkloadStyle::Http => check_read_only(&client.with_object_scope()),
    }
}

/// A subscriber receives the state, then the ephemeral event and the event of each call. A recheck does not
/// end its feed.
pub(super) fn feed(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "followed/ü";
    in_both_scopes(client, |client| {
        client.expect_reply(KEY, "put", "before", "")?;
        // Calls go through another node.
        let node = client.cluster.node(1).addresses.http;
        let mut subscriber = FeedSubscriber::open(node, &client.style.path(&client.workload, KEY, "view"))?;
        expect(&subscriber.next_event()?, "state", "before")?;
        client.expect_reply(KEY, "publish", "grün\nand more", "")?;
        expect(&subscriber.next_event()?, EPHEMERAL_TOPIC, "grün\nand more")?;
        expect(&subscriber.next_event()?, "put", "grün\nand more")?;
        client.expect_reply(KEY, "publish", "after", "")?;
        // An ephemeral event may be dropped while the subscriber is rechecked.
        let event = subscriber.next_event()?;
        expect(
            &if event.topic == EPHEMERAL_TOPIC { subscriber.next_event()? } else { event },
            "put",
            "after",
        )?;
        client.expect_reply(KEY, "get", "", "after")?;
        client.expect_reply(KEY, "delete", "", "")
    })
}

/// The topic of the ephemeral event that `publish` sends.
const EPHEMERAL_TOPIC: &str = "soon";

fn expect(event: &FeedEvent, topic: &str, data: &str) -> Result<()> {
    let expected =
        FeedEvent { topic: topic.to_owned(), data: data.to_owned(), has_id: topic != EPHEMERAL_TOPIC };
    ensure!(*event == expected, "{event:?} instead of {expected:?}");
    Ok(())
}

fn check_read_only(client: &HandlerClient<'_>) -> Result<()> {
    const KEY: &str = "read/ü";
    let get = |method: &str| -> Result<Reply> {
        client.cluster.request(0, "GET", &client.style.path(&client.workload, KEY, method)).send()
    };
    let empty = get("view")?.ensure_ok()?;
    ensure!(empty.body.is_empty(), "view returned {:?} for an empty state", empty.text());
    client.expect_reply(KEY, "put", "kept", "")?;
    for method in ["put", "delete", "publish"] {
        let reply = get(method)?;
        ensure!(reply.status >= 400, "a GET of {method} got {} {:?}", reply.status, reply.text());
    }
    for method in ["get", "view"] {
        let text = get(method)?.ensure_ok()?.text();
        ensure!(text == "kept", "a GET of {method} got {text:?}");
    }
    client.expect_reply(KEY, "delete", "", "")
}

fn in_both_scopes(
    client: &HandlerClient<'_>,
    check: impl Fn(&HandlerClient<'_>) -> Result<()>,
) -> Result<()> {
    check(client).context("scope shard")?;
    check(&client.with_object_scope()).context("scope object")
}
