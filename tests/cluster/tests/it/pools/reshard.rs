//! `shardloom reshard` on a running workload.

use std::process::Stdio;

use anyhow::{Result, ensure};
use shardloom_api::operations::OperationList;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::live::socket::Socket;
use shardloom_harness::live::{LiveLoad, WORKLOAD};

use super::traffic::Traffic;
use super::{OBJECT_SCOPE, WAIT_TIMEOUT, call, check_fails, guest, options, run, shard_of};
use crate::backup::back_up;
use crate::sockets::next_message;

const TENANTS: [&str; 6] = ["acme:1", "acme:2", "acme:3", "b", "c", "d"];
/// Enough timers that some are due before, during and after a reshard.
const TIMERS: usize = 40;

#[test]
fn writes_and_messages_stay_in_order() {
    with_cluster(options(3, 8), |cluster| {
        let traffic = Traffic::deploy(cluster, &TENANTS, &[])?;
        traffic.during(|| {
            run(cluster, "pool create acme --shards 1")?;
            for command in [
                "reshard shop --pool-prefix acme:=acme --dry-run",
                "reshard shop --pool-prefix acme:=acme",
                "pool set default --shards 256",
                "reshard ledger",
                "reshard shop",
                &format!("reshard ledger --shard-function {}", guest("by-tenant")?),
            ] {
                println!("{}", run(cluster, command)?);
                traffic.wait_for_rounds()?;
            }
            Ok(())
        })?;
        traffic.verify(cluster)?;
        ensure!(shard_of(cluster, "shop", "acme:1")?.pool == "acme");
        ensure!(shard_of(cluster, "ledger", "acme:1")?.shard == shard_of(cluster, "ledger", "acme:2")?.shard);
        ensure!(run(cluster, "reshard shop")?.contains("already has this layout, with 257"));
        Ok(())
    });
}

#[test]
fn timers_sockets_and_idempotency_records_survive() {
    with_cluster(options(3, 4), |cluster| {
        run(cluster, "pool create other --shards 16")?;
        cluster.deploy("timed", "rooms", &[&OBJECT_SCOPE[..], &["--history", "1h"]].concat())?;
        LiveLoad::deploy(cluster)?;
        let open = |node: usize| {
            let mut socket = Socket::open(cluster.node(node).addresses.http, "hall", "*")?;
            next_message(&mut socket).map(|_| socket)
        };
        let (mut speaker, mut listener) = (open(1)?, open(2)?);
        let mut speak = |number: usize| {
            speaker.send("hello")?;
            let event = next_message(&mut listener)?;
            ensure!(event == format!("{number} hello"), "received {event:?} instead of event {number}");
            Ok(())
        };
        speak(1)?;
        run(cluster, &format!("reshard {WORKLOAD} --pool other"))?;
        speak(2)?;

        let once = |key: &str, method: &str| {
            let request = cluster.request(0, "POST", &call_path("rooms", key, method));
            anyhow::Ok(request.header("idempotency-key", "once").body("5").send()?.ensure_ok()?.text())
        };
        ensure!(once("paid", "add")? == "5");
        for number in 0..TIMERS {
            call(cluster, "rooms", &number.to_string(), "set", &format!("once +{} add 10", number * 50))?;
        }
        let history = run(cluster, "history rooms paid")?;
        run(cluster, "reshard rooms --pool other")?;
        ensure!(once("paid", "add")? == "5" && call(cluster, "rooms", "paid", "get", "")? == "5");
        ensure!(run(cluster, "history rooms paid")?.lines().count() >= history.lines().count());
        cluster.wait("all timers to run", WAIT_TIMEOUT, |cluster| {
            ensure!(run(cluster, "timers rooms")?.trim() == "no timers");
            Ok(())
        })?;
        for number in 0..TIMERS {
            let total = call(cluster, "rooms", &number.to_string(), "get", "")?;
            ensure!(total == "10", "{number} has {total}");
        }
        Ok(())
    });
}

fn is_resharding(cluster: &Cluster, node: usize) -> Result<bool> {
    let list: OperationList =
        cluster.admin(node, "GET", "/v1/admin/operations").send()?.ensure_ok()?.json()?;
    Ok(list.operations.iter().any(|operation| operation.ended_at.is_none()))
}

#[test]
fn killed_node_leaves_one_layout() {
    with_cluster(options(3, 8), |cluster| {
        run(cluster, "pool create other --shards 12")?;
        let traffic = Traffic::deploy(cluster, &TENANTS, &[])?;
        // Node 0 coordinates, and some node leads.
        traffic.during(|| {
            for victim in 0..3 {
                let pool = if shard_of(cluster, "shop", "b")?.pool == "other" { "default" } else { "other" };
                let mut command = cluster.cli_command(&["reshard", "shop", "--pool", pool])?;
                let mut command = command.stdout(Stdio::null()).spawn()?;
                while !is_resharding(cluster, victim)? && command.try_wait()?.is_none() {}
                cluster.kill(victim)?;
                let has_succeeded = command.wait()?.success();
                traffic.wait_for_rounds()?;
                println!("node {victim} was killed, and the command succeeded: {has_succeeded}");
                ensure!(!has_succeeded || shard_of(cluster, "shop", "b")?.pool == pool);
                cluster.restart(victim)?;
                cluster.wait_for_members(3, WAIT_TIMEOUT)?;
                cluster.wait_until_settled(WAIT_TIMEOUT)?;
            }
            Ok(())
        })?;
        traffic.verify(cluster)
    });
}

#[test]
fn failed_reshard_keeps_the_old_layout() {
    with_cluster(options(1, 16), |cluster| {
        run(cluster, "pool create tiny --shards 1")?;
        cluster.deploy("posted", "shop", &[&OBJECT_SCOPE[..], &["--limit", "state_bytes=8000"]].concat())?;
        cluster.deploy("counter", "legacy", &[])?;
        let keys = Vec::from_iter((0..12).map(|number| format!("tenant-{number}.mars")));
        let line = "x".repeat(1_000);
        keys.iter().try_for_each(|key| call(cluster, "shop", key, "note", &line).map(drop))?;
        for (command, expected) in [
            ("reshard shop --pool tiny", "state_bytes"),
            ("reshard shop --pool mars", "there is no pool"),
            (&format!("reshard shop --pool-function {}", guest("by-region")?), "there is no pool"),
            ("reshard legacy --pool tiny", "to-objects"),
        ] {
            check_fails(cluster, command, expected)?;
        }
        for key in &keys {
            ensure!(call(cluster, "shop", key, "notes", "")?.trim() == line);
            call(cluster, "shop", key, "add", "1")?;
        }
        Ok(())
    });
}

#[test]
fn older_backup_is_restored_into_the_current_pools() {
    with_cluster(options(1, 4), |cluster| {
        run(cluster, "pool create eu --shards 3")?;
        let traffic = Traffic::deploy(cluster, &TENANTS, &[])?;
        traffic.during(|| Ok(()))?;
        let backup = back_up(cluster, "backup")?;
        run(cluster, "reshard shop --pool eu")?;
        call(cluster, "shop", "b", "note", "later")?;
        cluster.cli(&["restore", &backup, "--workload", "shop", "--workload", "ledger"])?;
        ensure!(shard_of(cluster, "shop", "b")?.pool == "eu");
        run(cluster, "undeploy shop")?;
        cluster.cli(&["restore", &backup, "--workload", "shop", "--workload", "ledger"])?;
        ensure!(shard_of(cluster, "shop", "b")?.pool == "eu");
        traffic.verify(cluster)
    });
}
