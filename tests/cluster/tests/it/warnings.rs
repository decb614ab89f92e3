//! Commands say what they will lose, also to a script.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts, until};

fn with_nodes(nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(
        ClusterOptions::new(nodes).map(|options| ClusterOptions { shards: 2, ..options }),
        |cluster| test(cluster),
    );
}

fn expect_warning(cluster: &Cluster, command: &[&str], expected: &str) -> Result<String> {
    let output = cluster.cli_output(command)?;
    let warnings = String::from_utf8(output.stderr)?;
    ensure!(output.status.success() && warnings.contains(expected), "{command:?}: {warnings}");
    Ok(warnings)
}

/// Writes the `timed` guest with a list of methods, and returns its path.
fn declaring(cluster: &Cluster, methods: &[&str]) -> Result<String> {
    let section = format!("\x11shardloom-methods{methods:?}");
    let path = cluster.directory().join(methods.concat()).with_extension("wasm");
    fs::write(
        &path,
        [&fs::read(artefacts::guest("timed")?)?[..], &[0, section.len() as u8], section.as_bytes()].concat(),
    )?;
    Ok(path.display().to_string())
}

#[test]
fn every_version_change_names_removed_methods_with_pending_calls() {
    with_nodes(1, |cluster| {
        let (full, reduced) = (declaring(cluster, &["set", "add", "get"])?, declaring(cluster, &["set"])?);
        cluster.cli(&["deploy", &full, "--name=w"])?;
        cluster.cli(&["pause", "w"])?;
        for key in ["ada", "bob"] {
            cluster.call(0, "w", key, "set", b"later +600000 add 1")?.ensure_ok()?;
        }
        cluster.cli(&["send", "w", "ada", "add", "--body", "1"])?;
        let check = |command: &[&str]| {
            let warnings =
                expect_warning(cluster, command, "2 timer(s) and 1 message(s) of w wait for \"add\"")?;
            ensure!(!warnings.contains("\"get\""), "{warnings}");
            Ok(())
        };
        check(&["deploy", &reduced, "--name=w", "--canary=50%"])?;
        check(&["promote", "w"])?;
        cluster.cli(&["deploy", &full, "--name=w"])?;
        check(&["rollback", "w"])
    });
}

#[test]
fn destructive_commands_warn_scripts() {
    with_nodes(1, |cluster| {
        let [backup, conversion] =
            ["backup", "conversion"].map(|name| cluster.directory().join(name).display().to_string());
        cluster.deploy("counter", "w", &[])?;
        cluster.deploy("posted", "sender", &["--grant=call:w"])?;
        cluster.cli(&["backup", &backup])?;
        for (command, warning) in [
            (&["restore", &backup, "--workload=w"][..], "will be replaced from the backup"),
            (&["to-objects", "w", &conversion], "stays offline"),
            (&["erase", "w", "ada", "--if-exists"], "permanently erases"),
            (&["undeploy", "sender", "--delete-state"], "yet to deliver"),
            (&["settings", "set", "replicas=1"], "deletes 2 of 3 replicas"),
            (&["repair", "shards", "--unavailable", "--accept-data-loss"], "earlier values"),
        ] {
            expect_warning(cluster, command, warning)?;
        }
        Ok(())
    });
}

#[test]
fn restore_does_not_pass_for_a_deploy() {
    with_nodes(1, |cluster| {
        let version = || {
            anyhow::Ok(
                cluster.admin(0, "GET", "/v1/workloads/w").send()?.json::<Value>()?["versions"][0].take(),
            )
        };
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.deploy("counter", "w", &[])?;
        ensure!(version()?["deployed_at_is_latest"].is_null());
        cluster.cli(&["backup", &backup])?;
        cluster.cli(&["restore", &backup, "--workload=w"])?;
        ensure!(version()?["deployed_at_is_latest"] == true);
        Ok(())
    });
}

#[test]
fn deploy_skips_only_nodes_that_are_down() {
    with_nodes(3, |cluster| {
        let guest = artefacts::guest("counter")?.display().to_string();
        cluster.cli(&["deploy", &guest])?;
        let id = cluster.id_of(2)?;
        cluster.kill(2)?;
        cluster.wait_until_served(READY_TIMEOUT)?;
        expect_warning(cluster, &["deploy", &guest], &id)?;
        cluster.restart(2)?;
        until("the node to be ready", READY_TIMEOUT, || {
            cluster.request(2, "GET", "/readyz").send()?.ensure_ok()
        })?;
        let deployed = cluster.cli(&["deploy", &guest, "--server", &cluster.url(1, "")])?;
        ensure!(deployed.contains("confirmed by 3"), "{deployed}");
        Ok(())
    });
}

#[test]
fn copy_of_a_node_never_reports_the_address_of_the_original() {
    with_nodes(1, |cluster| {
        cluster.terminate(0)?;
        cluster.change_addresses(0, 1)?;
        cluster.restart(0)?;
        let status = cluster.wait("the first status", READY_TIMEOUT, |cluster| cluster.status(0))?;
        ensure!(status.nodes[0].http == cluster.node(0).addresses.http.to_string());
        Ok(())
    });
}
