//! A client stays in one cluster, even if one of its URLs belongs to another.

use shardloom_client::{Call, Client, Executed};

use crate::node::{MockNode, MockResponse, UNREACHABLE_URL};

const INTENDED: &str = "aaaaaaaaaaaaaaaa";
const OTHER: &str = "bbbbbbbbbbbbbbbb";
const DEV: &str = "00000000aaaaaaaa";
const NEXT_DEV: &str = "00000000bbbbbbbb";

fn success(cluster: &'static str) -> MockResponse {
    let reply = MockResponse::Success { node: 1, shard: 0, epoch: 1, http: None };
    MockResponse::InCluster(cluster, Box::new(reply))
}

fn call() -> Call {
    Call::new("w", "k").method("add")
}

#[tokio::test]
async fn first_reply_pins_the_cluster() {
    let unavailable =
        MockResponse::Problem { status: 503, code: "shard-unavailable", executed: "no", retryable: true };
    let first =
        MockNode::scripted(move |_, count| if count == 0 { success(INTENDED) } else { unavailable.clone() })
            .await;
    let other = MockNode::always(success(OTHER)).await;
    let client = Client::builder().node(first.url()).node(other.url()).attempts(4).build().unwrap();
    client.call(&call()).await.unwrap();
    assert_eq!(client.call(&call()).await.unwrap_err().executed, Executed::No);
    assert_eq!(other.calls()[0].headers["shardloom-cluster"], INTENDED);
}

#[tokio::test]
async fn configured_id_applies_to_the_first_call() {
    let (other, intended) =
        (MockNode::always(success(OTHER)).await, MockNode::always(success(INTENDED)).await);
    let builder = Client::builder().node(UNREACHABLE_URL).node(other.url()).node(intended.url());
    let reply = builder.cluster(INTENDED).build().unwrap().call(&call()).await.unwrap();
    assert_eq!(reply.asked.to_string(), intended.url());
}

#[tokio::test]
async fn only_an_unconfigured_client_follows_a_restarted_dev_cluster() {
    for (old, new) in [(DEV, NEXT_DEV), (DEV, OTHER), (INTENDED, NEXT_DEV), (INTENDED, OTHER)] {
        for is_configured in [false, true] {
            let node = MockNode::scripted(move |_, count| success(if count == 0 { old } else { new })).await;
            let builder = Client::builder().node(node.url()).attempts(3);
            let client = if is_configured { builder.cluster(old) } else { builder }.build().unwrap();
            client.call(&call()).await.unwrap();
            let must_follow = (old, new, is_configured) == (DEV, NEXT_DEV, false);
            assert_eq!(client.call(&call()).await.is_ok(), must_follow, "{old} to {new}");
        }
    }
}
