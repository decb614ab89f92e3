//! The record of executed calls moves with their shard.

use shardloom_cluster::shards::state::PriorOutcome;
use shardloom_sharding::ids::ShardId;
use shardloom_sharding::protocol::timing::Timing;
use shardloom_sharding::requests::{OpenRequests, RequestId};

use crate::snapshots::eager;
use crate::test_cluster::TestCluster;

const SHARD: ShardId = ShardId(0);
/// The number of unrelated writes between two checks. This exceeds the replies that a shard retains, and the
/// entries that its log retains.
const UNRELATED_WRITES: u64 = 200;

/// Two open calls from a node that receives no replies, and the calls of another node.
struct Calls {
    executed: RequestId,
    lost: RequestId,
    others: OpenRequests,
    now: u64,
}

impl Calls {
    async fn write(&mut self, cluster: &TestCluster) {
        for _ in 0..UNRELATED_WRITES {
            self.now += 1;
            let id = self.others.begin(self.now);
            cluster.write(SHARD, id.0, &[("key", Some(&"x".repeat(600)))]).await;
            self.others.end(id);
        }
    }

    /// Checks that the executed call is never mistaken for a new one, and that the lost call can still be
    /// executed.
    async fn check(&self, cluster: &TestCluster, context: &str) {
        let (_, state) = cluster.owner(SHARD).await;
        let earlier = state.prior_outcome(self.executed.0).unwrap();
        assert!(
            matches!(earlier, PriorOutcome::Executed(_) | PriorOutcome::Replied(..)),
            "{context}: {earlier:?}"
        );
        assert_eq!(state.prior_outcome(self.lost.0).unwrap(), PriorOutcome::NotExecuted, "{context}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn executed_call_is_known_after_moves() {
    let mut cluster = TestCluster::start_with(3, 1, Timing::DEFAULT, eager()).await;
    let mut open_requests = OpenRequests::new(1);
    let (executed_request, lost_request) = (open_requests.begin(1), open_requests.begin(2));
    let mut calls =
        Calls { executed: executed_request, lost: lost_request, others: OpenRequests::new(2), now: 10 };
    cluster.write(SHARD, executed_request.0, &[("asked", Some("1"))]).await;
    calls.write(&cluster).await;
    calls.check(&cluster, "the first owner").await;

    let (owner, _) = cluster.owner(SHARD).await;
    cluster.kill(owner).await;
    cluster.wait_until_served().await;
    calls.check(&cluster, "the next owner").await;
    calls.write(&cluster).await;
    cluster.restart(owner).await;
    cluster.move_all_shards_to(owner).await;
    calls.check(&cluster, "an owner that was made by a snapshot").await;

    calls.write(&cluster).await;
    for node in 0..3 {
        cluster.kill(node).await;
    }
    cluster.restart_all().await;
    cluster.wait_until_served().await;
    calls.check(&cluster, "an owner that has started from its disk").await;
}
