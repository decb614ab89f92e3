//! Paging through a listing returns every entry exactly once, whether pages end by count or by size.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use shardloom_sharding::key::shard_of_str;
use tokio::time::timeout;

use crate::client::{Client, key_owned_by};
use crate::guests::guest;
use crate::test_cluster::{SHARDS, TestCluster};

/// Entries per key in each listing. With the sizes below, they exceed the byte limit of a page.
const ENTRIES: usize = 36;

/// Fetches all pages of a listing. `cursor` returns the query parameters for the next page, if there is one.
async fn fetch_all_pages(
    client: &Client,
    listing: &str,
    query: &str,
    cursor: impl Fn(&Value) -> Option<String>,
) -> Vec<Value> {
    let (mut entries, mut page_cursor) = (Vec::new(), Some(String::new()));
    while let Some(position) = page_cursor {
        let reply = client.admin("GET", &format!("/v1/workloads/w/{listing}?{query}{position}"), b"").await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        let page = reply.json();
        entries.extend(page[listing].as_array().unwrap().iter().cloned());
        assert!(entries.len() < 1_000, "the listing of {listing} does not end");
        page_cursor = cursor(&page);
    }
    entries
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Deploys the workload `w`, and pauses it so that its timers and messages stay listed.
async fn deploy_paused(client: &Client) {
    let manifest = json!({ "component": client.upload(&guest("timed")).await, "state_scope": "object" });
    assert_eq!(client.admin("PUT", "/v1/workloads/w", manifest.to_string().as_bytes()).await.status, 200);
    assert_eq!(client.admin("POST", "/v1/workloads/w/pause", b"").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_are_complete() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy_paused(&client).await;
    let mut keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
    keys.sort();
    // Headers are stored with a message but not listed, so its stored and listed sizes differ.
    let padding = "p".repeat(6_000);
    for key in &keys {
        for entry in 0..ENTRIES {
            let body = "x".repeat(24_000 + entry * 7_919 % 16_000);
            let path = format!("/v1/send/w/{key}?method=add");
            let send_reply = client.send("POST", &path, &[("x-padding", &padding)], body.as_bytes()).await;
            assert_eq!(send_reply.status, 202, "{}", send_reply.text());
            for (method, head) in
                [("set", format!("t{entry:02} +3600000 add")), ("keep", format!("r{entry:02} 0"))]
            {
                let reply = client.call("w", key, method, format!("{head} {body}").as_bytes()).await;
                assert_eq!(reply.status, 200, "{}", reply.text());
            }
        }
    }

    for (listing, field) in [("messages", "number"), ("timers", "name")] {
        let cursor = |page: &Value| {
            let last = page[listing].as_array()?.last().filter(|_| page["more"] == true)?;
            Some(format!("&after_key={}&after_{field}={}", text(&last["key"]), text(&last[field])))
        };
        for limit in [7, ENTRIES, 1_000] {
            let entries = fetch_all_pages(&client, listing, &format!("limit={limit}"), cursor).await;
            let mut names: Vec<_> =
                entries.iter().map(|entry| (text(&entry["key"]), text(&entry[field]))).collect();
            names.sort();
            names.dedup();
            let total_entries = keys.len() * ENTRIES;
            assert_eq!(
                (entries.len(), names.len()),
                (total_entries, total_entries),
                "{listing}, {limit} per page"
            );
        }
    }

    let cursor = |page: &Value| {
        let next =
            percent_encoding::utf8_percent_encode(page["next"].as_str()?, percent_encoding::NON_ALPHANUMERIC);
        Some(format!("&after={next}"))
    };
    for limit in [1, 2, 1_000] {
        let objects = fetch_all_pages(&client, "objects", &format!("limit={limit}"), cursor).await;
        assert_eq!(objects.iter().map(text).collect::<Vec<_>>(), keys);
    }
    for key in &keys {
        assert_eq!(fetch_all_pages(&client, "rows", &format!("key={key}"), cursor).await.len(), ENTRIES);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_wait_for_handover() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    deploy_paused(&client).await;
    let keys = [key_owned_by(&cluster, 0), key_owned_by(&cluster, 1)];
    for key in &keys {
        assert_eq!(client.send("POST", &format!("/v1/send/w/{key}?method=add"), &[], b"1").await.status, 202);
        assert_eq!(client.call("w", key, "set", b"timer +3600000 add 1").await.status, 200);
        assert_eq!(client.call("w", key, "keep", b"row 0 1").await.status, 200);
    }
    let listings = [
        ("objects", "objects"),
        ("objects?sizes=true", "bytes"),
        ("timers", "timers"),
        ("messages", "messages"),
        ("state", "shards"),
    ];
    let count_entries_and_unknown_shards = || {
        join_all(listings.map(async |(path, field)| {
            let page = cluster.client(0).admin("GET", &format!("/v1/workloads/w/{path}"), b"").await.json();
            let entries = page[field].as_array().map_or(page[field].clone(), |entries| entries.len().into());
            (entries.as_u64().unwrap(), page["unknown_shards"].as_u64().unwrap())
        }))
    };

    for (node, key) in keys.iter().enumerate() {
        cluster.hold(node, [shard_of_str(key, SHARDS)]);
        assert_eq!(count_entries_and_unknown_shards().await, [(1, 1); 5], "the handover does not end");
        let mut counts = pin!(count_entries_and_unknown_shards());
        timeout(Duration::from_millis(200), &mut counts).await.expect_err("the listings did not wait");
        cluster.hold(node, []);
        assert_eq!(counts.await, [(2, 0); 5]);
    }
}
