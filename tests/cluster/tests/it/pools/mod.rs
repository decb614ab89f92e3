//! Pools keep their shards on their nodes, and grow without disturbing others.

mod reshard;
mod reshard_failures;
mod traffic;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_api::shards::Shard;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

use self::traffic::Traffic;
use crate::backup::{back_up, check_cli_fails};
use crate::lost_disk::lose_all_but_identity;

/// The deadline of each wait, generous for a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const OBJECT_SCOPE: [&str; 2] = ["--state-scope", "object"];
const REGIONS: [&str; 2] = ["eu", "us"];

fn options(nodes: usize, shards: u32) -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards, ..ClusterOptions::new(nodes)? })
}

fn call(cluster: &Cluster, workload: &str, key: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.call(cluster.first_running()?, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
}

/// Runs a command whose arguments contain no spaces.
fn run(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.cli(&Vec::from_iter(command.split(' ')))
}

fn check_fails(cluster: &Cluster, command: &str, expected: &str) -> Result<()> {
    check_cli_fails(cluster, &Vec::from_iter(command.split(' ')), expected)
}

fn guest(name: &str) -> Result<String> {
    Ok(artefacts::guest(name)?.display().to_string())
}

fn shard_of(cluster: &Cluster, workload: &str, key: &str) -> Result<Shard> {
    let node = cluster.first_running()?;
    let number: u32 = cluster.call(node, workload, key, "get", b"")?.header("shardloom-shard").parse()?;
    cluster.shards(node)?.into_iter().find(|shard| shard.shard == number).context("the shard is not listed")
}

fn label_flags(node: usize) -> Vec<String> {
    vec!["--label".to_owned(), format!("region={}", REGIONS[node % 2])]
}

/// Runs a test on nodes that alternate between the regions, each of which has a pool.
fn with_regions(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(
        options(1, 4).map(|options| ClusterOptions { bootstrap_flags: label_flags(0), ..options }),
        |cluster| {
            for node in 1..nodes {
                let flags = [cluster.join_flags(&cluster.create_token()?)?, label_flags(node)].concat();
                cluster.add(&flags)?;
            }
            cluster.wait_for_members(nodes, WAIT_TIMEOUT)?;
            for region in REGIONS {
                run(cluster, &format!("pool create {region} --shards 4 --label region={region}"))?;
            }
            cluster.wait_until_settled(WAIT_TIMEOUT)?;
            test(cluster)
        },
    );
}

fn restart(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.restart_with(node, &label_flags(node))?;
    cluster.wait_for_members(cluster.size(), WAIT_TIMEOUT)
}

fn contains(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
    }
}

/// Checks that each region's planted value is on some of its own disks, and on no other.
fn check_residency(cluster: &Cluster) -> Result<()> {
    for (index, region) in REGIONS.into_iter().enumerate() {
        let directories = cluster.data_directories().into_iter().enumerate();
        let holders = directories.filter(|(_, directory)| contains(directory, &planted(region)));
        let holders = Vec::from_iter(holders.map(|(node, _)| node));
        ensure!(
            !holders.is_empty() && holders.iter().all(|node| node % 2 == index),
            "{region} is on {holders:?}"
        );
    }
    Ok(())
}

fn planted(region: &str) -> String {
    format!("Zq7{region}Kx9Wm2Tb5")
}

#[test]
fn tenants_stay_in_their_regions() {
    with_regions(6, |cluster| {
        let tenants = ["ada.eu/1", "bob.us/1", "cy.eu/1", "di.us/1"];
        let traffic = Traffic::deploy(cluster, &tenants, &["--pool-function", &guest("by-region")?])?;
        for region in REGIONS {
            call(cluster, "shop", &format!("vault.{region}"), "note", &planted(region))?;
        }
        traffic.during(|| {
            // One at a time, because a shard of the default pool can have replicas on both.
            for node in [2, 3] {
                cluster.fail_over(node, WAIT_TIMEOUT)?;
                traffic.wait_for_rounds()?;
                if node == 3 {
                    lose_all_but_identity(&cluster.node(node).data_directory())?;
                }
                restart(cluster, node)?;
                cluster.wait_until_settled(WAIT_TIMEOUT)?;
            }
            run(cluster, &format!("node drain {} --yes", cluster.id_of(4)?)).map(drop)
        })?;
        traffic.verify(cluster)?;
        check_residency(cluster)?;

        let backup = back_up(cluster, "backup")?;
        call(cluster, "shop", "vault.eu", "note", "later")?;
        cluster.cli(&["restore", &backup, "--workload", "shop", "--workload", "ledger"])?;
        ensure!(call(cluster, "shop", "vault.eu", "notes", "")? == planted("eu") + "\n");
        traffic.verify(cluster)?;
        check_residency(cluster)
    });
}

#[test]
fn pool_without_nodes_is_not_served_elsewhere() {
    with_regions(3, |cluster| {
        cluster.deploy("posted", "shop", &[&OBJECT_SCOPE[..], &["--pool-prefix", "us/=us"]].concat())?;
        call(cluster, "shop", "us/vault", "note", &planted("us"))?;
        let (shard, only_node) = (shard_of(cluster, "shop", "us/vault")?.shard, cluster.id_of(1)?);
        cluster.kill(1)?;
        cluster.wait("the status to name the pool", WAIT_TIMEOUT, |cluster| {
            let status = String::from_utf8(cluster.cli_output(&["status"])?.stdout)?;
            ensure!(status.contains("pool us"), "{status}");
            call(cluster, "shop", "elsewhere", "add", "1")
        })?;
        for shard in cluster.shards(0)?.iter().filter(|shard| shard.pool == "us") {
            ensure!(shard.replicas == [only_node.clone()], "{shard:?}");
        }
        check_fails(cluster, "reshard shop --pool eu", "of pool us is unavailable")?;
        ensure!(run(cluster, &format!("why {shard}"))?.contains("pool       us"));
        restart(cluster, 1)?;
        let notes = cluster
            .wait("the pool", WAIT_TIMEOUT, |cluster| call(cluster, "shop", "us/vault", "notes", ""))?;
        ensure!(notes == planted("us") + "\n", "{notes}");
        Ok(())
    });
}

#[test]
fn mistyped_label_costs_no_replica_and_admits_no_data() {
    with_regions(4, |cluster| {
        run(cluster, "pool set us --replicas 2")?;
        cluster.deploy("posted", "shop", &OBJECT_SCOPE)?;
        cluster.terminate(3)?;
        cluster.restart_with(3, &["--label=region=usa".to_owned()])?;
        let (labelled, mistyped) =
            (cluster.id_of(1)?, cluster.wait("the node", WAIT_TIMEOUT, |cluster| cluster.id_of(3))?);
        cluster.wait("the status to report the label", WAIT_TIMEOUT, |cluster| {
            let status = String::from_utf8(cluster.cli_output(&["status"])?.stdout)?;
            ensure!(
                status.contains("4 shard(s) of pool us remain on nodes that have lost its labels"),
                "{status}"
            );
            Ok(())
        })?;
        cluster.wait_until_settled(WAIT_TIMEOUT)?;
        run(cluster, "rebalance now")?;
        cluster.wait_until_settled(WAIT_TIMEOUT)?;
        for shard in cluster.shards(0)?.iter().filter(|shard| shard.pool == "us") {
            ensure!(
                shard.owner.as_ref() == Some(&labelled) && shard.replicas.contains(&mistyped),
                "{shard:?}"
            );
        }
        check_fails(cluster, "reshard shop --pool us", "lacks the pool's labels")?;
        check_fails(cluster, &format!("deploy {} --pool us", guest("counter")?), "lacks the pool's labels")?;

        let flags = [cluster.join_flags(&cluster.create_token()?)?, label_flags(1)].concat();
        cluster.add(&flags)?;
        cluster.wait("the new node to replace it", WAIT_TIMEOUT, |cluster| {
            run(cluster, "reshard shop --pool us")
        })?;
        ensure!(!shard_of(cluster, "shop", "k")?.replicas.contains(&mistyped));
        Ok(())
    });
}

#[test]
fn spinning_workload_runs_only_in_its_pool() {
    with_regions(2, |cluster| {
        cluster.deploy("faulty", "spin", &["--pool", "eu", "--limit", "deadline_ms=200"])?;
        for key in 0..8 {
            let reply = cluster.call(1, "spin", &key.to_string(), "loop", b"")?;
            ensure!(reply.code() == "guest-timeout", "{}", reply.text());
        }
        let has_run = |node| -> Result<bool> {
            let metrics = cluster.admin(node, "GET", "/metrics").send()?.ensure_ok()?.text();
            Ok(metrics.contains("shardloom_method_calls_total{workload=\"spin\""))
        };
        cluster.wait("the calls to be counted", WAIT_TIMEOUT, |_| {
            has_run(0)?.then_some(()).context("none is")
        })?;
        ensure!(!has_run(1)?, "the node of the other pool has run the guest");
        Ok(())
    });
}

#[test]
fn faulty_pool_function_fails_its_deploy_or_only_its_key() {
    with_cluster(options(1, 4), |cluster| {
        let deploy = format!("deploy {} --name shop --state-scope object --pool-function", guest("posted")?);
        check_fails(cluster, &format!("{deploy} {}", guest("drifting-pool-function")?), "deterministic")?;
        run(cluster, &format!("{deploy} {}", guest("faulty-pool-function")?))?;
        for key in ["trap", "loop"] {
            let reply = cluster.call(0, "shop", key, "add", b"1")?;
            ensure!(reply.code() == "shard-function-failed", "{}", reply.text());
        }
        call(cluster, "shop", "other", "add", "1")?;
        ensure!(run(cluster, "objects shop")?.trim() == "other");
        Ok(())
    });
}

#[test]
fn growth_fails_no_call_and_survives_restart() {
    with_cluster(options(3, 100), |cluster| {
        run(cluster, "pool create small --shards 3")?;
        let traffic = Traffic::deploy(cluster, &["a", "b", "s/a", "s/b"], &["--pool-prefix", "s/=small"])?;
        cluster.wait_until_settled(WAIT_TIMEOUT)?;
        let placement = |cluster: &Cluster| -> Result<BTreeSet<_>> {
            Ok(cluster.shards(0)?.into_iter().map(|shard| (shard.shard, shard.owner, shard.epoch)).collect())
        };
        let before = placement(cluster)?;
        let failures = traffic.during(|| {
            run(cluster, "pool create other --shards 40 --replicas 2")?;
            run(cluster, "pool set small --shards 6")?;
            cluster.wait_until_settled(WAIT_TIMEOUT)
        })?;
        ensure!(failures == 0, "{failures} calls failed");
        let after = placement(cluster)?;
        ensure!(after.len() == 146 && after.is_superset(&before), "{:?} moved", before.difference(&after));
        ensure!(run(cluster, "pools")?.contains("shop uses 3 of the 6 shards of small"));
        check_fails(cluster, "pool set small --shards 5", "shards")?;

        cluster.deploy("counter", "late", &["--pool", "other"])?;
        call(cluster, "late", "k", "add", "7")?;
        ensure!(shard_of(cluster, "late", "k")?.replicas.len() == 2);
        (0..3).try_for_each(|node| cluster.kill(node))?;
        (0..3).try_for_each(|node| cluster.restart(node))?;
        cluster.wait_until_served(WAIT_TIMEOUT)?;
        ensure!(call(cluster, "late", "k", "get", "")?.trim() == "7");
        traffic.verify(cluster)
    });
}

#[test]
fn unknown_pool_misplaces_nothing() {
    with_cluster(options(1, 4), |cluster| {
        let deploy = format!("deploy {} --name shop --state-scope object", guest("posted")?);
        check_fails(cluster, &format!("{deploy} --pool eu"), "there is no pool \"eu\"")?;
        check_fails(cluster, &format!("{deploy} --pool-function {}", guest("by-tenant")?), "pool-function")?;
        run(cluster, &format!("{deploy} --pool-function {}", guest("by-region")?))?;
        let error = call(cluster, "shop", "ada.eu", "add", "1").err().context("the call succeeded")?;
        ensure!(format!("{error:#}").contains("there is no pool"), "{error:#}");
        run(cluster, "pool create eu --shards 2")?;
        ensure!(call(cluster, "shop", "ada.eu", "add", "2")? == "2");
        ensure!(shard_of(cluster, "shop", "ada.eu")?.pool == "eu");
        check_fails(cluster, &format!("{deploy} --pool default"), "shardloom reshard")?;
        run(cluster, "pool create hot --shards 1")?;
        ensure!(
            run(cluster, "reshard shop --pool-prefix ada=hot")?
                .contains("1 object(s) from pool eu to pool hot")
        );
        run(cluster, &deploy)?;
        ensure!(call(cluster, "shop", "ada.eu", "get", "")? == "2");

        let keys = cluster.directory().join("keys.txt");
        fs::write(&keys, "ada.eu/1\nada.eu/2\nbob\n")?;
        let preview =
            run(cluster, &format!("pool-function try {} --keys {}", guest("by-region")?, keys.display()))?;
        ensure!(preview.lines().any(|line| line.split_whitespace().eq(["eu", "2", "ada.eu/1"])), "{preview}");
        Ok(())
    });
}

#[test]
fn restore_finds_pools_by_name() {
    with_cluster(options(1, 4), |source| {
        run(source, "pool create eu --shards 3")?;
        let traffic = Traffic::deploy(source, &["a", "eu/a", "eu/b", "eu/c"], &["--pool-prefix", "eu/=eu"])?;
        source.deploy("counter", "legacy", &["--pool", "eu"])?;
        call(source, "legacy", "k", "add", "7")?;
        traffic.during(|| Ok(()))?;
        let backup = back_up(source, "backup")?;
        with_cluster(options(1, 8), |target| {
            check_cli_fails(target, &["restore", &backup], "there is no pool \"eu\"")?;
            run(target, "pool create eu --shards 3")?;
            target.cli(&["restore", &backup])?;
            ensure!(shard_of(target, "shop", "eu/a")?.pool == "eu");
            ensure!(call(target, "legacy", "k", "get", "")?.trim() == "7");
            traffic.verify(target)
        });
        Ok(())
    });
}

#[test]
fn released_cluster_gets_pools_after_its_upgrade() {
    let released = artefacts::released_binary();
    with_cluster(
        released.and_then(|binary| Ok(ClusterOptions { binary: Some(binary), ..options(3, 8)? })),
        |cluster| {
            let traffic = Traffic::deploy(cluster, &["a", "b", "eu/a"], &[])?;
            traffic.during(|| {
                for node in 0..3 {
                    if node > 0 {
                        let create = cluster
                            .admin(0, "PUT", "/v1/pools/eu")
                            .json(&serde_json::json!({ "shard_count": 4 }));
                        let rejection = create.send()?.text();
                        ensure!(rejection.contains("format"), "{rejection}");
                        let component = guest("linked")?;
                        let deploy = cluster
                            .cli(&["deploy", &component, "--callers=open"])
                            .err()
                            .context("a new import was accepted")?;
                        ensure!(format!("{deploy:#}").contains("upgrade all nodes first"), "{deploy:#}");
                    }
                    cluster.terminate(node)?;
                    cluster.node_mut(node).binary = None;
                    cluster.restart(node)?;
                    cluster.wait_for_members(3, WAIT_TIMEOUT)?;
                    cluster.wait_until_served(WAIT_TIMEOUT)?;
                }
                cluster.wait_for_format_level()?;
                run(cluster, "pool create eu --shards 4")?;
                run(cluster, "reshard shop --pool-prefix eu/=eu").map(drop)
            })?;
            ensure!(shard_of(cluster, "shop", "eu/a")?.pool == "eu");
            traffic.verify(cluster)
        },
    );
}
