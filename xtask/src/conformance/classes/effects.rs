//! The cases for timers, messages, events and interrupts.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::json;
use shardloom_harness::http::REPLY_TIMEOUT;

use super::client::ClassClient;
use crate::conformance::style::Rejection;
use crate::conformance::subscriber::FeedSubscriber;

pub(super) fn timers(client: &ClassClient<'_>) -> Result<()> {
    for body in [r#"["b", 3600000, 100]"#, r#"["a", 3600000, 100]"#] {
        client.expect("timers", "later", body, "")?;
    }
    client.expect("timers", "pending", "", r#"["a","b"]"#)?;
    client.expect("timers", "unset", r#"["b"]"#, "true")?;
    client.expect("timers", "later", r#"["a", 1, 7]"#, "")?;
    client.wait_for("timers", "total", "7")?;
    client.expect("timers", "pending", "", "[]")
}

/// A class reaches the internal methods and the queries of every language's class, without `authorize`.
pub(super) fn messages_and_queries(client: &ClassClient<'_>) -> Result<()> {
    let (sender, key) = (client.with_grants(), format!("locked/{}", client.workload));
    for workload in client.workloads {
        for amount in [3, 4] {
            sender.expect("sender", "forward", &json!([workload, key, amount]).to_string(), "")?;
        }
        let (receiver, address) = (client.for_workload(workload), json!([workload, key]).to_string());
        client.cluster.wait(workload, REPLY_TIMEOUT, |_| receiver.expect(&key, "times", "[1]", "7"))?;
        sender.expect("sender", "peek", &address, "7").with_context(|| workload.clone())?;
    }
    // This deploy has no grants.
    let address = json!([sender.workload, "key", 1]).to_string();
    client.expect_rejection("sender", "forward", &address, Rejection::Failed, "")
}

/// A subscriber passes `args`, and then gets only the committed events that its query declares.
pub(super) fn subscriptions(client: &ClassClient<'_>) -> Result<()> {
    client.expect("feed", "add", "[2]", "2")?;
    let mut subscriber = client.subscribe("feed", "times", "&args=%5B10%5D")?;
    expect_event(&mut subscriber, "state", "20")?;
    client.expect_rejection("feed", "add", "[-9]", Rejection::Conflict, "the total is negative")?;
    client.expect("feed", "stop", r#"["another event"]"#, "")?;
    client.expect("feed", "add", "[1]", "3")?;
    expect_event(&mut subscriber, "added", "3")?;
    for (method, params) in [("times", "&args=true"), ("times", ""), ("visits", ""), ("add", "&args=1")] {
        ensure!(client.subscribe("feed", method, params).is_err(), "subscribed to {method}{params}");
    }
    Ok(())
}

/// An interrupt aborts the waiting call, whose retry sees the new state. An invalid one aborts nothing.
pub(super) fn interrupts(client: &ClassClient<'_>) -> Result<()> {
    client.in_one_epoch("busy", |key| {
        let mut subscriber = client.subscribe(key, "total", "")?;
        expect_event(&mut subscriber, "state", "0")?;
        thread::scope(|scope| {
            let blocked = scope.spawn(|| client.expect(key, "block", "", r#""enough""#));
            expect_event(&mut subscriber, "blocked", &json!(key).to_string())?;
            client.expect(key, "total", "", "0").context("a query beside the waiting call")?;
            client.expect_rejection(key, "stop", "[7]", Rejection::Invalid, "")?;
            client.expect(key, "stop", r#"["enough"]"#, "")?;
            // A retry before the valid interrupt would have sent `blocked` again.
            expect_event(&mut subscriber, "stopped", r#""enough""#)?;
            blocked.join().map_err(|_| anyhow!("the blocked caller panicked"))?
        })?;
        client.expect(key, "total", "", "0")
    })
}

fn expect_event(subscriber: &mut FeedSubscriber, topic: &str, data: &str) -> Result<()> {
    let event = subscriber.next_event()?;
    ensure!(event.topic == topic && event.data == data, "received {event:?} instead of {topic} {data}");
    Ok(())
}
