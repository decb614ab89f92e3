//! The CLI stays in one cluster if `--server` also names a node of another.

use anyhow::{Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::command_line::CommandLine;

const ADD: [&str; 6] = ["call", "w", "k", "--method=add", "--body", "1"];

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 1, ..ClusterOptions::new(1)? })
}

#[test]
fn commands_never_fail_over_to_another_cluster() {
    with_cluster(options(), |intended| {
        let other = Cluster::start_with(options()?)?;
        intended.deploy("counter", "w", &[])?;
        other.deploy("counter", "w", &[])?;
        let servers = [intended.urls(), other.urls()].concat();
        let both = CommandLine { servers, ..intended.command_line() };
        let id = format!("--cluster-id={}", intended.status(0)?.cluster_id);
        let token_file = intended.directory().join("token").display().to_string();
        std::fs::write(&token_file, intended.token())?;
        let home = intended.directory().join("home");
        let mut login = intended.cli_command(&["login", "--token-file", &token_file])?;
        ensure!(login.env("XDG_CONFIG_HOME", &home).output()?.status.success());
        ensure!(both.run(&ADD)?.trim() == "1");

        intended.kill(0)?;
        let mut with_id = both.command(&[&ADD[..], &[&id]].concat())?;
        with_id.env_remove("SHARDLOOM_ADMIN_TOKEN");
        let mut logged_in = both.command(&ADD)?;
        logged_in.env_remove("SHARDLOOM_ADMIN_TOKEN").env("XDG_CONFIG_HOME", &home);
        for mut command in [both.command(&ADD)?, with_id, logged_in] {
            let output = command.arg("--json").output()?;
            ensure!(String::from_utf8_lossy(&output.stderr).contains("wrong-cluster"), "{output:?}");
        }
        ensure!(other.call(0, "w", "k", "get", b"")?.text() == "0");

        // The same list works for a user of the other cluster.
        ensure!(CommandLine { servers: both.servers, ..other.command_line() }.run(&ADD)?.trim() == "1");
        Ok(())
    });
}
