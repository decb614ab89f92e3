//! Machines that run the same command line form one cluster, regardless of start order and crashes.
//!
//! `SHARDLOOM_RUNS=50` sets the number of clusters to form.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::capability::Capability;
use shardloom_harness::machines::{BOOTSTRAP_TIMEOUT, Machines};
use shardloom_harness::name_server::NameServer;
use shardloom_harness::network::Network;
use shardloom_harness::process::NodeProcess;
use shardloom_harness::random::Random;
use shardloom_harness::until;

/// Default number of clusters to form.
const RUNS: u64 = 2;
/// Latest time after the start at which a node is killed. The cluster has formed by then.
const KILLED_WITHIN_MS: usize = 4_000;

#[test]
fn simultaneous_start_forms_one_cluster() {
    let runs =
        std::env::var("SHARDLOOM_RUNS").map_or(RUNS, |runs| runs.parse().expect("the value is a number"));
    for seed in 0..runs {
        bootstrap_with_crashes(seed).unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
    }
}

/// Starts five machines with `--expect 3`, and kills two at random times. One restarts immediately, and the
/// other after the cluster has formed.
fn bootstrap_with_crashes(seed: u64) -> Result<()> {
    let mut random = Random::new(seed, 0);
    let mut machines = Machines::new(5, 3)?;
    (0..5).try_for_each(|index| machines.start(index))?;
    let first = random.below(5);
    let second = (first + 1 + random.below(4)) % 5;
    let mut moments = [random.below(KILLED_WITHIN_MS), random.below(KILLED_WITHIN_MS)];
    moments.sort_unstable();
    sleep(Duration::from_millis(moments[0] as u64));
    machines.nodes[first].kill()?;
    machines.start(first)?;
    sleep(Duration::from_millis((moments[1] - moments[0]) as u64));
    machines.nodes[second].kill()?;
    let other_nodes: Vec<usize> = (0..5).filter(|index| *index != second).collect();
    let cluster = wait_until_serving(&mut machines, &other_nodes)?;
    machines.start(second)?;
    let all = machines.wait_for_cluster(&[0, 1, 2, 3, 4])?;
    ensure!(all == cluster, "the cluster ID is {all}, expected {cluster}");
    println!("seed {seed}: nodes {first} and {second} were killed after {moments:?} ms; one cluster");
    Ok(())
}

/// Waits until these machines serve, whether or not the stopped machine is a member.
fn wait_until_serving(machines: &mut Machines, indices: &[usize]) -> Result<String> {
    let result = until("a cluster to form without the absent node", BOOTSTRAP_TIMEOUT, || {
        let mut clusters = BTreeSet::new();
        for index in indices {
            machines.nodes[*index].check_alive()?;
            let status = machines.status(*index)?;
            ensure!(status.shards.all_served(), "{:?}", status.shards);
            clusters.insert(status.cluster_id);
        }
        ensure!(clusters.len() == 1, "{clusters:?}");
        clusters.pop_first().context("no cluster")
    });
    result.with_context(|| machines.logs())
}

#[test]
fn same_command_joins_and_rejoins() {
    let run = || -> Result<()> {
        let mut machines = Machines::new(4, 2)?;
        machines.start(0)?;
        // A single machine never bootstraps, however long it waits.
        until("the first machine to wait", BOOTSTRAP_TIMEOUT, || {
            let log = fs::read_to_string(machines.nodes[0].log_path())?;
            ensure!(log.contains("found 1 of 2 nodes"), "{log}");
            Ok(())
        })?;
        machines.start(1)?;
        let cluster = machines.wait_for_cluster(&[0, 1])?;
        machines.start(2)?;
        machines.start(3)?;
        ensure!(machines.wait_for_cluster(&[0, 1, 2, 3])? == cluster);
        for node in &mut machines.nodes[..4] {
            node.kill()?;
        }
        (0..4).try_for_each(|index| machines.start(index))?;
        ensure!(machines.wait_for_cluster(&[0, 1, 2, 3])? == cluster);
        Ok(())
    };
    run().unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
fn discovers_by_dns_srv_and_lan() {
    if !Capability::all_available(&[Capability::Namespaces, Capability::NameServer]) {
        return;
    }
    let run = |find: &str| -> Result<()> {
        let network = Network::namespaces()?;
        let bridge_address = network.as_namespaces()?.bridge_address();
        let mut machines = Machines::in_network(network, 4, 3, |_| find.to_owned())?;
        let records = machines.nodes.iter().flat_map(|node| {
            let (name, peer) = (format!("node-{}.test", node.index), node.addresses.peer);
            [
                format!("--host-record={name},{}", peer.ip()),
                format!("--host-record=all.test,{}", peer.ip()),
                format!("--srv-host=_shardloom._udp.nodes.test,{name},{}", peer.port()),
            ]
        });
        let _names = NameServer::start(bridge_address, &records.collect::<Vec<_>>())?;
        (0..3).try_for_each(|index| machines.start(index))?;
        machines.wait_for_cluster(&[0, 1, 2])?;
        if find == "lan" {
            // Existing members remain discoverable on the LAN.
            machines.start(3)?;
            machines.wait_for_cluster(&[0, 1, 2, 3])?;
        }
        Ok(())
    };
    for find in ["dns:all.test", "srv:_shardloom._udp.nodes.test", "lan"] {
        run(find).unwrap_or_else(|error| panic!("{find}: {error:#}"));
    }
}

#[test]
fn cloned_machines_are_reported() -> Result<()> {
    let mut machines = Machines::new(2, 2)?;
    let wait_for_log = |machines: &Machines, expected: &str| {
        until(expected, BOOTSTRAP_TIMEOUT, || {
            ensure!(machines.nodes[0].log_tail().contains(expected), "{}", machines.logs());
            Ok(())
        })
    };
    machines.start(0)?;
    wait_for_log(&machines, "1 of 2 nodes")?;
    machines.nodes[0].kill()?;
    let [image, clone] = [0, 1].map(|index| machines.nodes[index].data_directory());
    ensure!(std::process::Command::new("cp").arg("-aT").args([&image, &clone]).status()?.success());
    (0..2).try_for_each(|index| machines.start(index))?;
    wait_for_log(&machines, "are clones")?;

    machines.nodes[1].kill()?;
    fs::rename(&clone, clone.with_extension("away"))?;
    machines.start(1)?;
    machines.wait_for_cluster(&[0, 1]).map(drop)
}

#[test]
fn different_secret_forms_separate_cluster() {
    let run = || -> Result<()> {
        let mut machines = Machines::new(2, 1)?;
        machines.start(0)?;
        let cluster = machines.wait_for_cluster(&[0])?;
        let other_secret: PathBuf = machines.nodes[1].data_directory().with_extension("secret");
        fs::write(&other_secret, "ffffffffffffffff0123456789abcdef")?;
        machines.flags[1] = other_secret.display().to_string();
        machines.start(1)?;
        ensure!(machines.wait_for_cluster(&[1])? != cluster);
        Ok(())
    };
    run().unwrap_or_else(|error| panic!("{error:#}"));
}

#[test]
fn replaced_machines_wait_while_the_survivor_is_stopped() -> Result<()> {
    let mut machines = Machines::new(3, 2)?;
    (0..3).try_for_each(|index| machines.start(index))?;
    let original = machines.wait_for_cluster(&[0, 1, 2])?;
    until("three voters", BOOTSTRAP_TIMEOUT, || {
        shardloom_harness::http::check_voter_count(&machines.status(0)?)
    })?;
    let records = [1, 2].map(|index| machines.nodes[index].data_directory().join("found-cluster"));
    machines.nodes[1..].iter_mut().try_for_each(NodeProcess::kill)?;
    for (index, record) in (1..).zip(&records) {
        fs::remove_dir_all(machines.nodes[index].data_directory())?;
        machines.start(index)?;
        until("the survivor to be found", BOOTSTRAP_TIMEOUT, || Ok(fs::metadata(record)?))?;
    }
    machines.nodes.iter_mut().try_for_each(NodeProcess::kill)?;
    for index in [1, 2] {
        fs::remove_file(machines.nodes[index].log_path())?;
        machines.start(index)?;
    }
    until("both nodes to refuse a bootstrap", BOOTSTRAP_TIMEOUT, || {
        ensure!(
            machines.nodes[1..].iter().all(|node| node.log_tail().contains("has found a cluster before"))
        );
        Ok(())
    })?;
    ensure!(machines.status(1).is_err(), "a second cluster has formed");
    records.iter().try_for_each(fs::remove_file)?;
    ensure!(machines.wait_for_cluster(&[1, 2])? != original);
    Ok(())
}
