//! Migrations, queries and quotas across the objects of a workload.

use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::{run_clients, run_clients_during};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::{ClusterOptions, artefacts, until};

use super::{
    COUNT, TABLE, call, check_fails, check_past, check_rows, cli_json, deploy, insert_pages, options, run,
    write_file,
};

const UNIQUE: &str = "CREATE UNIQUE INDEX by_data ON t(data)";

/// Returns a copy of the guest that lists these migrations, as a TypeScript build does.
fn build(cluster: &Cluster, scripts: &[&str]) -> Result<String> {
    let list = Value::from_iter(
        (1..)
            .zip(scripts)
            .map(|(number, script)| json!({ "name": format!("step-{number}"), "script": script })),
    );
    let section = format!("\x14shardloom-migrations{list}");
    let header = [0, section.len() as u8 | 0x80, (section.len() >> 7) as u8];
    let guest = std::fs::read(artefacts::guest("sql")?)?;
    write_file(cluster, "build.wasm", [&guest[..], &header, section.as_bytes()].concat())
}

pub(super) fn release(cluster: &Cluster, scripts: &[&str]) -> Result<String> {
    let config = Vec::from_iter(
        (1..).zip(scripts).map(|(number, script)| format!("--config=migration.step-{number}={script}")),
    );
    let flags = Vec::from_iter(config.iter().map(String::as_str).chain(["--state-scope=object"]));
    cluster.deploy_file(build(cluster, scripts)?.as_ref(), "w", &flags)
}

#[test]
fn dry_run_names_the_failures_and_rollout_completes() {
    with_cluster(options(3), |cluster| {
        release(cluster, &[TABLE])?;
        for number in 0..30 {
            run(
                cluster,
                &format!("t{number:02}"),
                json!([format!("INSERT INTO t(data) VALUES ('=1'), ('={}')", number % 20)]),
            )?;
        }
        run(cluster, "values", json!([{ "set": "a", "value": "b" }]))?;
        let next = build(cluster, &[TABLE, UNIQUE])?;
        let state = || cli_json(cluster, &["state", "w", "t00"]);
        let before = state()?;
        let report: Value = serde_json::from_slice(&check_fails(
            cluster,
            &["migrate", "w", &next, "--dry-run", "--json"],
            "on 2 object",
        )?)?;
        ensure!(report["failed"][0]["key"] == "t01" && report["failed"][1]["key"] == "t21", "{report}");
        ensure!(report["succeeded"] == 28 && report["without_database"] == 1, "{report}");
        check_fails(cluster, &["migrate", "w", &next], "nothing was changed")?;
        ensure!(state()? == before);

        let error = release(cluster, &["CREATE TABLE first(a)", TABLE])
            .err()
            .context("an inserted migration was deployed")?;
        ensure!(format!("{error:#}").contains("30 of 30"), "{error:#}");
        // A migration that no object has applied can still be corrected.
        release(cluster, &[TABLE, "CREATE MISTAKE"])?;
        release(cluster, &[TABLE, UNIQUE])?;
        check_fails(cluster, &["migrate", "w"], "on 2 object")?;
        let status: Value = serde_json::from_slice(&check_fails(
            cluster,
            &["migrate", "w", "--status", "--json"],
            "on 2 object",
        )?)?;
        ensure!(status["at_migration"] == json!({ "1": 2, "2": 28 }), "{status}");
        let query = ["sql", "w", "--all", "SELECT data FROM t INDEXED BY by_data WHERE data = '=1'", "--csv"];
        ensure!(check_fails(cluster, &query, "2 of 31")?.is_empty());

        for key in ["t01", "t21"] {
            cluster.cli(&["sql", "w", key, "--skip-migrations", "--write", "DELETE FROM t WHERE id = 2"])?;
        }
        cluster.kill(2)?;
        ensure!(cli_json(cluster, &["migrate", "w"])?["succeeded"] == 2);
        let csv = cluster.cli(&query)?;
        ensure!(
            csv.starts_with("\"_key\",\"data\"\n\"t00\",\"'=1\"\n") && csv.lines().count() == 31,
            "{csv}"
        );

        check_fails(cluster, &["sql", "w", "t00", "--mark-applied=3"], "has only 2")?;
        cluster.cli(&["sql", "w", "new", "--import", &write_file(cluster, "t.csv", "data\n7\n")?])?;
        check_rows(cluster, "new", "run", "SELECT * FROM t", json!([[1, 7]]))
    });
}

#[test]
fn deployer_tries_migrations_without_seeing_keys_or_rows() {
    with_cluster(options(1), |cluster| {
        release(cluster, &[TABLE])?;
        for (key, second) in [("private-1", "private"), ("private-2", "other"), ("private-3", "other")] {
            run(cluster, key, json!([format!("INSERT INTO t(data) VALUES ('private'), ('{second}')")]))?;
        }
        let deployer = |workload| {
            let create = ["token", "create", "--role=deployer", "--name", workload, "--workload", workload];
            anyhow::Ok(CommandLine {
                token: cluster.cli(&create)?.trim().to_owned(),
                ..cluster.command_line()
            })
        };
        let (own, other) = (deployer("w")?, deployer("v")?);
        let migrate = |operator: &CommandLine, script, flags: &[&str]| {
            let next = build(cluster, &[TABLE, script])?;
            let output = operator.command(&[&["migrate", "w", &next], flags].concat())?.output()?;
            anyhow::Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
        };
        // SQLite quotes a bad path in its error.
        let quoting = "UPDATE t SET data = json_extract('{}', data)";
        ensure!(migrate(&cluster.command_line(), quoting, &["--dry-run"])?.1.contains("'private'"));
        let column = "ALTER TABLE t ADD more";
        for (operator, script, flags, succeeds, expected) in [
            (&own, UNIQUE, &["--dry-run"][..], false, "2 would migrate, 1 would fail"),
            (&own, UNIQUE, &["--dry-run", "--json"], false, "UNIQUE constraint failed: t.data"),
            (&own, quoting, &["--dry-run"], false, "migration \"step-2\" failed; the reason is shown only"),
            (&own, "CREATE MISTAKE", &["--dry-run"], false, "syntax error"),
            (&own, column, &["--dry-run", "--sample=2"], true, "2 of 3 object(s)"),
            (&own, column, &["--status"], true, "3 pending"),
            (&own, column, &["--dry-run", "--prefix=p"], false, "--prefix needs an admin"),
            (&other, column, &["--dry-run"], false, "403"),
        ] {
            let (success, text) = migrate(operator, script, flags)?;
            ensure!(success == succeeds && text.contains(expected) && !text.contains("private"), "{text}");
        }
        ensure!(own.run(&["migrate", "w"]).is_err_and(|error| error.to_string().contains("403")));
        Ok(())
    });
}

#[test]
fn large_migration_is_reported_and_applied_on_a_copy() {
    with_cluster(options(1), |cluster| {
        let flags = ["--limit=batch_bytes=400000", "--history=1h"];
        deploy(cluster, &[TABLE], &flags)?;
        check_fails(cluster, &["migrate", "w", "--status"], "does not list its migrations")?;
        for key in ["near", "over", "over"] {
            run(cluster, key, json!([insert_pages(70)]))?;
        }
        let first = write_file(cluster, "1.sql", TABLE)?;
        let second = write_file(cluster, "2.sql", "UPDATE t SET data = randomblob(4000)")?;
        let report: Value = serde_json::from_slice(&check_fails(
            cluster,
            &["migrate", "w", &first, &second, "--dry-run", "--json"],
            "on 1",
        )?)?;
        ensure!(
            report["near_limits"][0]["key"] == "near" && report["failed"][0]["exceeds_call"] == true,
            "{report}"
        );
        check_fails(cluster, &["migrate", "w", &first, &second], "pass --yes")?;
        deploy(cluster, &[TABLE], &[&flags[..], &["--config=next=1"]].concat())?;
        run(cluster, "near", json!([insert_pages(1)]))?;
        cluster.cli(&["migrate", "w", &first, &second, "--yes"])?;
        let applied = "SELECT count(*) FROM _shardloom_migrations";
        for key in ["near", "over"] {
            check_past(cluster, key, &[], applied, json!([[2]]))?;
            check_past(cluster, key, &["--before-version=2"], applied, json!([[1]]))?;
            ensure!(cluster.cli(&["history", "w", key])?.contains("migration"));
        }
        check_fails(cluster, &["sql", "w", "near", "--import", &first, "--force"], "has no rows").map(drop)
    });
}

#[test]
fn object_at_its_quota_reads_and_deletes() {
    with_cluster(options(1).map(|options| ClusterOptions { shards: 1, ..options }), |cluster| {
        deploy(cluster, &[TABLE], &["--limit=object_bytes=100000"])?;
        run(cluster, "full", json!([insert_pages(18)]))?;
        run(cluster, "small", json!([insert_pages(10)]))?;
        ensure!(call(cluster, "full", "run", json!([insert_pages(5)]))?.text().contains("object_bytes"));
        ensure!(
            call(cluster, "full", "run", json!([{ "set": "a", "value": "x".repeat(20_000) }]))?.status != 200
        );
        let largest = || cli_json(cluster, &["objects", "w", "--largest", "--limit=1"]);
        ensure!(
            largest()?["objects"] == json!(["full"]) && largest()?["bytes"] == json!([22 * 4096]),
            "{}",
            largest()?
        );
        deploy(cluster, &[TABLE, UNIQUE], &["--limit=object_bytes=100000"])?;
        check_rows(cluster, "full", "run", COUNT, json!([[18]]))?;
        run(cluster, "full", json!(["DELETE FROM t"]))?;
        ensure!(cluster.cli(&["state", "w", "full"])?.contains("20480 bytes"));
        ensure!(largest()?["objects"] == json!(["small"]));
        run(cluster, "full", json!([insert_pages(5)])).map(drop)
    });
}

#[test]
fn backfill_on_64_tenants_stays_within_512_mib() {
    let flags =
        vec!["--set=limits.guests_memory_bytes_max=268435456,limits.state_cache_bytes=33554432".to_owned()];
    with_cluster(options(1).map(|options| ClusterOptions { flags, ..options }), |cluster| {
        deploy(cluster, &[TABLE], &[])?;
        let keys = Vec::from_iter((0..64).map(|number| format!("tenant-{number}")));
        keys.iter().try_for_each(|key| run(cluster, key, json!([COUNT])).map(drop))?;
        deploy(cluster, &[TABLE, &insert_pages(3_500)], &[])?;
        let status = format!("/proc/{}/status", cluster.node(0).pid().context("no process")?);
        let cluster = &*cluster;
        let migrate = |key: &String| {
            until("the backfill", 5 * READY_TIMEOUT, || {
                check_rows(cluster, key, "run", "SELECT max(id) FROM t", json!([[3_500]]))
            })
        };
        let (_, peaks) = run_clients_during(
            [()],
            |(), stop| {
                let mut peak_kib = 0;
                while !stop.load(Ordering::Relaxed) {
                    let status = std::fs::read_to_string(&status)?;
                    let kib = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
                    peak_kib = kib.context("no RssAnon")?.parse::<u64>()?.max(peak_kib);
                    std::thread::sleep(std::time::Duration::from_millis(20));
                }
                Ok(peak_kib >> 10)
            },
            || run_clients(&keys, migrate),
        )?;
        println!("peak: {} MiB", peaks[0]);
        ensure!(peaks[0] <= 512, "the node used {} MiB", peaks[0]);
        Ok(())
    });
}
