//! Backups of one application in a bucket.

use anyhow::{Result, ensure};

use super::{URL, with_bucket};

#[test]
fn application_has_its_own_prefix_and_only_its_rows() -> Result<()> {
    with_bucket(1, |operator| {
        let (cluster, own) = (operator.cluster, "s3://backups/shop");
        let add = |name, amount: &str| cluster.cli(&["call", name, "a", "--method=add", "--body", amount]);
        for name in ["cart", "stock"] {
            cluster.deploy("counter", name, &[])?;
            add(name, "1")?;
        }
        let gateway = ["--key-from=none", "--grant=invoke:cart"];
        cluster.deploy("gateway", "shop", &gateway)?;
        operator.run(&["backup", URL])?;
        operator.fails(&["backup", URL, "--app=shop"], "their own prefix")?;
        let first = operator.run(&["backup", own, "--app=shop"])?;

        // No shard has changed, but those of the first backup lack the new member.
        cluster.deploy("gateway", "shop", &[&gateway[..], &["--grant=invoke:stock"]].concat())?;
        let second = operator.run(&["backup", own, "--app=shop"])?;
        ensure!(first["rows"] == 1 && second["rows"] == 2, "{first} {second}");
        ensure!(operator.run(&["backup", own, "--app=shop"])?["shards_reused"] == super::SHARDS);
        add("stock", "5")?;
        operator.run(&["restore", own, "--app=shop"])?;
        ensure!(add("stock", "1")?.trim() == "2");
        Ok(())
    })
}
