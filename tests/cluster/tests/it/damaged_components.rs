//! A backup saves all state even if no node has an intact copy of a component.

use std::fs;

use anyhow::{Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

fn options() -> Result<ClusterOptions> {
    Ok(ClusterOptions { shards: 2, ..ClusterOptions::new(1)? })
}

/// Truncates the node's copy of a guest.
pub(crate) fn damage(cluster: &Cluster, guest: &str) -> Result<()> {
    let bytes = fs::read(artefacts::guest(guest)?)?;
    for entry in fs::read_dir(cluster.data_directories()[0].join("components"))? {
        let path = entry?.path();
        if fs::read(&path).is_ok_and(|stored| stored == bytes) {
            fs::remove_file(&path)?;
            return Ok(fs::write(&path, &bytes[..100])?);
        }
    }
    anyhow::bail!("the node has no copy of {guest}")
}

#[test]
fn backup_saves_the_intact_data() {
    with_cluster(options(), |cluster| {
        let workloads = [("counter", "intact"), ("posted", "damaged")];
        for (guest, name) in workloads {
            cluster.deploy(guest, name, &[])?;
            cluster.call(0, name, "k", "add", b"7")?.ensure_ok()?;
        }
        damage(cluster, "posted")?;
        let [backup, partial] =
            ["backup", "partial"].map(|name| cluster.directory().join(name).display().to_string());
        let output = cluster.cli_output(&["backup", &backup])?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && stderr.contains("has all state"), "{output:?}");
        let report = cluster.cli(&["backup", &partial, "--partial"])?;
        ensure!(report.contains("a component of damaged is damaged"), "{report}");

        let restored = Cluster::start_with(options()?)?;
        restored.cli(&["restore", &backup])?;
        restored.deploy("posted", "damaged", &[])?;
        for (_, name) in workloads {
            ensure!(restored.call(0, name, "k", "get", b"")?.text() == "7", "{name} has lost its state");
        }
        Ok(())
    });
}
