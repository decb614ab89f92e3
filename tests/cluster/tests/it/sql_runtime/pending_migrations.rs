//! An operator's SQL on objects that lack a migration, which here converts euros to cents.

use anyhow::Result;
use serde_json::json;
use shardloom_harness::cluster::{Cluster, with_cluster};

use super::tenants::release;
use super::{check_fails, check_past, check_rows, cli_json, deploy, options, run, write_file};

const PRICES: &str = "CREATE TABLE prices(amount)";
const TO_CENTS: &str = "UPDATE prices SET amount = amount * 100";
const SELECT: &str = "SELECT amount FROM prices";
const UPDATE: &str = "UPDATE prices SET amount = 700";

fn add_prices(cluster: &Cluster) -> Result<()> {
    let add = |key| run(cluster, key, json!(["INSERT INTO prices VALUES (5)"])).map(drop);
    ["active", "idle"].into_iter().try_for_each(add)
}

#[test]
fn listed_migrations_apply_first() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[PRICES], &["--history=1h"])?;
        add_prices(cluster)?;
        release(cluster, &[PRICES, TO_CENTS])?;
        run(cluster, "active", json!([SELECT]))?;

        check_past(cluster, "--all", &[], SELECT, json!([["active", 500], ["idle", 500]]))?;
        check_past(cluster, "idle", &["--skip-migrations"], SELECT, json!([[5]]))?;
        let point = cli_json(cluster, &["sql", "w", "idle", "--write", UPDATE])?["restore_point"].to_string();
        check_rows(cluster, "idle", "run", SELECT, json!([[700]]))?;
        check_past(cluster, "idle", &["--point", &point], SELECT, json!([[5]]))?;
        check_past(cluster, "idle", &["--before-version=2"], SELECT, json!([[5]]))?;

        // The rows of an earlier state still have euros.
        let inserts = cluster.cli(&["sql", "w", "idle", "--point", &point, SELECT, "--inserts=prices"])?;
        check_fails(cluster, &["sql", "w", "idle", "--write", &format!("\n{inserts}")], "from migration 1")?;
        check_rows(cluster, "idle", "run", SELECT, json!([[700]]))
    });
}

#[test]
fn unlisted_migrations_stop_writes_and_mixed_results() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[PRICES], &[])?;
        add_prices(cluster)?;
        deploy(cluster, &[PRICES, TO_CENTS], &[])?;
        run(cluster, "active", json!([SELECT]))?;

        check_fails(cluster, &["sql", "w", "--all", SELECT], "applied 1 of 2")?;
        let file = write_file(cluster, "prices.csv", "amount\n700\n")?;
        for flags in [&["--write", UPDATE][..], &["--import", &file, "--append"]] {
            check_fails(cluster, &[&["sql", "w", "idle"], flags].concat(), "does not list its migrations")?;
        }
        check_rows(cluster, "idle", "run", SELECT, json!([[500]]))?;
        cluster.cli(&["sql", "w", "idle", "--skip-migrations", "--write", UPDATE])?;
        check_rows(cluster, "idle", "run", SELECT, json!([[700]]))
    });
}
