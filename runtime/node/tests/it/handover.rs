//! Calls during shard handovers.

use std::time::Duration;

use shardloom::config::limits::Limits;
use shardloom::view::View;
use shardloom_sharding::ids::{Epoch, ShardId};
use shardloom_sharding::key::shard_of_str;
use shardloom_sharding::route::{HandoverStatus, HopState, Route, route};

use crate::client::{Reply, key_owned_by};
use crate::test_cluster::{Link, SHARDS, TestCluster, short_timeouts};
use crate::wait::until;

fn shard(key: &str) -> ShardId {
    shard_of_str(key, SHARDS)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_owner_serves_queued_call() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    let moving_shard = shard(&key);
    assert_eq!(cluster.client(0).call("word-count", &key, "add", b"7").await.text(), "7");
    cluster.hold(1, [moving_shard]);
    for entry_node in 0..3 {
        let client = cluster.client(entry_node);
        let pending_call = client.call("word-count", &key, "add", b"");
        let (reply, ()) = tokio::join!(pending_call, async {
            if entry_node == 0 {
                until("the call waits", || cluster.server(0).metrics.calls_waiting.get() == 1).await;
                cluster.hand_over(moving_shard, 2).await;
            }
        });
        assert_eq!(reply.status, 200);
        assert_eq!(reply.header("shardloom-node"), cluster.id(2).as_str());
        assert_eq!(reply.text(), (entry_node + 8).to_string(), "the new owner has the state");
    }
    until("the old owner has dropped its guest", || cluster.server(1).metrics.instances.get() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handover_does_not_block_other_shards() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("word-count").await;
    let (moving_key, other_key) = (key_owned_by(&cluster, 0), "key-that-stays-7");
    assert_ne!(shard(&moving_key), shard(other_key));
    cluster.hold(0, [shard(&moving_key)]);
    assert_eq!(cluster.client(1).call("word-count", other_key, "add", b"").await.status, 200);
    let short_timeout = [("shardloom-timeout-ms", "60")];
    let reply = cluster.client(0).call_with("word-count", &moving_key, "", &short_timeout, b"").await;
    assert_eq!(reply.problem(503, "resharding", "no")["retryable"], true);
    assert_eq!(reply.header("retry-after"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn timeout_reports_cause() {
    let cluster = TestCluster::start_with(3, Limits::default(), short_timeouts()).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    let short_timeout = [("shardloom-timeout-ms", "60")];
    // The shard's only replica is lost, while the other two nodes keep running.
    cluster.make_sole_replica(shard(&key), 1).await;
    cluster.cut_off(1);
    let is_unavailable = || cluster.view(0).unsettled.get(&shard(&key)) == Some(&HandoverStatus::Unavailable);
    until("the leader has given up on the shard", is_unavailable).await;
    let reply = cluster.client(0).call_with("word-count", &key, "", &short_timeout, b"").await;
    reply.problem(503, "shard-unavailable", "no");
    until("the node that is cut off knows it", || {
        cluster.view(1).leader.is_none() && !cluster.view(1).lease_live
    })
    .await;
    let reply = cluster.client(1).call_with("word-count", &key, "", &short_timeout, b"").await;
    reply.problem(503, "no-leader", "no");
    let reply = cluster.client(1).admin("POST", "/v1/admin/tokens", b"").await;
    assert_eq!(reply.problem(503, "no-leader", "no")["retryable"], true);
    assert_eq!(reply.header("retry-after"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_wait_for_lease() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_lease_live(1, false);
    for entry_node in 0..2 {
        let client = cluster.client(entry_node);
        let pending_call = client.call("word-count", &key, "add", b"");
        let (reply, ()) = tokio::join!(pending_call, async {
            until("the call waits", || cluster.server(entry_node).metrics.calls_waiting.get() == 1).await;
            assert_eq!(cluster.state(shard(&key)).writes(), entry_node);
            cluster.set_lease_live(1, true);
        });
        assert_eq!(reply.text(), (entry_node + 1).to_string());
        cluster.set_lease_live(1, false);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_call_reruns_on_new_owner() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    for (entry_node, new_owner, total) in [(0, 1, "5"), (0, 0, "10"), (1, 0, "15")] {
        let (client, resume) = (cluster.client(entry_node), state.delay_next_write());
        let (reply, ()) = tokio::join!(client.call("counter", &key, "add", b"5"), async {
            until("the call is about to write", || state.is_delaying()).await;
            cluster.hand_over(shard(&key), new_owner).await;
            drop(resume);
        });
        assert_eq!((reply.status, reply.text()), (200, total));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replies_wait_for_commit() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    state.hold();
    for entry_node in 0..2 {
        let client = cluster.client(entry_node);
        let short_timeout = [("shardloom-timeout-ms", "300")];
        let write_reply = client.call_with("counter", &key, "add", &short_timeout, b"1").await;
        write_reply.problem(504, "deadline-exceeded", "unknown");
        let read_reply = client.call_with("counter", &key, "get", &short_timeout, b"").await;
        read_reply.problem(504, "deadline-exceeded", "unknown");
        let rejection = client.call_with("counter", &key, "add", &short_timeout, b"x").await;
        rejection.problem(504, "deadline-exceeded", "unknown");
    }
    let client = cluster.client(1);
    let (reply, ()) = tokio::join!(client.call("counter", &key, "get", b""), async {
        until("the read has run", || cluster.in_flight(0) > 6).await;
        state.commit();
    });
    assert_eq!(reply.text(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_commits_reject_short_deadlines() {
    const COMMIT_DELAY: Duration = Duration::from_secs(1);
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    let client = cluster.client(1);
    let mut total = 0;
    // The commit latency estimate decays quickly, so a slower machine needs more rounds.
    for _ in 0..30 {
        state.hold();
        let (write_reply, ()) = tokio::join!(client.call("counter", &key, "add", b"1"), async {
            tokio::time::sleep(COMMIT_DELAY).await;
            state.commit();
        });
        total += 1;
        assert_eq!(write_reply.text(), total.to_string());
        let short_timeout = [("shardloom-timeout-ms", "100")];
        let rejection = client.call_with("counter", &key, "add", &short_timeout, b"1").await;
        if rejection.status == 503 {
            rejection.problem(503, "overloaded", "no");
            assert_eq!(client.call("counter", &key, "get", b"").await.text(), total.to_string());
            return;
        }
        total = client.call("counter", &key, "get", b"").await.text().parse().unwrap();
    }
    panic!("the 100 ms call started in every attempt");
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_reply_precedes_slow_call() {
    let cluster = TestCluster::start(1).await;
    let client = cluster.client(0);
    // Ensure that the guest does not time out, however slow the machine is.
    client.deploy_with_limits("faulty", &serde_json::json!({ "deadline_ms": 60_000 })).await;
    let key = key_owned_by(&cluster, 0);
    let state = cluster.state(shard(&key));
    state.hold();
    let (in_flight, slow, ()) = tokio::join!(
        async {
            assert_eq!(client.call("faulty", &key, "write-blindly", b"x").await.status, 200);
            cluster.in_flight(0)
        },
        async {
            until("the first call has written", || state.writes() == 1).await;
            client.call("faulty", &key, "slow", b"700").await
        },
        async {
            let running = || cluster.in_flight(0) == 2 && cluster.server(0).metrics.queue_depth.get() == 0;
            until("the slow call runs", running).await;
            state.commit();
        }
    );
    assert_eq!(slow.status, 200);
    assert_eq!(in_flight, 1, "the slow call was still running when the other's reply came");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicated_call_is_not_rerun() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 1);
    let state = cluster.state(shard(&key));
    for (entry_node, total) in [(0, "5"), (1, "10"), (2, "15")] {
        state.hold();
        let client = cluster.client(entry_node);
        let (reply, ()) = tokio::join!(client.call("counter", &key, "add", b"5"), async {
            let owner = if entry_node == 0 { 1 } else { 2 };
            until("the call has written", || {
                cluster.in_flight(owner) == 1 && state.writes() == entry_node + 1
            })
            .await;
            cluster.hand_over(shard(&key), 2).await;
        });
        assert_eq!((reply.status, reply.text()), (200, total));
    }
    assert_eq!(cluster.client(0).call("counter", &key, "get", b"").await.text(), "15");
    assert_eq!(state.writes(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_reply_is_recovered_from_log() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("counter").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_link(1, Link::RepliesLost);
    let client = cluster.client(0);
    let (reply, ()) = tokio::join!(client.call("counter", &key, "add", b"5"), async {
        until("an attempt has written", || cluster.state(shard(&key)).writes() == 1).await;
        cluster.set_link(1, Link::Up);
    });
    assert_eq!((reply.status, reply.text()), (200, "5"));
    assert_eq!(cluster.state(shard(&key)).writes(), 1);
}

/// Returns a script that adds 5, and whose reply is too large to be stored in the log.
fn large_reply_script() -> Vec<u8> {
    format!("add sum 5{}", "\nget nothing".repeat(1_000)).into_bytes()
}

/// Makes a call whose first reply from node 1 is lost. `retention` determines what the shard still knows
/// about the call when it is retried.
async fn call_with_lost_reply(
    cluster: &TestCluster,
    key: &str,
    headers: &[(&str, &str)],
    retention: CallRetention,
) -> Reply {
    let (state, client) = (cluster.state(shard(key)), cluster.client(0));
    let script =
        if retention == CallRetention::WithoutReply { large_reply_script() } else { b"add sum 5".to_vec() };
    let (writes, resume) = (state.writes(), state.delay_next_write());
    cluster.set_link(1, Link::RepliesLost);
    let (reply, ()) = tokio::join!(client.call_with("scripted", key, "", headers, &script), async {
        until("an attempt is about to write", || state.is_delaying()).await;
        cluster.set_link(1, Link::Cut);
        drop(resume);
        until("it has written", || state.writes() > writes).await;
        if retention == CallRetention::Nothing {
            state.forget_calls().await;
        }
        cluster.set_link(1, Link::Up);
    });
    reply
}

/// The record that a shard retains of an executed call.
#[derive(Clone, Copy, PartialEq)]
enum CallRetention {
    WithoutReply,
    Nothing,
}

#[tokio::test(flavor = "multi_thread")]
async fn unrecoverable_reply_reports_unknown_outcome() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    client.deploy("scripted").await;
    for (retention, message) in [
        (CallRetention::WithoutReply, "was executed, but its reply is lost"),
        (CallRetention::Nothing, "lost in transit"),
    ] {
        let problem =
            call_with_lost_reply(&cluster, &key, &[], retention).await.problem(502, "owner-lost", "unknown");
        assert_eq!(problem["retryable"], false);
        assert!(problem["detail"].as_str().unwrap().contains(message), "{problem}");
    }
    assert_eq!(client.call("scripted", &key, "", b"get sum").await.text(), "10\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotency_key_preserves_reply() {
    let cluster = TestCluster::start(2).await;
    let key = key_owned_by(&cluster, 1);
    cluster.client(0).deploy("scripted").await;
    for (retention, total) in [(CallRetention::WithoutReply, "5"), (CallRetention::Nothing, "10")] {
        let reply = call_with_lost_reply(&cluster, &key, &[("idempotency-key", total)], retention).await;
        assert_eq!((reply.status, reply.text().lines().next()), (200, Some(total)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_reply_is_forwarded() {
    let cluster = TestCluster::start(2).await;
    let client = cluster.client(0);
    client.deploy_with_limits("faulty", &serde_json::json!({ "reply_bytes": 16 << 20 })).await;
    let key = key_owned_by(&cluster, 1);
    for entry_node in 0..2 {
        let reply = cluster.client(entry_node).call("faulty", &key, "big-reply", b"12000000").await;
        assert_eq!((reply.status, reply.body.len()), (200, 12_000_000), "through node {entry_node}");
    }
    assert_eq!(cluster.server(0).metrics.calls_forwarded.get(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_forward_is_retried_after_handover() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("faulty").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_link(1, Link::Mute);
    let client = cluster.client(0);
    let started = std::time::Instant::now();
    let (reply, ()) = tokio::join!(client.call("faulty", &key, "ok", b""), async {
        until("the call is forwarded", || cluster.server(0).metrics.calls_forwarded.get() == 1).await;
        cluster.hand_over(shard(&key), 2).await;
    });
    assert_eq!((reply.status, reply.header("shardloom-node")), (200, cluster.id(2).as_str()));
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    assert_eq!(client.call("faulty", &key, "ok", b"").await.header("shardloom-node"), cluster.id(2).as_str());
}

#[tokio::test(flavor = "multi_thread")]
async fn held_shard_starts_no_calls() {
    let cluster = TestCluster::start(2).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 0);
    cluster.client(0).call("word-count", &key, "add", b"3").await;
    cluster.hold(0, [shard(&key)]);
    let client = cluster.client(1);
    let (reply, ()) = tokio::join!(client.call("word-count", &key, "add", b""), async {
        until("the call waits", || cluster.server(1).metrics.calls_waiting.get() == 1).await;
        assert_eq!(cluster.state(shard(&key)).writes(), 1);
        cluster.hold(0, []);
    });
    assert_eq!(reply.text(), "4");
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_router_waits_for_new_map() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_lagging(&[0]);
    cluster.hand_over(shard(&key), 2).await;
    let client = cluster.client(0);
    let (reply, ()) = tokio::join!(client.call("word-count", &key, "add", b""), async {
        until("the call waits", || cluster.server(0).metrics.calls_waiting.get() == 1).await;
        cluster.set_lagging(&[]);
    });
    assert_eq!((reply.text(), reply.header("shardloom-node")), ("1", cluster.id(2).as_str()));
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_owner_waits_for_epoch() {
    let cluster = TestCluster::start(3).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    cluster.set_lagging(&[2]);
    cluster.hand_over(shard(&key), 2).await;
    until("the router knows", || cluster.view(0).map.owner(shard(&key)) == Some(cluster.handle(2).me()))
        .await;
    let client = cluster.client(0);
    let (reply, ()) = tokio::join!(client.call("word-count", &key, "add", b""), async {
        until("it is forwarded", || cluster.server(0).metrics.calls_forwarded.get() == 1).await;
        cluster.set_lagging(&[]);
    });
    assert_eq!((reply.text(), reply.header("shardloom-node")), ("1", cluster.id(2).as_str()));
}

#[tokio::test(flavor = "multi_thread")]
async fn call_waits_for_failover() {
    let cluster = TestCluster::start_with(3, Limits::default(), short_timeouts()).await;
    cluster.client(0).deploy("word-count").await;
    let key = key_owned_by(&cluster, 1);
    // The window before the leader proposes a new owner is too short to hit with a real call.
    let mut view = View::clone(&cluster.view(0));
    view.members.get_mut(&cluster.handle(1).me()).unwrap().live = false;
    let hop_state = HopState { epoch: Epoch(0), hops: 0 };
    assert_eq!(route(&view.shard(shard(&key), None), hop_state), Route::Wait);
    cluster.cut_off(1);
    until("the owner is silent", || !cluster.view(0).is_live(cluster.handle(1).me())).await;
    let reply = cluster.client(0).call("word-count", &key, "add", b"").await;
    assert_eq!(reply.text(), "1");
    assert_ne!(reply.header("shardloom-node"), cluster.id(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_call_runs_after_dedup_records_expire() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    client.deploy("counter").await;
    cluster.hold(1, [shard(&key)]);
    let (reply, ()) = tokio::join!(client.call("counter", &key, "add", b"5"), async {
        until("the call waits", || cluster.server(0).metrics.calls_waiting.get() == 1).await;
        cluster.state(shard(&key)).forget_calls().await;
        cluster.hand_over(shard(&key), 1).await;
    });
    assert_eq!((reply.status, reply.text()), (200, "5"));
}

#[tokio::test(flavor = "multi_thread")]
async fn epoch_change_stops_running_guest() {
    let cluster = TestCluster::start(2).await;
    let (client, key) = (cluster.client(0), key_owned_by(&cluster, 1));
    client.deploy_with_limits("scripted", &serde_json::json!({ "deadline_ms": 600_000 })).await;
    let owner = &cluster.server(1).metrics;
    let handover = async {
        until("the guest runs", || owner.instances.get() == 1).await;
        cluster.hold(0, [shard(&key)]);
        cluster.hand_over(shard(&key), 0).await;
        until("the call waits", || cluster.server(0).metrics.calls_waiting.get() == 1).await;
        until("the guest has ended", || cluster.in_flight(1) == 0).await;
    };
    tokio::select! {
        reply = client.call_with("scripted", &key, "", &[("shardloom-timeout-ms", "60000")], b"loop") => {
            panic!("{}", reply.text())
        }
        () = handover => {}
    }
}
