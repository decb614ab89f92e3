//! Deploys through any node, and the rejection of invalid components.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, DEPLOY_TIMEOUT, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts, raw};

/// An empty core module: only the magic number and version.
const CORE_MODULE: [u8; 8] = [0, b'a', b's', b'm', 1, 0, 0, 0];
/// A digest that matches no component.
const NO_DIGEST: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Writes a file to deploy into the cluster's directory.
fn write_file(cluster: &Cluster, name: &str, bytes: &[u8]) -> Result<PathBuf> {
    let path = cluster.directory().join(name);
    std::fs::write(&path, bytes)?;
    Ok(path)
}

/// Runs a deploy that must fail, and returns its stderr.
fn deploy_error(cluster: &Cluster, path: &std::path::Path) -> Result<String> {
    let output = cluster.cli_output(&["deploy", &path.display().to_string(), "--name", "bad"])?;
    ensure!(!output.status.success(), "the deploy of {} succeeded", path.display());
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Checks that all nodes are alive, that the original workload works on each, and that no other workload
/// exists.
fn check_unchanged(cluster: &mut Cluster) -> Result<()> {
    let workloads: Vec<Value> = cluster.admin(0, "GET", "/v1/workloads").send()?.ensure_ok()?.json()?;
    ensure!(workloads.len() == 1 && workloads[0]["name"] == "words", "{workloads:?}");
    for index in 0..cluster.size() {
        cluster.node_mut(index).check_alive()?;
        cluster.call(index, "words", "still", "get", b"")?.ensure_ok()?;
    }
    Ok(())
}

/// Returns the compiled code files of node 0.
fn compiled_files(cluster: &Cluster) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(cluster.node(0).data_directory().join("components"))?;
    let paths = files.map(|file| Ok(file?.path())).collect::<Result<Vec<PathBuf>>>()?;
    Ok(paths.into_iter().filter(|path| path.extension().is_some_and(|end| end == "native")).collect())
}

#[test]
fn readiness_waits_for_recompilation() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let guests = ["word-count", "kv", "counter", "echo", "scripted", "faulty"];
        guests.iter().try_for_each(|guest| cluster.deploy(guest, guest, &[]))?;
        cluster.terminate(0)?;
        // Simulate an upgrade to a build with a different compiler.
        compiled_files(cluster)?.iter().try_for_each(std::fs::remove_file)?;
        cluster.restart(0)?;
        cluster.wait("the node to be ready", DEPLOY_TIMEOUT, |cluster| {
            cluster.request(0, "GET", "/readyz").send()?.ensure_ok().map(drop)
        })?;
        let ready = compiled_files(cluster)?.len();
        ensure!(ready == guests.len(), "the node is ready with {ready} of {} components", guests.len());
        Ok(())
    });
}

#[test]
fn invalid_components_are_rejected() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("word-count", "words", &[])?;

        let stderr = deploy_error(cluster, &write_file(cluster, "core.wasm", &CORE_MODULE)?)?;
        ensure!(stderr.contains("module") && stderr.contains("component"), "a core module: {stderr}");
        let stderr = deploy_error(cluster, &write_file(cluster, "garbage.wasm", b"this is no wasm at all")?)?;
        ensure!(stderr.contains("component"), "garbage: {stderr}");
        let stderr = deploy_error(cluster, &artefacts::guest("needs-clock")?)?;
        ensure!(stderr.contains("shardloom:needs-clock/clock"), "the import is not named: {stderr}");
        let component = std::fs::read(artefacts::guest("word-count")?)?;
        deploy_error(cluster, &write_file(cluster, "half.wasm", &component[..component.len() / 2])?)?;
        let stderr = deploy_error(cluster, &artefacts::guest("by-tenant")?)?;
        ensure!(!stderr.is_empty(), "no error for a shard function deployed as a handler");
        check_unchanged(cluster)
    });
}

#[test]
fn content_identifies_a_component_whatever_its_name() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let component = std::fs::read(artefacts::guest("echo")?)?;
        for stem in ["app", "shardloom", "wrangler"] {
            for extension in ["", ".wasm", ".js", ".go", ".py", ".toml", ".json"] {
                let name = format!("{stem}{extension}");
                let stderr = deploy_error(cluster, &write_file(cluster, &name, b"export default {};")?)?;
                ensure!(stderr.contains("pass the directory"), "source code in {name}: {stderr}");
                let path = write_file(cluster, &name, &component)?;
                let output = cluster.cli_output(&["deploy", &path.display().to_string(), "--name", "app"])?;
                ensure!(output.status.success(), "a component in {name}: {output:?}");
            }
        }
        Ok(())
    });
}

#[test]
fn component_can_come_from_a_pipe() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let mut deploy = cluster.cli_command(&["deploy", "/dev/stdin", "--name", "app"])?;
        // The second deploy is compared with the first.
        for guest in ["echo", "counter"] {
            let mut child = deploy.stdin(Stdio::piped()).spawn()?;
            child.stdin.take().unwrap().write_all(&std::fs::read(artefacts::guest(guest)?)?)?;
            let output = child.wait_with_output()?;
            ensure!(output.status.success(), "{guest}: {output:?}");
        }
        Ok(())
    });
}

#[test]
fn upload_must_match_length_and_digest() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let component = std::fs::read(artefacts::guest("faulty")?)?;
        let path = format!("/v1/components/{NO_DIGEST}");

        let reply = cluster.admin(1, "PUT", &path).body(component.clone()).timeout(DEPLOY_TIMEOUT).send()?;
        ensure!((400..500).contains(&reply.status), "wrong digest: {} {}", reply.status, reply.text());
        let head = format!(
            "PUT {path} HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {}\r\ncontent-length: {}\r\n\r\n",
            cluster.token(),
            component.len() + 1_000_000
        );
        // Send less than the declared length, then drop the connection.
        raw::send(cluster.node(0).addresses.http, head.as_bytes(), 5_000, Duration::from_secs(2))?;
        let reply = cluster.put_workload(0, "bad", NO_DIGEST)?;
        ensure!((400..500).contains(&reply.status), "unknown digest: {} {}", reply.status, reply.text());
        let reply = cluster.admin(0, "PUT", "/v1/components/not-a-digest").body(component).send()?;
        ensure!((400..500).contains(&reply.status), "no digest: {} {}", reply.status, reply.text());
        check_unchanged(cluster)
    });
}

#[test]
fn new_node_runs_existing_workloads() {
    with_cluster(ClusterOptions::new(2), |cluster| {
        cluster.deploy("word-count", "words", &[])?;
        let new_node = cluster.join()?;
        cluster.wait_for_members(3, Duration::from_secs(60))?;
        let id = cluster.id_of(new_node)?;
        cluster.wait("the new node to run calls", Duration::from_secs(60), |cluster| {
            let shards = cluster.shards(0)?;
            ensure!(
                shards.iter().any(|shard| shard.owner.as_ref() == Some(&id)),
                "the new node owns no shards"
            );
            let has_answered = (0..200).any(|key| {
                let reply = cluster
                    .call(new_node, "words", &format!("k{key}"), "", b"")
                    .and_then(|reply| reply.ensure_ok());
                reply.ok().and_then(|reply| reply.owner_and_epoch()).is_some_and(|stamp| stamp.node == id)
            });
            ensure!(has_answered, "the new node has served no calls");
            Ok(())
        })
    });
}
