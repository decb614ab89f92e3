//! Migrations under a canary and after its rollback.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};

use super::{call, check_rows, deploy, options, run};

const CREATE: &str = "CREATE TABLE issues(title)";
const ADD_STATE: &str = "ALTER TABLE issues ADD state DEFAULT 'open'";
const ADD_VOTES: &str = "ALTER TABLE issues ADD votes DEFAULT 0";
const INSERT: &str = "INSERT INTO issues(title) VALUES ('a')";
const SELECT: &str = "SELECT DISTINCT * FROM issues";

/// Enough objects that every shard has several.
const OBJECTS: usize = 32;

fn canary_shards(cluster: &Cluster) -> Result<Vec<u32>> {
    let mut details: Value = serde_json::from_str(&cluster.cli(&["workloads", "w", "--json"])?)?;
    Ok(serde_json::from_value(details["canary"]["shards"].take())?)
}

#[test]
fn canary_migration_survives_rollback_and_rejects_edits() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[CREATE], &[])?;
        let mut shards = Vec::new();
        for key in (0..OBJECTS).map(|number| format!("project-{number}")) {
            let reply = call(cluster, &key, "run", json!([INSERT]))?.ensure_ok()?;
            shards.push((key, reply.owner_and_epoch().context("the reply names no shard")?.shard));
        }

        deploy(cluster, &[CREATE, ADD_STATE], &["--canary", "50%"])?;
        let canary = canary_shards(cluster)?;
        let keys = |is_canary| {
            let objects = shards.iter().filter(|(_, shard)| canary.contains(shard) == is_canary);
            objects.map(|(key, _)| key.as_str()).collect::<Vec<_>>()
        };
        let (&[written, queried, ..], &[stable, ..]) = (&keys(true)[..], &keys(false)[..]) else {
            anyhow::bail!("too few objects inside or outside the shards {canary:?}")
        };
        check_rows(cluster, written, "run", SELECT, json!([["a", "open"]]))?;
        check_rows(cluster, queried, "query", SELECT, json!([["a", "open"]]))?;
        check_rows(cluster, stable, "run", SELECT, json!([["a"]]))?;

        // Only the call has stored the migration, and the old version keeps working on its schema.
        cluster.cli(&["rollback", "w"])?;
        run(cluster, written, json!([INSERT]))?;
        check_rows(cluster, written, "query", SELECT, json!([["a", "open"]]))?;
        check_rows(cluster, queried, "query", SELECT, json!([["a"]]))?;

        deploy(cluster, &[CREATE, ADD_VOTES], &[])?;
        for method in ["run", "query"] {
            let reply = call(cluster, written, method, json!([SELECT]))?;
            ensure!(reply.status == 422 && reply.text().contains("step-2"), "{}", reply.text());
            check_rows(cluster, queried, method, SELECT, json!([["a", 0]]))?;
        }

        cluster.cli(&["rollback", "w"])?;
        check_rows(cluster, written, "run", "SELECT count(*) FROM issues", json!([[2]]))
    });
}
