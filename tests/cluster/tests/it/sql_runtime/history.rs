//! Restore points on real nodes. The model in `shardloom-objects` covers clocks and interrupted writes.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::clients::{run_clients_during, wait_for_more_calls};
use shardloom_harness::cluster::{Cluster, READY_TIMEOUT, with_cluster};
use shardloom_harness::http::call_path;
use shardloom_harness::until;

use super::{
    COUNT, TABLE, call, check_fails, check_past, check_rows, cli_json, deploy, insert_pages, options, run,
    write_file,
};

const INSERT: &str = "INSERT INTO t(data) VALUES ('it''s \\ ' || char(13, 8238)), (x'00ff'), (0.1 + 0.2)";

fn restore(cluster: &Cluster, flags: &[&str]) -> Result<Value> {
    cli_json(cluster, &[&["restore", "--workload=w", "--key=ada"], flags].concat())
}

fn points(cluster: &Cluster) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(cli_json(cluster, &["history", "w", "ada"])?["points"].take())?)
}

#[test]
fn bad_version_is_repaired_or_rewound() {
    with_cluster(options(3), |cluster| {
        deploy(cluster, &[TABLE], &["--history=24h", "--resident"])?;
        let select = "SELECT * FROM t WHERE id <= 3";
        let original = run(cluster, "ada", json!([INSERT, select]))?[1]["rows"].take();
        run(cluster, "bob", json!([INSERT]))?;
        deploy(cluster, &[TABLE], &["--config=bad=1", "--resident"])?;
        run(cluster, "ada", json!(["DELETE FROM t"]))?;
        cluster.cli(&["rollback", "w"])?;
        run(cluster, "ada", json!([INSERT]))?;
        ensure!(cli_json(cluster, &["history", "w", "--version=2"])?["objects"] == json!(["ada"]));
        check_fails(cluster, &["state", "w", "bob", "--before-version=2"], "has not written")?;

        let inserts = cluster.cli(&["sql", "w", "ada", "--before-version=2", select, "--inserts=t"])?;
        for _ in 0..2 {
            cluster.cli(&["sql", "w", "ada", "--write", &format!("\n{inserts}")])?;
            check_rows(cluster, "ada", "run", select, original.clone())?;
            check_rows(cluster, "ada", "run", COUNT, json!([[6]]))?;
        }
        restore(cluster, &["--before-version=2", "--as=copy"])?;
        check_rows(cluster, "copy", "run", "SELECT * FROM t", original)?;
        check_fails(
            cluster,
            &["restore", "--workload=w", "--key=ada", "--before-version=2", "--as=bob"],
            "already has",
        )?;

        let rewind = restore(cluster, &["--before-version=2"])?;
        check_rows(cluster, "ada", "run", COUNT, json!([[3]]))?;
        restore(cluster, &["--point", &rewind["restore_point"].to_string()])?;
        check_rows(cluster, "ada", "run", COUNT, json!([[6]]))?;
        let audit = cluster.cli(&["audit"])?;
        ensure!(audit.contains("read an earlier state of") && audit.contains("from its history"), "{audit}");
        Ok(())
    });
}

/// Each call adds the number of its rows to a total, so a torn point has another total than rows.
#[test]
fn points_are_whole_despite_failovers_moves_and_toggles() {
    with_cluster(options(3), |cluster| {
        let migrations = [TABLE, "CREATE TABLE total(n); INSERT INTO total VALUES (0)"];
        deploy(cluster, &migrations, &["--history=10m"])?;
        run(cluster, "ada", json!([COUNT]))?;
        let calls = AtomicU64::new(0);
        let write = |cluster: &Cluster, number: u64| {
            let count = [1, 3, 60, 300][(number * 7 % 11 % 4) as usize];
            let steps = json!([
                insert_pages(count),
                "UPDATE total SET n = n + changes()",
                "DELETE FROM t WHERE id % 3 = abs(random() % 3)",
                "UPDATE total SET n = n - changes()",
            ]);
            call(cluster, "ada", "run", steps)?.ensure_ok().map(drop)
        };
        let under_load = |cluster: &Cluster, action: &dyn Fn() -> Result<()>| {
            let client = |(), stop: &std::sync::atomic::AtomicBool| {
                while !stop.load(Ordering::Relaxed) {
                    calls.fetch_add(
                        write(cluster, calls.load(Ordering::Relaxed)).is_ok().into(),
                        Ordering::Relaxed,
                    );
                }
                Ok(())
            };
            run_clients_during([()], client, || {
                wait_for_more_calls(&calls, 3, READY_TIMEOUT)?;
                action()
            })
            .map(drop)
        };
        under_load(cluster, &|| {
            ["--history=off", "--history=10m"]
                .into_iter()
                .try_for_each(|flag| deploy(cluster, &migrations, &[flag, "--yes"]))
        })?;
        check_fails(cluster, &["state", "w", "ada", "--before-version=2"], "oldest available time")?;

        let digest = "SELECT count(*), sum(id), max(hex(substr(data, 1, 8))) FROM t";
        let mut snapshots = Vec::new();
        for round in 0..3 {
            let reply = call(cluster, "ada", "run", json!([digest]))?.ensure_ok()?;
            let edit = cli_json(cluster, &["state", "w", "ada", "--set=mark=1"])?;
            snapshots.push((edit["restore_point"].to_string(), reply.json::<Value>()?[0]["rows"].take()));
            let owner = cluster.owner_of(&reply)?;
            let id = cluster.id_of(owner)?;
            let pid = cluster.node(owner).pid().context("the owner is not running")?.to_string();
            // A terminated node hands its shards over.
            let signal = if round == 1 { "-TERM" } else { "-KILL" };
            under_load(cluster, &|| {
                ensure!(std::process::Command::new("kill").args([signal, &pid]).status()?.success());
                Ok(())
            })?;
            let survivor = (owner + 1) % 3;
            until("another owner", READY_TIMEOUT, || {
                let reply = cluster.call(survivor, "w", "ada", "run", b"[]")?.ensure_ok()?;
                ensure!(reply.owner_and_epoch().is_some_and(|new| new.node != id));
                Ok(())
            })?;
            cluster.kill(owner)?;
            cluster.restart(owner)?;
            cluster.wait_for_members(3, READY_TIMEOUT)?;
            cluster.wait_until_settled(READY_TIMEOUT)?;
        }
        let is_whole =
            "SELECT n = (SELECT count(*) FROM t), integrity_check FROM total, pragma_integrity_check";
        under_load(cluster, &|| {
            for (point, rows) in &snapshots {
                check_past(cluster, "ada", &["--point", point], digest, rows.clone())?;
            }
            points(cluster)?.iter().try_for_each(|point| {
                check_past(
                    cluster,
                    "ada",
                    &["--point", &point["number"].to_string()],
                    is_whole,
                    json!([[1, "ok"]]),
                )
            })
        })
    });
}

#[test]
fn rewind_keeps_messages_and_idempotency_records_and_restores_timers() {
    with_cluster(options(1), |cluster| {
        cluster.deploy("timed", "w", &["--state-scope=object", "--history=1h"])?;
        let invoke = |method, body: &str| {
            Ok::<_, anyhow::Error>(
                cluster.call(0, "w", "ada", method, body.as_bytes())?.ensure_ok()?.text().to_string(),
            )
        };
        let bad_call = || {
            cluster
                .request(0, "POST", &call_path("w", "ada", "add"))
                .header("idempotency-key", "bad")
                .json(&json!(1000))
                .send()?
                .ensure_ok()
        };
        cluster.cli(&["pause", "w"])?;
        invoke("set", "late @1 add 1")?;
        cluster.deploy("timed", "w", &["--state-scope=object", "--config=bad=1"])?;
        invoke("cancel", "late")?;
        bad_call()?;
        cluster.cli(&["send", "w", "ada", "add", "--body=10"])?;
        let output = cluster.cli_output(&["restore", "--workload=w", "--key=ada", "--before-version=2"])?;
        ensure!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains("\"late\" calls"),
            "{output:?}"
        );
        bad_call()?;
        ensure!(invoke("get", "")? == "0");
        cluster.cli(&["resume", "w"])?;
        until("the timer and the message", READY_TIMEOUT, || {
            ensure!(invoke("get", "")? == "11");
            Ok(())
        })
    });
}

#[test]
fn history_outlasts_its_object_but_not_an_erasure() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[], &["--history=1h"])?;
        let value = "x".repeat(8_000_000);
        let rows = ["a", "b", "c", "d", "e"];
        rows.iter()
            .try_for_each(|row| run(cluster, "ada", json!([{ "set": row, "value": value }])).map(drop))?;
        let empty = points(cluster)?[0]["number"].to_string();
        // The replaced values exceed the limit on the images of one write.
        let full = restore(cluster, &["--point", &empty])?["restore_point"].to_string();
        ensure!(cli_json(cluster, &["objects", "w"])?["objects"] == json!([]));
        restore(cluster, &["--point", &full])?;
        ensure!(run(cluster, "ada", json!([{ "get": "e" }]))?[0] == value);

        let get =
            |query: String| cluster.admin(0, "GET", &format!("/v1/workloads/w/past?key=ada&{query}")).send();
        let page: shardloom_protocol::history::PastPage =
            postcard::from_bytes(&get(format!("point={full}"))?.ensure_ok()?.body)?;
        let id = page.state.history;
        run(cluster, "ada", json!([{ "do": "erase" }]))?;
        ensure!(points(cluster)?.is_empty());
        run(cluster, "ada", json!([{ "set": "new", "value": "1" }]))?;
        ensure!(get(format!("point={full}&history={id}&start=00"))?.text().contains("was erased"));
        let step = |step| {
            cluster
                .admin(
                    0,
                    "POST",
                    &format!("/v1/workloads/w/restore?key=ada&restore=1&rewind={id}&part=0&step={step}"),
                )
                .send()
        };
        step("begin")?.ensure_ok()?;
        ensure!(step("commit")?.text().contains("was erased"));
        ensure!(cli_json(cluster, &["history", "w"])?["bytes"][0].as_u64() < Some(200));
        Ok(())
    });
}

#[test]
fn rewind_under_load_needs_history_only_for_changed_rows() {
    with_cluster(options(3), |cluster| {
        deploy(cluster, &[TABLE], &["--history=1h", "--limit=history_bytes=8000000"])?;
        // The object is larger than its share of the history.
        run(cluster, "ada", json!([insert_pages(1_000)]))?;
        let edit = cli_json(cluster, &["sql", "w", "ada", "--write", "DELETE FROM t WHERE id <= 100"])?;
        let calls = AtomicU64::new(0);
        let client = |(), stop: &std::sync::atomic::AtomicBool| {
            while !stop.load(Ordering::Relaxed) {
                let steps = json!([
                    "UPDATE t SET data = randomblob(50) WHERE id = (SELECT 200 + abs(random() % 50))"
                ]);
                call(cluster, "ada", "run", steps)?.ensure_ok()?;
                calls.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        };
        run_clients_during([()], client, || {
            wait_for_more_calls(&calls, 10, READY_TIMEOUT)?;
            restore(cluster, &["--point", &edit["restore_point"].to_string()])
        })?;
        let check = "SELECT count(*), (SELECT * FROM pragma_integrity_check) FROM t";
        check_rows(cluster, "ada", "run", check, json!([[1000, "ok"]]))
    });
}

#[test]
fn dropped_table_of_40_mb_can_be_read() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[TABLE], &["--history=1h"])?;
        (0..4).try_for_each(|_| run(cluster, "ada", json!([insert_pages(2_500)])).map(drop))?;
        deploy(cluster, &[TABLE, "DROP TABLE t"], &[])?;
        run(cluster, "ada", json!(["SELECT 1"]))?;
        check_past(cluster, "ada", &["--before-version=2"], COUNT, json!([[10_000]]))
    });
}

#[test]
fn limits_cut_history_short_and_reject_no_write() {
    with_cluster(options(1), |cluster| {
        deploy(
            cluster,
            &[TABLE],
            &["--history=1h", "--limit=history_bytes=4000000", "--limit=state_bytes=1500000"],
        )?;
        run(cluster, "ada", json!([insert_pages(200)]))?;
        let edit =
            cli_json(cluster, &["sql", "w", "ada", "--write", "DELETE FROM t"])?["restore_point"].to_string();
        // This fits only because history does not count towards the quota.
        run(cluster, "ada", json!([insert_pages(300)]))?;
        check_fails(cluster, &["restore", "--workload=w", "--key=ada", "--point", &edit], "--force")?;
        cluster.cli(&["sql", "w", "ada", "--write", "DELETE FROM t"])?;
        check_fails(cluster, &["state", "w", "ada", "--point", &edit], "oldest available time")?;
        ensure!(cluster.status(0)?.warnings.iter().any(|warning| warning.contains("dropped restore points")));

        deploy(cluster, &[TABLE], &["--history=1s", "--yes"])?;
        cluster.cli(&["pause", "w"])?;
        ensure!(cli_json(cluster, &["state", "w", "ada", "--set=a=1"])?["restore_point"].is_u64());
        until("the points to expire", READY_TIMEOUT, || {
            ensure!(points(cluster)?.is_empty());
            Ok(())
        })?;
        let error = cluster
            .deploy("counter", "sharded", &["--history=1h"])
            .err()
            .context("shard scope was accepted")?;
        ensure!(format!("{error:#}").contains("requires --state-scope object"), "{error:#}");
        Ok(())
    });
}

#[test]
fn canary_and_undeploy_keep_history_and_backups_omit_it() {
    with_cluster(options(1), |cluster| {
        deploy(cluster, &[TABLE], &["--history=1h"])?;
        let keys = Vec::from_iter((0..12).map(|number| format!("k{number}")));
        keys.iter().try_for_each(|key| run(cluster, key, json!([INSERT])).map(drop))?;
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        deploy(cluster, &[TABLE], &["--config=bad=1", "--canary=50%"])?;
        keys.iter().try_for_each(|key| run(cluster, key, json!(["DELETE FROM t"])).map(drop))?;
        cluster.cli(&["rollback", "w"])?;
        cluster.cli(&["undeploy", "w"])?;
        deploy(cluster, &[TABLE], &[])?;
        let affected: Vec<String> =
            serde_json::from_value(cli_json(cluster, &["history", "w", "--version=2"])?["objects"].take())?;
        ensure!((1..keys.len()).contains(&affected.len()), "{affected:?}");
        let key = &affected[0];
        check_past(cluster, key, &["--before-version=2"], COUNT, json!([[3]]))?;
        check_past(cluster, key, &["--backup", &backup], COUNT, json!([[3]]))?;
        check_fails(cluster, &["sql", "w", key, "--backup", &backup, "--at=1h"], "after the requested time")?;
        let export = write_file(cluster, "past.sqlite", "")?;
        cluster.cli(&["sql", "w", key, "--before-version=2", "--export", &export, "--force"])?;
        cluster.cli(&["sql", "w", "imported", "--import", &export])?;
        check_rows(cluster, "imported", "run", COUNT, json!([[3]]))?;

        cluster.cli(&["restore", &backup, "--workload=w"])?;
        ensure!(cli_json(cluster, &["history", "w"])?["objects"] == json!([]));
        Ok(())
    });
}
