//! Tests that two nodes settle on one connection, and lose nothing on the way.

use std::time::Duration;

use futures::future::join_all;
use shardloom_transport::TrafficClass;
use tokio::time::{sleep, timeout};

use crate::fixtures::{TEST_TIMEOUT, TestCluster, TestNode, wait_for_count};

/// Sends requests in both directions, none of which may fail, until one connection is left.
async fn settle(a: &TestNode, b: &TestNode) {
    let exchange = async {
        loop {
            for class in [TrafficClass::Control, TrafficClass::Requests, TrafficClass::Bulk] {
                let replies =
                    tokio::try_join!(a.request(b, class, b"who am I"), b.request(a, class, b"who am I"))
                        .unwrap();
                assert_eq!(replies.0, format!("Some({})", a.id));
                assert_eq!(replies.1, format!("Some({})", b.id));
            }
            if a.net.connection_count() == 1 && b.net.connection_count() == 1 {
                return;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, exchange).await.expect("two connections remain");
}

#[tokio::test]
async fn one_connection_remains_whichever_node_dials() {
    let cluster = TestCluster::new(1);
    let cases = [None, Some(0), Some(1)].map(async |first: Option<usize>| {
        let nodes = [cluster.start(1), cluster.start(2)];
        if let Some(first) = first {
            nodes[first].request(&nodes[1 - first], TrafficClass::Control, b"x").await.unwrap();
        }
        settle(&nodes[0], &nodes[1]).await;
    });
    join_all(cases).await;
}

#[tokio::test]
async fn borrower_finishes_request_on_replaced_connection() {
    let cluster = TestCluster::new(1);
    let [low, high] = [1, 2].map(|id| cluster.start(id));
    settle(&low, &high).await;
    let renew = async {
        wait_for_count(&low.echo.holding, 1).await;
        low.net.set_identity(&cluster.identity(1, &low.key)).unwrap();
        let mut renewal = Box::pin(low.net.renew_links());
        // This outlasts the time for which a replaced connection lingers.
        assert!(timeout(Duration::from_secs(2), &mut renewal).await.is_err());
        low.echo.released.send_replace(true);
        timeout(TEST_TIMEOUT, renewal).await.unwrap().unwrap();
    };
    let (reply, ()) = tokio::join!(high.request(&low, TrafficClass::Requests, b"hold"), renew);
    assert_eq!(reply.unwrap(), "released");
    settle(&low, &high).await;
}

#[tokio::test]
async fn copy_of_a_node_gets_none_of_its_requests() {
    let cluster = TestCluster::new(1);
    let [original, copy, high] = [1, 1, 2].map(|id| cluster.start(id));
    // Only the original answers the request.
    original.echo.released.send_replace(true);
    for _ in 0..20 {
        copy.request(&high, TrafficClass::Control, b"x").await.unwrap();
        assert_eq!(high.request(&original, TrafficClass::Control, b"hold").await.unwrap(), "released");
    }
}
