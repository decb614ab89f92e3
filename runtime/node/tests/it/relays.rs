//! A node that relays requests for another node.

use std::time::Duration;

use shardloom_protocol::call::CallReply;
use shardloom_protocol::peer::{PeerReply, PeerRequest, RelayRequest};
use tokio::time::timeout;

use crate::test_cluster::{Link, TestCluster};
use crate::wait::until;

#[tokio::test(flavor = "multi_thread")]
async fn relay_reports_broken_link_with_or_without_lease() {
    for has_lease in [true, false] {
        let cluster = TestCluster::start(3).await;
        let [owner, relay, sender] = [0, 1, 2].map(|node| cluster.handle(node).me());
        cluster.set_link(0, Link::MuteTo(relay));
        cluster.set_lease_live(1, has_lease);
        until("the relay knows its lease", || cluster.view(1).lease_live == has_lease).await;

        let request = PeerRequest::WallClock.encode().unwrap();
        let relayed = RelayRequest { to: owner, is_large: false, time_left_ms: 600_000, request };
        let relayed = PeerRequest::Relay(Box::new(relayed)).encode().unwrap();
        let reply = timeout(Duration::from_secs(60), cluster.server(1).handle_peer(sender, relayed))
            .await
            .unwrap_or_else(|_| panic!("the relay still waits; has_lease: {has_lease}"));
        let reply = PeerReply::decode(&reply).unwrap();
        assert!(matches!(reply, PeerReply::Call(CallReply::InDoubt { .. })), "{reply:?}");
    }
}
