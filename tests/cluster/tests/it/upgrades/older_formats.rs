//! A cluster's behaviour without a feature, while its format level is too low for that feature.

use anyhow::{Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

use super::wait_for_level;
use crate::backup::back_up;

/// Runs a test on a cluster that stays at a format level.
fn at_level(level: u64, nodes: usize, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    let options = || {
        Ok(ClusterOptions { binary: Some(artefacts::binary_at_level(level)?), ..ClusterOptions::new(nodes)? })
    };
    with_cluster(options(), |cluster| {
        wait_for_level(cluster, level)?;
        test(cluster)
    });
}

#[test]
fn old_write_limits_apply() {
    at_level(6, 1, |cluster| {
        cluster.deploy("scripted", "w", &[])?;
        let script = |script: &str| cluster.call(0, "w", "a", "", script.as_bytes());
        let rows = |count| (0..count).map(|row| format!("set-bytes row-{row} 40000\n")).collect::<String>();
        script(&rows(25))?.ensure_ok()?;
        for extra_script in [rows(27), "set-bytes row 50000".to_owned()] {
            let rejection = script(&extra_script)?.text();
            ensure!(rejection.contains("until all nodes are upgraded, a value"), "{rejection}");
        }
        let stored_text = script("get row-26\nget row")?.text();
        ensure!(stored_text == "none\nnone\n", "{stored_text}");
        Ok(())
    });
}

#[test]
fn queries_are_rejected() {
    at_level(8, 1, |cluster| {
        cluster.deploy("counter", "w", &[])?;
        let rejection = cluster.request(0, "GET", "/v1/call/w/a?method=get").send()?;
        ensure!(rejection.status == 409 && rejection.text().contains("level 9"), "{}", rejection.text());
        Ok(())
    });
}

#[test]
fn sql_command_names_the_format_level() {
    at_level(9, 1, |cluster| {
        cluster.deploy("counter", "w", &["--state-scope", "object"])?;
        for flags in [&["SELECT 1"][..], &["--write", "CREATE TABLE t(a)"], &["--export", "-"]] {
            let output = cluster.cli_output(&[&["sql", "w", "a"], flags].concat())?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success() && error.contains("requires format level 10"), "{error}");
        }
        Ok(())
    });
}

#[test]
fn streamed_requests_redirect_to_owner() {
    at_level(7, 3, |cluster| {
        cluster.deploy("web-stream", "files", &["--key-from", "header:x-key", "--stream"])?;
        let path = "/w/files/count?a=b%20c";
        cluster.wait(
            "one node to serve the call, and the others to name that node",
            super::WAIT_TIMEOUT,
            |cluster| {
                let send =
                    |node| cluster.request(node, "POST", path).header("x-key", "a").body("12345").send();
                let replies = (0..3).map(send).collect::<Result<Vec<_>>>()?;
                let (ok_replies, other_replies): (Vec<_>, Vec<_>) =
                    replies.iter().partition(|reply| reply.status == 200);
                ensure!(ok_replies.len() == 1 && ok_replies[0].text() == "5", "{replies:?}");
                let owner = cluster.url(cluster.index_of(ok_replies[0].header("shardloom-node"))?, path);
                ensure!(
                    other_replies
                        .iter()
                        .all(|reply| reply.status == 307 && reply.header("location") == owner),
                    "{other_replies:?}"
                );
                Ok(())
            },
        )
    });
}

#[test]
fn level_9_restores_an_object_in_one_request() {
    at_level(9, 1, |cluster| {
        cluster.deploy("scripted", "w", &["--state-scope", "object"])?;
        let run = |script: &str| cluster.call(0, "w", "ada", "", script.as_bytes())?.ensure_ok();
        // At level 10, an object of this size is restored in parts.
        run("set-bytes photo 3000000")?;
        let backup = back_up(cluster, "saved")?;
        run("delete photo")?;
        cluster.cli(&["restore", &backup, "--workload", "w", "--key", "ada"])?;
        ensure!(run("get photo")?.text() == "3000000 bytes\n");
        Ok(())
    });
}
