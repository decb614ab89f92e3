//! Node selection and owner routing.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::json;
use shardloom_client::{Call, Client, Executed, MapError, Reason};
use shardloom_sharding::key::shard_of_str;
use tokio::net::TcpListener;

use crate::node::{MockNode, MockResponse, UNREACHABLE_URL};

const SHARD_COUNT: u32 = 1024;
const ADDED_SHARDS: u32 = 1024;

/// Returns a reply for key `k`, as sent by the owner or a forwarding node.
fn success_from(node: u64, epoch: u64, http: Option<SocketAddr>) -> MockResponse {
    MockResponse::Success { node, shard: shard_of_str("k", SHARD_COUNT).0, epoch, http }
}

fn call() -> Call {
    Call::new("w", "k").method("add").body("3")
}

#[tokio::test]
async fn request_matches_api_format() {
    let node = MockNode::always(success_from(1, 7, None)).await;
    let client = Client::open([node.url()]).unwrap();
    let reply = client.call(&call().header("x-a", "b")).await.unwrap();
    assert_eq!((&reply.body[..], reply.attempts, reply.replayed), (&b"3"[..], 1, false));
    assert_eq!((reply.place.node.as_str(), reply.place.epoch), ("0000000000000001", 7));
    let calls = node.calls();
    assert_eq!((calls[0].path.as_str(), &calls[0].body[..]), ("/v1/call/w/k?method=add", &b"3"[..]));
    assert_eq!(calls[0].headers["x-a"], "b");
    assert!(!calls[0].headers.contains_key("authorization"));
}

#[tokio::test]
async fn reuses_connections() {
    let node = MockNode::always(success_from(1, 1, None)).await;
    let client = Client::open([node.url()]).unwrap();
    for _ in 0..5 {
        client.call(&call()).await.unwrap();
    }
    assert_eq!((node.calls().len(), node.connections()), (5, 1));
}

#[tokio::test]
async fn unreachable_node_is_skipped_during_cooldown() {
    let node = MockNode::always(success_from(1, 1, None)).await;
    let client = Client::open([UNREACHABLE_URL.to_owned(), node.url()]).unwrap();
    let started = Instant::now();
    assert_eq!(client.call(&call()).await.unwrap().attempts, 2);
    for _ in 0..4 {
        let attempts = client.call(&call()).await.unwrap().attempts;
        // The cooldown lasts at least this long. On a slower machine the check is inconclusive.
        assert!(attempts == 1 || started.elapsed() >= Duration::from_millis(500), "{attempts}");
    }
}

#[tokio::test]
async fn calls_owner_advertised_in_reply() {
    let owner = MockNode::always(success_from(2, 5, None)).await;
    let owner_address = owner.address;
    let other = MockNode::scripted(move |_, _| success_from(2, 5, Some(owner_address))).await;
    let client = Client::open([other.url()]).unwrap();
    assert_eq!(client.owner("w", "k"), None);
    let replies = [client.call(&call()).await.unwrap(), client.call(&call()).await.unwrap()];
    assert_eq!(replies.map(|reply| reply.asked.to_string()), [other.url(), owner.url()]);
    assert_eq!((other.calls().len(), owner.calls().len()), (1, 1));
    assert_eq!(client.owner("w", "k").unwrap().to_string(), owner.url());
}

#[tokio::test]
async fn calls_named_owner_directly() {
    let nodes =
        [MockNode::always(success_from(2, 5, None)).await, MockNode::always(success_from(2, 5, None)).await];
    let client = Client::builder()
        .named_node("0000000000000001", nodes[0].url())
        .named_node("0000000000000002", nodes[1].url())
        .build()
        .unwrap();
    for _ in 0..5 {
        client.call(&call()).await.unwrap();
    }
    assert_eq!((nodes[0].calls().len(), nodes[1].calls().len()), (1, 4));
}

#[tokio::test]
async fn routes_to_owner_with_newest_epoch() {
    let reply_from = |node, epoch| MockResponse::Success {
        node,
        shard: shard_of_str("k", SHARD_COUNT).0,
        epoch,
        http: None,
    };
    // The first owner has lost the shard and forwards the second call. The reply to the third call is stale.
    let first = MockNode::scripted(
        move |_, earlier_calls| if earlier_calls == 0 { reply_from(1, 5) } else { reply_from(2, 6) },
    )
    .await;
    let second = MockNode::scripted(
        move |_, earlier_calls| if earlier_calls == 0 { reply_from(2, 6) } else { reply_from(1, 5) },
    )
    .await;
    let client = Client::builder()
        .named_node("0000000000000001", first.url())
        .named_node("0000000000000002", second.url())
        .build()
        .unwrap();
    let mut targets = Vec::new();
    for _ in 0..5 {
        targets.push(client.call(&call()).await.unwrap().asked.to_string());
    }
    assert_eq!(targets, [first.url(), first.url(), second.url(), second.url(), second.url()]);
}

#[tokio::test]
async fn falls_back_when_owner_dies() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let owner_address = listener.local_addr().unwrap();
    let owner = MockNode::with_listener(listener, |_, _| success_from(2, 5, None));
    let other = MockNode::always(success_from(2, 5, Some(owner_address))).await;
    let client = Client::open([other.url()]).unwrap();
    client.call(&call()).await.unwrap();
    drop(owner);
    // The pool may reuse a dead idle connection, so only an idempotent call is certain to succeed.
    let reply = client.call(&call().idempotent()).await.unwrap();
    assert_eq!(reply.asked.to_string(), other.url());
}

/// Starts a node that forwards calls and serves a map in which node 2 owns every shard of the default layout.
/// The pool has since grown by shards that have no owner.
async fn node_with_map(owner_address: SocketAddr) -> MockNode {
    let nodes = json!([{ "id": "0000000000000002", "http": owner_address.to_string() }]).to_string();
    let shards: Vec<_> = (0..SHARD_COUNT + ADDED_SHARDS)
        .map(|shard| {
            let owner = (shard < SHARD_COUNT).then_some("0000000000000002");
            json!({ "shard": shard, "owner": owner, "epoch": 5 })
        })
        .collect();
    let shards = json!(shards).to_string();
    let ranges = [[0, SHARD_COUNT - 1], [SHARD_COUNT, SHARD_COUNT + ADDED_SHARDS - 1]];
    let pools = json!([{ "name": "default", "ranges": ranges }]).to_string();
    MockNode::scripted(move |path, _| match path {
        "/v1/nodes" => MockResponse::Raw(200, nodes.clone()),
        "/v1/pools" => MockResponse::Raw(200, pools.clone()),
        "/v1/shards" => MockResponse::Raw(200, shards.clone()),
        _ => success_from(2, 5, None),
    })
    .await
}

#[tokio::test]
async fn fetched_map_routes_first_call_directly() {
    let owner = MockNode::always(success_from(2, 5, None)).await;
    let seed = node_with_map(owner.address).await;
    let client = Client::builder().node(seed.url()).token("secret").build().unwrap();
    client.read_map().await.unwrap();
    assert!((0..100).all(|key| client.owner("w", &key.to_string()).is_some()));
    assert!(seed.calls().iter().all(|list| list.headers["authorization"] == "Bearer secret"));
    let reply = client.call(&call()).await.unwrap();
    assert_eq!(reply.asked.to_string(), owner.url());
    assert!(!owner.calls()[0].headers.contains_key("authorization"));
}

#[tokio::test]
async fn fetches_map_in_background() {
    let owner = MockNode::always(success_from(2, 5, None)).await;
    let seed = node_with_map(owner.address).await;
    let client = Client::builder().node(seed.url()).token("secret").build().unwrap();
    assert_eq!(client.call(&call()).await.unwrap().asked.to_string(), seed.url());
    let owner_known = async {
        while client.owner("another", "key").is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), owner_known).await.expect("the map is read");
    assert_eq!(client.call(&call()).await.unwrap().asked.to_string(), owner.url());
}

#[tokio::test]
async fn uses_custom_connector() {
    // This connector does not support TLS, so its error shows that it was used.
    let client =
        Client::builder().node("https://127.0.0.1:1").connector(HttpConnector::new()).attempts(1).build();
    let error = client.unwrap().call(&call()).await.unwrap_err();
    assert!(matches!(error.reason, Reason::Unreachable { .. }), "{error}");
    assert_eq!(error.executed, Executed::No);
}

#[tokio::test]
async fn map_error_names_tried_nodes() {
    let seed = MockNode::always(MockResponse::Raw(401, "no".to_owned())).await;
    let without_token = Client::open([seed.url()]).unwrap();
    assert_eq!(without_token.read_map().await, Err(MapError::NoToken));
    let with_token = Client::builder().node(seed.url()).token("wrong").build().unwrap();
    let error = with_token.read_map().await.unwrap_err().to_string();
    assert!(error.contains(&seed.url()) && error.contains("401"), "{error}");
}
