//! Workload secrets on real disks. They are never stored in plaintext, and guests can read them on every
//! node.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

use crate::backup::back_up;

/// The secret, which must not appear in any file.
const VALUE: &str = "correct horse battery staple";
/// The key file in a data directory.
const KEYS: &str = "secrets.keys";
/// The time allowed for a node to restart and fetch the keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(40);

/// Checks that guests on every shard can read the secret.
fn check_readable(cluster: &Cluster) -> Result<()> {
    for key in 0..32 {
        let config = cluster.call(0, "vault", &key.to_string(), "config", b"")?.ensure_ok()?.text();
        ensure!(config == format!("password={VALUE} true\n"), "{config}");
    }
    Ok(())
}

fn check_no_plaintext(directory: &Path) -> Result<()> {
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            check_no_plaintext(&path)?;
            continue;
        }
        let bytes = fs::read(&path)?;
        let is_here = bytes.windows(VALUE.len()).any(|window| window == VALUE.as_bytes());
        ensure!(!is_here, "{} contains the secret in plaintext", path.display());
    }
    Ok(())
}

#[test]
fn secret_is_encrypted_and_readable_everywhere() {
    with_cluster(ClusterOptions::new(3), |cluster| {
        let file = cluster.directory().join("value");
        fs::write(&file, format!("{VALUE}\r\n"))?;
        cluster.cli(&["secrets", "set", "vault", "password", "--file", &file.display().to_string()])?;
        fs::remove_file(&file)?;
        cluster.deploy("faulty", "vault", &[])?;
        check_readable(cluster)?;
        let listing = cluster.cli(&["secrets", "list", "vault"])?;
        ensure!(listing.contains("password") && !listing.contains(VALUE), "{listing}");
        let backup = cluster.directory().join("backup");
        cluster.cli(&["backup", &backup.display().to_string()])?;
        ensure!(!cluster.logs().contains(VALUE), "a log contains the secret");

        // Stop the nodes, so that the databases are closed during the search.
        for index in 0..3 {
            cluster.terminate(index)?;
        }
        check_no_plaintext(cluster.directory())?;
        let data = cluster.data_directories();
        ensure!(data.iter().all(|directory| directory.join(KEYS).exists()), "a node has no key");
        fs::remove_file(data[1].join(KEYS))?;
        fs::remove_file(data[1].join("secrets.keys.copy"))?;
        for index in 0..3 {
            cluster.restart(index)?;
        }
        cluster.wait_until_served(FETCH_TIMEOUT)?;
        check_readable(cluster)?;

        let new_node = cluster.join()?;
        let directories_to_check = [data[1].clone(), cluster.data_directories()[new_node].clone()];
        cluster.wait("the keys on every node", FETCH_TIMEOUT, |_| {
            directories_to_check.iter().try_for_each(|directory| {
                let keys = fs::read_to_string(directory.join(KEYS))?;
                ensure!(keys.lines().count() == 1, "{keys:?}");
                Ok(())
            })
        })
    });
}

#[test]
fn restored_workload_waits_for_its_secrets() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let file = cluster.directory().join("value").display().to_string();
        fs::write(&file, VALUE)?;
        let set = |cluster: &Cluster, name| cluster.cli(&["secrets", "set", "vault", name, "--file", &file]);
        set(cluster, "password")?;
        set(cluster, "unused")?;
        cluster.deploy("faulty", "vault", &[])?;
        let backup = back_up(cluster, "backup")?;
        for flags in [&[][..], &["--workload", "vault"]] {
            with_cluster(ClusterOptions::new(1), |copy| {
                copy.cli(&[&["restore", &backup], flags].concat())?;
                ensure!(copy.cli(&["secrets", "list", "vault"])?.matches("missing").count() == 2);
                let check_rejected = |name: &str| {
                    let advice = format!("shardloom secrets set vault {name}");
                    let reply = copy.call(0, "vault", "ada", "config", b"")?;
                    ensure!(reply.status == 503 && reply.text().contains(&advice), "{}", reply.text());
                    ensure!(copy.status(0)?.warnings.iter().any(|warning| warning.contains(&advice)));
                    Ok(())
                };
                check_rejected("password")?;
                // A deploy must not start the workload either.
                copy.deploy("faulty", "vault", &[])?;
                set(copy, "password")?;
                check_rejected("unused")?;
                copy.cli(&["secrets", "remove", "vault", "unused"])?;
                check_readable(copy)
            });
        }
        Ok(())
    });
}
