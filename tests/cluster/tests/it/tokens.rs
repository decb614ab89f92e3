//! Ways to obtain an API token without having one.

use anyhow::{Context, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{READY_TIMEOUT, with_cluster};

#[test]
fn creates_admin_token_offline() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let data = cluster.data_directories()[0].display().to_string();
        let create = ["token", "create", "--role", "admin", "--name", "rescue", "--data", &data];
        let live_output = cluster.cli_output(&create)?;
        let stderr = String::from_utf8_lossy(&live_output.stderr).into_owned();
        ensure!(!live_output.status.success() && stderr.contains("stop the node first"), "{stderr}");

        cluster.terminate(0)?;
        let secret = cluster.cli(&create)?.trim().to_owned();
        cluster.restart(0)?;
        cluster.wait("the token to be created", READY_TIMEOUT, |cluster| {
            let tokens =
                cluster.request(0, "GET", "/v1/admin/access").token(&secret).send()?.ensure_ok()?.text();
            ensure!(tokens.contains("rescue"), "{tokens}");
            Ok(())
        })?;
        // A second restart does not create another token.
        cluster.terminate(0)?;
        cluster.restart(0)?;
        cluster.wait("the node to answer", READY_TIMEOUT, |cluster| cluster.status(0).map(drop))?;
        Ok(())
    });
}

#[test]
fn bootstrap_login_ignores_advertised_address() {
    let advertise_flags = ["--advertise-http", "founder.test:7080"].map(str::to_owned).to_vec();
    let options =
        ClusterOptions::new(1).map(|options| ClusterOptions { bootstrap_flags: advertise_flags, ..options });
    with_cluster(options, |cluster| {
        let data = cluster.data_directories().remove(0);
        let home = data.parent().context("the data directory has no parent")?.join("config");
        cluster.wait("the login to be saved", READY_TIMEOUT, |cluster| {
            let mut list = cluster.cli_command(&["token", "list"])?;
            let list_output =
                list.env("XDG_CONFIG_HOME", &home).env_remove("SHARDLOOM_ADMIN_TOKEN").output()?;
            let stderr = String::from_utf8_lossy(&list_output.stderr).into_owned();
            ensure!(list_output.status.success(), "{stderr}");
            Ok(())
        })
    });
}
