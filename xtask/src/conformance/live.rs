//! The conformance cases for queries and feeds.

use anyhow::{Context, Result, bail, ensure};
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
        until_ephemeral_event(|| {
            client.expect_reply(KEY, "put", "before", "")?;
            // Calls go through another node.
            let node = client.cluster.node(1).addresses.http;
            let path = client.style.path(&client.workload, KEY, "view");
            let mut subscriber = FeedSubscriber::open(node, &path)?;
            expect(&subscriber.next_event()?, "state", "before")?;
            let mut publish = |data: &str| -> Result<bool> {
                client.expect_reply(KEY, "publish", data, "")?;
                let mut event = subscriber.next_event()?;
                let is_ephemeral = event.topic == EPHEMERAL_TOPIC;
                if is_ephemeral {
                    expect(&event, EPHEMERAL_TOPIC, data)?;
                    event = subscriber.next_event()?;
                }
                expect(&event, "put", data).map(|()| is_ephemeral)
            };
            let has_arrived = publish("grün\nand more")?;
            publish("after")?;
            client.expect_reply(KEY, "get", "", "after")?;
            client.expect_reply(KEY, "delete", "", "").map(|()| has_arrived)
        })
    })
}

/// Repeats `attempt` until it reports that its ephemeral event arrived. A node drops an ephemeral event if a
/// poll has already delivered the events that follow it, and a new subscriber can cause a poll.
pub(super) fn until_ephemeral_event(mut attempt: impl FnMut() -> Result<bool>) -> Result<()> {
    const ATTEMPTS: usize = 4;
    for _ in 0..ATTEMPTS {
        if attempt()? {
            return Ok(());
        }
    }
    bail!("the ephemeral event was lost in all {ATTEMPTS} attempts")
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
