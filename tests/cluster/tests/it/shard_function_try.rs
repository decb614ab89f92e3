//! `shardloom shard-function try`.

use std::fs;
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::with_cluster;
use shardloom_harness::{ClusterOptions, artefacts};

/// Tries a sample function on 16 shards, without a cluster.
fn try_on_file(guest: &str, contents: &str, flags: &[&str]) -> Result<Output> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, contents)?;
    let mut command = Command::new(artefacts::binary()?);
    command.args(["shard-function", "try", "--shards", "16", "--keys"]).arg(file.path());
    Ok(command.arg(artefacts::guest(guest)?).args(flags).output()?)
}

#[test]
fn reports_skew_and_failures() -> Result<()> {
    let rows: String = (1..=200).map(|number| format!("{number};\"user-{number}\"\r\n\r\n")).collect();
    let table = format!("\u{feff}Number;Customer\r\n{rows}");
    for (function, is_skewed) in [("by-range", true), ("by-tenant", false)] {
        let output = try_on_file(function, &table, &["--column", "customer"])?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success() && text.starts_with("200 key(s) on 16 shard(s)"), "{output:?}");
        ensure!(text.contains("warning: heavy skew") == is_skewed, "{text}");
    }
    let output = try_on_file("faulty-shard-function", "fine\ntrap\nloop\nfine\n", &["--json"])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(output.status.code() == Some(1) && report["keys"] == 3, "{output:?}");
    ensure!(report["failures"]["count"] == 2 && report["keys_per_shard"][0] == 1, "{report}");
    Ok(())
}

#[test]
fn counts_objects_that_would_move() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        let function = artefacts::guest("by-tenant")?.display().to_string();
        cluster.deploy("timed", "w", &["--state-scope", "object", "--shard-function", &function])?;
        cluster.deploy("timed", "hashed", &["--state-scope", "object"])?;
        let mut moved = 0;
        for number in 0..20 {
            // Half of the objects have only a timer.
            let (method, body) = [("add", "1"), ("set", "later +3600000 add 1")][number % 2];
            let shard = |name| {
                let reply =
                    cluster.call(0, name, &format!("t{}:{number}", number % 3), method, body.as_bytes())?;
                anyhow::Ok(reply.ensure_ok()?.owner_and_epoch().map(|stamp| stamp.shard))
            };
            moved += u64::from(shard("w")? != shard("hashed")?);
        }
        for (candidate, expected) in [("built-in", moved), (function.as_str(), 0)] {
            let output = cluster.cli(&["shard-function", "try", candidate, "--workload", "w", "--json"])?;
            let report: Value = serde_json::from_str(&output)?;
            ensure!(report["keys"] == 20 && report["moved"]["count"] == expected, "{expected}: {report}");
        }
        Ok(())
    });
}
