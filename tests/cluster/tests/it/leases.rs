//! Leases prevent stale reads, for any node settings and any network partition.

use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::capability::Capability;
use shardloom_harness::clients::{run_clients, wait_for_more_calls};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::fault::Fault;
use shardloom_harness::http::call_path;
use shardloom_harness::shared::SharedLoad;
use shardloom_harness::sites::Sites;

/// Duration of the partition between two sites. The leader of the smaller site appoints new voters after ten
/// seconds. `cargo xtask faults --kind two-sites` partitions them for a minute.
const PARTITION_TIME: Duration = Duration::from_secs(18);
/// Failover timeout on a loaded machine.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(40);
/// Enough keys to cover every node.
const KEYS: usize = 24;
/// Enough keys that each site owns some, and that some have a quorum in the larger site.
const SITE_KEYS: usize = 64;
/// The number of calls that the load completes before a partition, and again after it.
const LOAD_CALLS: u64 = 100;
/// Time for which the nodes' leases are polled.
const POLL_TIME: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(30);

#[test]
fn site_partition_causes_no_stale_reads() {
    if !Fault::TwoSites.is_supported() {
        return;
    }
    with_cluster(ClusterOptions::new(3).and_then(|options| Fault::TwoSites.configure(options)), |cluster| {
        SharedLoad::WORKLOADS.iter().try_for_each(|guest| cluster.deploy(guest, guest, &[]))?;
        let write = |key| cluster.call(0, "counter", &format!("k{key}"), "add", b"1")?.ensure_ok();
        let owners: Vec<usize> =
            (0..SITE_KEYS).map(|key| cluster.owner_of(&write(key)?)).collect::<Result<_>>()?;
        let seed = 21;
        let load = SharedLoad {
            with_gateway: false,
            healthy: Vec::new(),
            faulty: cluster.urls(),
            clients: 6,
            seed,
            name: "sites".into(),
            completed: AtomicU64::new(0),
        };
        let ((), record) = load.run_during(|| {
            wait_for_more_calls(&load.completed, LOAD_CALLS, READY_TIMEOUT)?;
            let sites = Sites::split(cluster)?;
            cluster.network().as_namespaces()?.cut(&sites.cuts())?;
            sites.watch(cluster, PARTITION_TIME)?;
            check_only_larger_site_serves(cluster, &sites, &owners)?;
            cluster.network().as_namespaces()?.heal()?;
            cluster.wait_for_members(cluster.size(), READY_TIMEOUT)?;
            cluster.wait_until_served(READY_TIMEOUT)?;
            wait_for_more_calls(&load.completed, LOAD_CALLS, READY_TIMEOUT)
        })?;
        println!("{:?}", record.stats());
        record.verify_safety().with_context(|| format!("seed {seed}"))
    });
}

/// Checks that the larger site accepts writes, and that the former `owners` of keys in the smaller site serve
/// no read. The load may attempt neither, because its clients block on unavailable shards.
fn check_only_larger_site_serves(cluster: &Cluster, sites: &Sites, owners: &[usize]) -> Result<()> {
    let call = |node: usize, key: usize, method: &str, body: &str| {
        let request = cluster.request(node, "POST", &call_path("counter", &format!("k{key}"), method));
        request.header("shardloom-timeout-ms", "2000").body(body).timeout(FAILOVER_TIMEOUT).send()
    };
    cluster.wait("a write in the larger site", FAILOVER_TIMEOUT, |_| {
        let replies = run_clients(0..owners.len(), |key| call(sites.larger[0], key, "add", "1"))?;
        ensure!(replies.iter().any(|reply| reply.status == 200), "{}", replies[0].text());
        Ok(())
    })?;
    let keys: Vec<usize> = (0..owners.len()).filter(|key| sites.smaller.contains(&owners[*key])).collect();
    ensure!(!keys.is_empty(), "the smaller site owned no key");
    for reply in run_clients(keys, |key| call(owners[key], key, "get", ""))? {
        ensure!(reply.status >= 500, "a node without a lease replied {} {}", reply.status, reply.text());
    }
    Ok(())
}

/// Adds a node with its own `settings`, and returns its index.
fn add_node_with_settings(cluster: &mut Cluster, settings: &str) -> Result<usize> {
    let token = cluster.create_token()?;
    let flags = [cluster.join_flags(&token)?, ["--set", settings].map(str::to_owned).into()].concat();
    let index = cluster.add(&flags)?;
    cluster.wait_for_members(cluster.size(), READY_TIMEOUT)?;
    cluster.wait_until_settled(READY_TIMEOUT)?;
    Ok(index)
}

fn read(cluster: &Cluster, node: usize, key: usize) -> Result<Option<String>> {
    let path = call_path("counter", &format!("k{key}"), "get");
    let reply = cluster.request(node, "POST", &path).timeout(Duration::from_millis(300)).send();
    // A timeout is not a stale read.
    Ok(reply.ok().filter(|reply| reply.status == 200).map(|reply| reply.text()))
}

#[test]
fn longer_local_lease_never_serves_stale() {
    if !Capability::all_available(&[Capability::Namespaces]) {
        return;
    }
    with_cluster(ClusterOptions::new(2).and_then(|options| Fault::Isolated.configure(options)), |cluster| {
        cluster.deploy("counter", "counter", &[])?;
        let isolated_node = add_node_with_settings(cluster, "timings.lease_ms=15000")?;
        let (leader, id) = (cluster.leader()?, cluster.id_of(isolated_node)?);
        ensure!(leader != isolated_node, "the last node to join is the leader");
        let add = |cluster: &Cluster, key: usize| {
            cluster
                .call(leader, "counter", &format!("k{key}"), "add", b"1")?
                .ensure_ok()
                .map(|reply| reply.text())
        };
        for key in 0..KEYS {
            ensure!(add(cluster, key)? == "1", "k{key}");
        }
        Fault::Isolated.inject(cluster, isolated_node, 0)?;
        ensure!(
            cluster.shards(leader)?.iter().all(|shard| shard.owner.as_ref() != Some(&id)),
            "the isolated node still owns shards"
        );
        for key in 0..KEYS {
            cluster.wait("a write", FAILOVER_TIMEOUT, |cluster| add(cluster, key))?;
        }
        for key in 0..KEYS {
            let old_value = read(cluster, isolated_node, key)?;
            ensure!(old_value.as_deref() != Some("1"), "k{key}: the isolated node served a stale read");
        }
        Fault::Isolated.heal(cluster, isolated_node)?;
        cluster.wait_for_members(3, READY_TIMEOUT)
    });
}

#[test]
fn leases_survive_slow_heartbeats() {
    let slow = "timings.heartbeat_ms=1000,timings.election_min_ms=3000,timings.election_max_ms=5000";
    let flags = ["--set", slow].map(str::to_owned).into();
    with_cluster(ClusterOptions::new(3).map(|options| ClusterOptions { flags, ..options }), |cluster| {
        cluster.wait("a lease on every node", READY_TIMEOUT, |cluster| {
            (0..3).try_for_each(|node| cluster.request(node, "GET", "/readyz").send()?.ensure_ok().map(drop))
        })?;
        let (started, mut polls, mut unready_polls) = (Instant::now(), 0, 0);
        while started.elapsed() < POLL_TIME {
            for node in 0..3 {
                polls += 1;
                unready_polls += u32::from(cluster.request(node, "GET", "/readyz").send()?.status != 200);
            }
            thread::sleep(POLL_INTERVAL);
        }
        ensure!(unready_polls == 0, "a node had no lease in {unready_polls} of {polls} polls");
        Ok(())
    });
}
