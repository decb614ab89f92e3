//! A joining node whose reply is lost, and a node that returns with a new disk while configured to bootstrap.

use std::pin::pin;
use std::time::Duration;

use shardloom_cluster::formats::{self};
use shardloom_cluster::nodes::identity::IdentityStore;
use shardloom_cluster::nodes::join;
use shardloom_cluster::{ClusterError, ClusterOptions, StartMode};
use shardloom_control::operations::SetMemberStatus;
use shardloom_control::{Author, ControlCommand, JoinPolicy, Member, MembershipState};
use shardloom_store::{DataDir, DiskSpace, SpaceWatermarks, Wal};
use shardloom_transport::{PeerNet, PeerOptions};
use tokio::time::timeout;

use crate::many::SharedRuntimeCluster;

/// Sends a join request that the cluster accepts, and discards the reply.
async fn join_and_drop_reply(options: &ClusterOptions) {
    let StartMode::Join { addresses, token } = &options.start_mode else { panic!("it is to join") };
    let dir = DataDir::open(&options.data).unwrap();
    let space = DiskSpace::open(&options.data, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
    let mut identity = IdentityStore::open(&dir, &space).unwrap();
    // This binds the directory to this node.
    let (_, log) = Wal::open(&dir.join("wal"), options.wal.clone()).unwrap();
    identity.start(log.disk, log.boot).unwrap();
    let secret = identity.endpoint_secret().unwrap();
    let net = PeerNet::bind_with_secret(options.listen_peer, secret, PeerOptions::default()).unwrap();
    let member = Member {
        node: identity.node(),
        disk: log.disk,
        addresses: options.addresses.clone(),
        zone: options.zone.clone(),
        capacity: options.capacity,
        labels: formats::with_level_label(options.labels.clone()),
        standing: MembershipState::Active,
    };
    join::join(&net, &identity.key().unwrap(), token, addresses, &member, options.join_backoff)
        .await
        .unwrap();
    net.close().await;
}

async fn check_join_retry(new_token: bool) {
    let mut cluster = SharedRuntimeCluster::new(8, 1);
    cluster.add_node().await;
    let (index, first) = (cluster.reserve_node(), cluster.token().await);
    join_and_drop_reply(&cluster.options(index, cluster.join_mode(first.clone()))).await;
    let token = if new_token { cluster.token().await } else { first };
    cluster.start_node(index, cluster.join_mode(token)).await;
    cluster.until_served(&[0, 1]).await;
    let members = cluster.handle(0).applied().read().control.as_ref().unwrap().members.len();
    assert_eq!(members, 2);
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_retry_with_same_token() {
    check_join_retry(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_retry_with_new_token() {
    check_join_retry(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_fails_at_claimed_address() {
    let mut world = SharedRuntimeCluster::new(8, 3);
    for _ in 0..3 {
        world.add_node().await;
    }
    world.until_served(&[0, 1, 2]).await;
    let cluster = world.handle(0).cluster();
    world.stop(0).await;
    let options = world.options(0, world.bootstrap_mode());
    let retry_options = ClusterOptions {
        data: options.data.with_extension("new"),
        bootstrap_listen_time: Duration::from_secs(30),
        ..options
    };
    match shardloom_cluster::start(retry_options).await {
        Err(ClusterError::AddressInUseByMember { cluster: other_cluster, .. }) => {
            assert_eq!(other_cluster, cluster)
        }
        other => panic!("it has made a cluster: {:?}", other.map(drop)),
    }
    // Bootstrapping succeeds at an address where no cluster expects a member.
    let other_node = world.reserve_node();
    let listen_first = Duration::from_millis(200);
    let free = ClusterOptions {
        bootstrap_listen_time: listen_first,
        ..world.options(other_node, world.bootstrap_mode())
    };
    let new_cluster = shardloom_cluster::start(free).await.unwrap();
    assert_ne!(new_cluster.handle().cluster(), cluster);
    new_cluster.close().await;
    world.start_node(0, StartMode::Restart).await;
    world.until_served(&[0, 1, 2]).await;
    world.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn token_expires_while_cluster_is_down() {
    const LIFE: Duration = Duration::from_secs(1);
    let mut cluster = SharedRuntimeCluster::new(8, 1);
    cluster.add_node().await;
    let newcomer = cluster.reserve_node();
    for _ in 0..5 {
        let token = cluster.handle(0).create_token(Author::Token("test".into()), LIFE).await.unwrap();
        cluster.stop(0).await;
        tokio::time::sleep(LIFE).await;
        cluster.start_node(0, StartMode::Restart).await;
        cluster.until_served(&[0]).await;
        let options = cluster.options(newcomer, cluster.join_mode(token));
        let result = shardloom_cluster::start(options).await.map(drop);
        assert!(matches!(result, Err(ClusterError::JoinRejected { .. })), "{result:?}");
    }
    cluster.start_node(newcomer, cluster.join_mode(cluster.token().await)).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_node_gets_no_certificate() {
    let mut cluster = SharedRuntimeCluster::new(8, 1);
    let mut mode = cluster.bootstrap_mode();
    let StartMode::Bootstrap { join_policy, .. } = &mut mode else { panic!("it makes a cluster") };
    *join_policy = JoinPolicy::Manual;
    let first = cluster.reserve_node();
    cluster.start_node(first, mode).await;
    let (newcomer, token) = (cluster.reserve_node(), cluster.token().await);
    let options = cluster.options(newcomer, cluster.join_mode(token));
    let mut join_future = pin!(join_and_drop_reply(&options));
    assert!(timeout(Duration::from_secs(3), &mut join_future).await.is_err(), "it has a certificate");

    let pending = {
        let (applied, handle) = (cluster.handle(0).applied().clone(), cluster.handle(0));
        let state = applied.read();
        let members = state.control.as_ref().unwrap().members.keys().copied();
        members.filter(|node| *node != handle.me()).collect::<Vec<_>>()
    };
    let command =
        ControlCommand::SetStanding(SetMemberStatus { node: pending[0], standing: MembershipState::Active });
    cluster.handle(0).write(command.by(Author::Token("test".into()))).await.unwrap();
    join_future.await;
    cluster.stop_all().await;
}
