//! `shardloom workflow show` and `list`, on rows that the test writes into a workload that is not a workflow.
//! [`templates`](crate::templates) tests all workflow commands with the real libraries.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

/// Timeout for a timer to run, or for a command to notice a change.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of rows in one edit.
const EDIT_ROWS_MAX: usize = 100;

fn with_workload(nodes: usize, test: impl Fn(&Cluster) -> Result<()>) {
    with_cluster(ClusterOptions::new(nodes), |cluster| {
        cluster.deploy("timed", "orders", &["--state-scope", "object"])?;
        test(cluster)
    });
}

fn write_rows(cluster: &Cluster, key: &str, rows: &[(impl AsRef<str>, Value)]) -> Result<()> {
    rows.chunks(EDIT_ROWS_MAX).try_for_each(|rows| {
        let flags = rows.iter().map(|(row, value)| {
            format!("--set=$workflow/{}={}", row.as_ref(), value.to_string().replace('\\', "\\\\"))
        });
        let flags: Vec<String> = flags.collect();
        let words = ["state", "orders", key].into_iter().chain(flags.iter().map(String::as_str));
        cluster.cli(&words.collect::<Vec<_>>()).map(drop)
    })
}

fn run_row(status: &str) -> (&'static str, Value) {
    ("run", json!({ "id": "r1", "status": status, "startedAt": 1000, "updatedAt": 2000.5, "newField": 1 }))
}

fn workflow_json(cluster: &Cluster, words: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[&["workflow", "--json"][..], words].concat())?)?)
}

fn workflow_error(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let error = cluster.cli(&[&["workflow"][..], words].concat()).err().context("the command succeeded")?;
    Ok(error.to_string())
}

#[test]
fn show_prints_steps_and_dead_letter() {
    with_workload(1, |cluster| {
        let charge = json!({
            "name": "charge", "count": 0, "kind": "do", "status": "completed", "attempts": 1,
            "startedAt": 1000, "finishedAt": 1250,
        });
        let retry = json!({
            "name": "charge", "count": 1, "kind": "do", "status": "retrying", "attempts": 2,
            "startedAt": 1250, "wakeAt": 9000, "error": "Error: \u{1b}[2J\nstalled",
        });
        let rows = [
            run_row("running"),
            ("input", json!(["tea\u{9b}", 2])),
            ("output/0000", json!("receipt")),
            ("signal/a/b/000000", json!({ "by": "ada" })),
            ("step/0000", charge),
            ("step/0001", retry),
            ("step/0002", json!("edited")),
        ];
        write_rows(cluster, "it's 1", &rows)?;
        cluster.cli(&["call", "orders", "it's 1", "set", "--body", "$workflow +0 refuse 1"])?;
        let text = cluster.wait("the dead letter", TIMEOUT, |cluster| {
            let text = cluster.cli(&["workflow", "show", "orders", "it's 1"])?;
            ensure!(text.contains("(dead-letter)"), "{text}");
            Ok(text)
        })?;
        let lines: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        for expected in [
            "run it's 1 of orders (ID r1)",
            "status running, stalled",
            "updated 1970-01-01T00:00:02.000Z",
            r#"input ["tea\u{9b}",2]"#,
            r#"signal a/b {"by":"ada"} (pending)"#,
            r"fix the cause, then run `shardloom workflow resume orders 'it'\''s 1'`",
            "charge do completed 1 1970-01-01T00:00:01.000Z 250 ms - -",
            r"charge #2 do retrying 2 1970-01-01T00:00:01.250Z - 1970-01-01T00:00:09.000Z Error: \u{1b}[2J\nstalled",
        ] {
            ensure!(lines.iter().any(|line| line == expected), "no {expected:?} in\n{text}");
        }
        ensure!(text.contains("invalid row") && !text.contains(['\u{1b}', '\u{9b}']), "{text}");
        cluster.cli(&["timers", "--run", "$workflow", "orders", "it's 1"])?;

        cluster.cli(&["pause", "orders"])?;
        let text = cluster.cli(&["workflow", "show", "orders", "it's 1"])?;
        ensure!(text.contains("run `shardloom resume orders`"), "{text}");
        for words in [&["show", "orders", "none"][..], &["show", "orders", "none", "--watch"]] {
            let error = workflow_error(cluster, words)?;
            ensure!(error.contains("orders has no workflow run with the key"), "{error}");
        }
        Ok(())
    });
}

#[test]
fn show_reports_missing_timer_and_omitted_signals() {
    with_workload(1, |cluster| {
        let is_stalled = |key: &str| -> Result<bool> {
            let text = cluster.cli(&["workflow", "show", "orders", key])?;
            Ok(text.contains("stalled    the run's timer was deleted"))
        };
        let waiting = ("run", json!({ "id": "r1", "status": "waiting", "stepIndex": 0 }));
        let wait = |wake_at: Option<u64>| {
            ("step/0000", json!({ "name": "go", "kind": "wait", "status": "waiting", "wakeAt": wake_at }))
        };
        for (key, rows, expected) in [
            ("sleeping", vec![run_row("sleeping")], true),
            ("completed", vec![run_row("completed")], false),
            ("timeout", vec![waiting.clone(), wait(Some(9000))], true),
            ("idle", vec![waiting.clone(), wait(None), ("signal/go/on/000000", json!(1))], false),
            ("signalled", vec![waiting.clone(), wait(None), ("signal/go/000000", json!(1))], true),
        ] {
            write_rows(cluster, key, &rows)?;
            ensure!(is_stalled(key)? == expected, "{key}");
        }
        cluster.cli(&["call", "orders", "sleeping", "set", "--body", "$workflow +3600000 refuse 1"])?;
        ensure!(!is_stalled("sleeping")?, "a run with a timer is reported as stalled");

        let signals: Vec<_> = (0..103).map(|number| (format!("signal/a/{number:06}"), json!(1))).collect();
        write_rows(cluster, "completed", &signals)?;
        write_rows(cluster, "completed", &[("signals", json!({ "received": 110, "taken": 7 }))])?;
        let text = cluster.cli(&["workflow", "show", "orders", "completed"])?;
        ensure!(text.contains("and 3 more pending signal(s)"), "{text}");
        Ok(())
    });
}

#[test]
fn watch_ends_with_result_and_audits_once() {
    with_workload(1, |cluster| {
        write_rows(cluster, "o1", &[run_row("sleeping"), ("input", json!([]))])?;
        let mut command = cluster.cli_command(&["workflow", "show", "--watch", "orders", "o1", "--json"])?;
        let mut watch = command.stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(watch.stdout.take().context("no stdout")?).lines();
        let first: Value = serde_json::from_str(&lines.next().context("no output")??)?;
        write_rows(cluster, "o1", &[run_row("completed"), ("result", json!({ "total": 12 }))])?;
        let exit =
            cluster.wait("the command to exit", TIMEOUT, |_| watch.try_wait()?.context("it still runs"));
        watch.kill()?;
        ensure!(exit?.success() && first["run"]["status"] == "sleeping", "{first}");
        let last: Value = serde_json::from_str(&lines.last().context("no final output")??)?;
        ensure!(last["result"] == json!({ "total": 12 }) && last["input"] == json!([]), "{last}");
        cluster.wait("one audit entry", TIMEOUT, |cluster| {
            let audit = cluster.cli(&["audit"])?;
            ensure!(audit.matches("read \"o1\" in orders").count() == 1, "{audit}");
            Ok(())
        })
    });
}

#[test]
fn show_reads_steps_beyond_one_page() {
    with_workload(1, |cluster| {
        // Together, the steps exceed the size of a page of rows.
        let step = |index| {
            let row =
                json!({ "name": "poll", "count": index, "status": "failed", "error": "e".repeat(2_000) });
            (format!("step/{index:04}"), row)
        };
        write_rows(cluster, "o1", &(0..600).map(step).collect::<Vec<_>>())?;
        write_rows(cluster, "o1", &[run_row("failed")])?;
        let details = workflow_json(cluster, &["show", "orders", "o1"])?;
        let counts =
            details["steps"].as_array().context("no steps")?.iter().map(|step| step["count"].as_u64());
        ensure!(counts.eq((0..600).map(Some)), "steps are missing or out of order");
        Ok(())
    });
}

#[test]
fn list_filters_and_pages_across_nodes() {
    with_workload(3, |cluster| {
        for index in 0..8 {
            let status = if index % 3 == 0 { "cancelled" } else { "waiting" };
            write_rows(cluster, &format!("o{index}"), &[run_row(status)])?;
        }
        // This object has state, but is not a run.
        cluster.cli(&["call", "orders", "o1-counter", "add", "--body", "1"])?;
        let list = |flags: &[&str]| -> Result<String> {
            let page = workflow_json(cluster, &[&["list", "orders"][..], flags].concat())?;
            let keys =
                page["runs"].as_array().context("no runs")?.iter().filter_map(|run| run["key"].as_str());
            Ok(format!("{} next {}", keys.collect::<Vec<_>>().join(" "), page["next"]))
        };
        for (flags, expected) in [
            (&[][..], "o0 o1 o2 o3 o4 o5 o6 o7 next null"),
            (&["--limit", "3"], "o0 o1 o2 next \"o2\""),
            (&["--limit", "3", "--after", "o4"], "o5 o6 o7 next null"),
            (&["--status", "Cancelled", "--limit", "2"], "o0 o3 next \"o3\""),
            (&["--status", "cancelled", "--after", "o3"], "o6 next null"),
            (&["--prefix", "o1"], "o1 next null"),
            (&["--version", "7"], " next null"),
        ] {
            let listed = list(flags)?;
            ensure!(listed == expected, "{flags:?}: {listed}");
        }
        let text = cluster.cli(&["workflow", "list", "orders", "--limit", "1"])?;
        ensure!(text.contains("o0   cancelled") && text.contains("continue with --after=o0"), "{text}");
        ensure!(cluster.cli(&["workflow", "list", "orders", "--status", "failed"])? == "no runs\n");
        cluster
            .admin(0, "GET", "/v1/workloads/orders/workflows?status=done")
            .send()?
            .ensure_ok()
            .err()
            .context("an unknown status was accepted")?;

        let token = cluster.cli(&["token", "create", "--role", "deployer", "--name", "ci"])?;
        for words in [&["workflow", "list", "orders"][..], &["workflow", "show", "orders", "o0"]] {
            let output = cluster.cli_command(words)?.env("SHARDLOOM_ADMIN_TOKEN", token.trim()).output()?;
            ensure!(String::from_utf8_lossy(&output.stderr).contains("403 forbidden"), "{output:?}");
        }
        Ok(())
    });
}
