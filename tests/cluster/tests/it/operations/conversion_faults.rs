//! Kills `to-objects`, or deletes its directory, at each of its steps.

use anyhow::{Context, Result, ensure};
use shardloom_api::operations::OperationType;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::until;

use super::stepped::{DEADLINE, SteppedCommand};
use super::{
    directory, expect_value, hold, operation_id, release, run_suggested_commands, running_operations,
    with_shop,
};
use crate::backup::{back_up, check_cli_fails};

/// The first request after the command has created its directory.
const START: &str = "POST /v1/admin/operations";

/// Starts a conversion, and holds it this many requests after [`START`]. Returns `None` if it exits earlier.
fn hold_after(cluster: &Cluster, path: &str, requests: usize) -> Result<Option<SteppedCommand>> {
    let mut conversion = hold(cluster, &["to-objects", "shop", path], START)?;
    for _ in 0..requests {
        conversion.send()?;
        conversion.next_request()?;
    }
    Ok(conversion.next_request()?.map(|_| conversion))
}

fn expect_converted(cluster: &Cluster) -> Result<()> {
    let objects = cluster.cli(&["objects", "shop"])?;
    ensure!(objects.trim() == "ada", "{objects}");
    expect_value(cluster, "5")
}

#[test]
fn running_conversion_survives_a_deleted_directory() {
    with_shop(|cluster| {
        let original = back_up(cluster, "original")?;
        let path = directory(cluster, "by-shard");
        let (mut completed, mut failed) = (0, 0);
        for requests in 0.. {
            let Some(conversion) = hold_after(cluster, &path, requests)? else { break };
            // Another thread of the command may be creating a file.
            until("the directory to be deleted", DEADLINE, || Ok(std::fs::remove_dir_all(&path)?))?;
            let (code, stderr) = release(conversion)?;
            if code == Some(0) {
                completed += 1;
                expect_value(cluster, "5")?;
                cluster.cli(&["restore", &original, "--workload", "shop"])?;
            } else {
                failed += 1;
                let id = operation_id(cluster, OperationType::ToObjects).context(stderr.clone())?;
                ensure!(stderr.contains(&format!("abort {id}`, which redeploys")), "{stderr}");
                cluster.cli(&["operations", "abort", &id])?;
                expect_value(cluster, "5")?;
            }
        }
        ensure!(completed > 0 && failed > 0, "{completed} conversions completed, and {failed} failed");
        Ok(())
    });
}

#[test]
fn killed_conversion_can_be_repeated() {
    with_shop(|cluster| {
        let original = back_up(cluster, "original")?;
        for requests in 0.. {
            let path = directory(cluster, &format!("killed-{requests}"));
            let Some(mut conversion) = hold_after(cluster, &path, requests)? else { break };
            conversion.kill()?;
            let output = cluster.cli_output(&["to-objects", "shop", &path])?;
            let stderr = String::from_utf8(output.stderr)?;
            ensure!(output.status.success() || stderr.contains("already uses object scope"), "{stderr}");
            expect_converted(cluster)?;
            cluster.cli(&["restore", &original, "--workload", "shop"])?;
        }
        Ok(())
    });
}

#[test]
fn advice_to_change_patterns_keeps_the_state() {
    with_shop(|cluster| {
        let original = back_up(cluster, "original")?;
        let (mut while_reading, mut while_replacing) = (0, 0);
        for requests in 0.. {
            let path = directory(cluster, &format!("killed-{requests}"));
            let Some(mut conversion) = hold_after(cluster, &path, requests)? else { break };
            conversion.kill()?;
            let convert = |path: &str| cluster.cli_output(&["to-objects", "shop", path, "--row", "{key}"]);
            let stderr = String::from_utf8(convert(&path)?.stderr)?;
            if let Some((_, advice)) = stderr.split_once("To change") {
                match running_operations(cluster)?.iter().any(|operation| operation.replaces_state) {
                    true => while_replacing += 1,
                    false => while_reading += 1,
                }
                run_suggested_commands(cluster, advice)?;
                let output = convert(&format!("{path}-again"))?;
                ensure!(output.status.success(), "{stderr}{}", String::from_utf8(output.stderr)?);
            }
            expect_converted(cluster).context(stderr)?;
            cluster.cli(&["restore", &original, "--workload", "shop"])?;
        }
        ensure!(
            while_reading > 0 && while_replacing > 0,
            "kills per phase: {while_reading}, {while_replacing}"
        );
        Ok(())
    });
}

#[test]
fn repeated_conversion_joins_a_delayed_start() {
    with_shop(|cluster| {
        cluster.deploy("scripted", "other", &[])?;
        let path = directory(cluster, "by-shard");
        let arguments = ["to-objects", "shop", &path];
        // A kill can also leave part of a plan.
        std::fs::create_dir(&path)?;
        std::fs::write(format!("{path}/to-objects.json"), "{")?;
        let mut killed = hold(cluster, &arguments, START)?;
        killed.kill()?;
        check_cli_fails(cluster, &["to-objects", "other", &path], "belongs to a conversion of shop")?;
        check_cli_fails(cluster, &["backup", &path], "is not empty")?;

        let repeated = hold(cluster, &arguments, START)?;
        killed.send()?;
        killed.receive()?;
        operation_id(cluster, OperationType::ToObjects)?;
        let (code, stderr) = release(repeated)?;
        ensure!(code == Some(0), "{stderr}");
        expect_converted(cluster)
    });
}
