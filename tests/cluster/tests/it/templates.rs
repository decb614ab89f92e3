//! Every workload template, from `shardloom new` through its own tests to calls on a node.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::compilers::{has_tool, with_compilers};
use shardloom_harness::{ClusterOptions, artefacts};

use crate::examples::slow_compile_options;
use crate::projects::{run, run_ok};

/// Timeout for a run to make progress on a loaded machine.
const RUN_TIMEOUT: Duration = Duration::from_secs(120);
/// The address in the templates' READMEs.
const DEFAULT_ADDRESS: &str = "http://127.0.0.1:7080";

#[test]
fn default_is_typescript_counter() {
    with_cluster(slow_compile_options(1), |cluster| check(cluster, "ts", "counter", &["new", "counter"]));
}

#[test]
fn typescript_http_template_serves_page() {
    with_cluster(slow_compile_options(1), |cluster| {
        check(cluster, "ts", "http", &["new", "http", "--http"])?;
        let page = cluster.request(0, "GET", "/w/http/").send()?.ensure_ok()?.text();
        ensure!(page.contains("<title>Notes</title>"), "{page}");
        Ok(())
    });
}

#[test]
fn invalid_combination_writes_nothing() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        for (flags, expected) in [
            (["--lang", "rust", "--template", "workflow"], "there is no workflow template for Rust"),
            (["--lang", "go", "--template", "counter"], "use `--template handler|http`"),
            (["--kind", "weigher", "--template", "chat"], "--template applies only to a workload"),
        ] {
            let output = run(cluster, &[&["new", "app"][..], &flags].concat())?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(!output.status.success() && stderr.contains(expected), "{flags:?}: {stderr}");
            ensure!(!cluster.directory().join("app").exists(), "{flags:?} created a project");
        }
        Ok(())
    });
}

/// The remaining combinations, which run only with `cargo xtask test --all`.
mod all {
    use super::*;

    macro_rules! template_tests {
        ($($name:ident: $language:literal, $template:literal;)+) => {
            $(#[test]
            fn $name() {
                check_combination($language, $template);
            })+
        };
    }

    template_tests! {
        typescript_app: "ts", "app";
        typescript_chat: "ts", "chat";
        typescript_sql: "ts", "sql";
        typescript_workflow: "ts", "workflow";
        typescript_handler: "ts", "handler";
        javascript_counter: "js", "counter";
        javascript_chat: "js", "chat";
        javascript_sql: "js", "sql";
        javascript_workflow: "js", "workflow";
        javascript_handler: "js", "handler";
        javascript_http: "js", "http";
        python_counter: "python", "counter";
        python_chat: "python", "chat";
        python_sql: "python", "sql";
        python_workflow: "python", "workflow";
        python_handler: "python", "handler";
        python_http: "python", "http";
        rust_counter: "rust", "counter";
        rust_chat: "rust", "chat";
        rust_sql: "rust", "sql";
        rust_handler: "rust", "handler";
        rust_http: "rust", "http";
        go_handler: "go", "handler";
        go_http: "go", "http";
        c_handler: "c", "handler";
        c_http: "c", "http";
    }

    fn check_combination(language: &str, template: &str) {
        let compiler = match language {
            "python" => Some("componentize-py"),
            "go" => Some("go"),
            "c" => Some("zig"),
            _ => None,
        };
        if compiler.is_none_or(has_tool) {
            let new = ["new", template, "--lang", language, "--template", template];
            with_cluster(slow_compile_options(1), |cluster| check(cluster, language, template, &new));
        }
    }
}

/// Creates a project that is named after its template, deploys and tests it, and follows the next steps.
fn check(cluster: &Cluster, language: &str, template: &str, new: &[&str]) -> Result<()> {
    let created = run(cluster, new)?;
    ensure!(created.status.success(), "{new:?}: {created:?}");
    let next_steps = String::from_utf8(created.stdout)?;
    run_ok(cluster, &["deploy", template])?;
    let test_command = match (language, template) {
        ("ts", _) => Some("npm test && npm run types"),
        ("js", _) => Some("npm test"),
        ("python", _) => Some("python3 -m unittest test_handler"),
        ("go", _) => Some("go test ."),
        // These templates have no tests.
        ("rust", "http") | ("c", _) => None,
        _ => Some("cargo test"),
    };
    if let Some(command) = test_command {
        let mut shell = Command::new("sh");
        let output = with_compilers(shell.args(["-c", command]), &cluster.directory().join(template))?;
        ensure!(output.status.success(), "{command}: {output:?}");
    }
    if ["ts", "js"].contains(&language) && ["app", "chat"].contains(&template) {
        // Their next step is a page, which `tests/packages` opens in a browser.
        ensure!(cluster.cli(&["call", &format!("{template}-room"), "lobby", "history"])? == "[]");
        return Ok(());
    }
    let printed = follow_next_steps(cluster, &next_steps)?;
    match template {
        "counter" => check_counter(cluster, language),
        "sql" => check_todos(cluster),
        "workflow" => check_workflow(cluster),
        "handler" => {
            ensure!(printed.contains("Hello, ada (greeted 1 times)"), "{printed}");
            Ok(())
        }
        _ => {
            ensure!(!printed.trim().is_empty(), "the next steps printed nothing: {next_steps}");
            Ok(())
        }
    }
}

/// Runs the commands that `shardloom new` printed for a second terminal, and returns their output.
fn follow_next_steps(cluster: &Cluster, next_steps: &str) -> Result<String> {
    let (_, commands) = next_steps.split_once("another terminal:\n").context(next_steps.to_owned())?;
    let commands: Vec<&str> = commands.lines().map_while(|line| line.strip_prefix("  ")).collect();
    ensure!(!commands.is_empty(), "{next_steps}");
    let script = commands.join("\n").replace(DEFAULT_ADDRESS, &cluster.url(0, ""));
    let functions = r#"shardloom() { "$0" "$@"; }; curl() { command curl -sS --fail-with-body "$@"; }"#;
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("{functions}\n{script}")]).arg(artefacts::binary()?);
    for (name, value) in cluster.cli_command(&[])?.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let output = shell.output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn check_counter(cluster: &Cluster, language: &str) -> Result<()> {
    let call = |words: &[&str]| cluster.cli(&[&["call", "counter", "zoe"][..], words].concat());
    ensure!([call(&["add", "7"])?, call(&["add", "-2"])?, call(&["count"])?] == ["7", "5", "5"]);
    ensure!(call(&["add", "many"]).is_err(), "a string was added");
    ensure!(cluster.cli(&["send", "counter", "zoe", "add", "1", "--wait"])? == "6");
    let replies = cluster.cli(&["query", "counter", "count", "--prefix", "zoe"])?;
    ensure!(replies.starts_with(r#"{"key":"zoe","answer":"6"}"#), "{replies}");
    if ["ts", "js"].contains(&language) {
        let script = format!(
            "import {{ Client }} from '@shardloom/client';
             console.log(await new Client(['{}']).object('counter', 'zoe').add(4));",
            cluster.url(0, "")
        );
        let mut node = Command::new("node");
        node.args(["--input-type=module", "--eval", &script]);
        let output = node.current_dir(cluster.directory().join("counter")).output()?;
        ensure!(output.stdout == b"10\n", "{output:?}");
    }
    Ok(())
}

/// Continues the to-do list in which the next steps have added one item.
fn check_todos(cluster: &Cluster) -> Result<()> {
    let call = |words: &[&str]| cluster.cli(&[&["call", "sql"][..], words].concat());
    let call_json = |words: &[&str]| -> Result<Value> { Ok(serde_json::from_str(&call(words)?)?) };
    let milk = json!({"id": 1, "title": "Buy milk", "done": false});
    let tea = json!({"id": 2, "title": "Buy tea", "done": false});
    ensure!(call_json(&["ada", "add", "Buy tea"])? == tea);
    ensure!(call_json(&["ada", "pending"])? == json!([tea, milk]));
    call(&["ada", "complete", "1"])?;
    ensure!(call_json(&["ada", "pending"])? == json!([tea]));
    ensure!(call(&["ada", "complete", "3"]).is_err(), "an unknown to-do was completed");
    ensure!(call_json(&["bob", "pending"])? == json!([]));
    Ok(())
}

/// Checks `shardloom workflow` against the rows and replies of a real workflow library.
fn check_workflow(cluster: &Cluster) -> Result<()> {
    let workflow = |words: &[&str]| -> Result<Value> {
        Ok(serde_json::from_str(&cluster.cli(&[&["workflow", "--json"][..], words].concat())?)?)
    };
    let list = workflow(&["list", "workflow"])?;
    let key = list["runs"][0]["key"].as_str().context("the next steps started no run")?;
    let input = workflow(&["show", "workflow", key])?["input"].take();
    let input: Vec<String> = input.as_array().context("no input")?.iter().map(Value::to_string).collect();
    for key in ["signalled", "cancelled"] {
        let words = ["start", "workflow", key].into_iter().chain(input.iter().map(String::as_str));
        ensure!(workflow(&words.collect::<Vec<_>>())?["status"] == "running");
    }
    let wait_for = |key: &str, statuses: &[&str]| {
        cluster.wait("the run's status", RUN_TIMEOUT, |_| match workflow(&["show", "workflow", key])? {
            details if statuses.iter().any(|status| details["run"]["status"] == *status) => Ok(details),
            details => bail!("{details}"),
        })
    };

    let waiting = wait_for("signalled", &["waiting"])?;
    let steps = waiting["steps"].as_array().context("no steps")?;
    let step = steps.last().context("no steps")?;
    ensure!(step["kind"] == "wait" && step["status"] == "waiting", "{waiting}");
    workflow(&["signal", "workflow", "signalled", step["name"].as_str().context("no name")?])?;
    let resumed = wait_for("signalled", &["sleeping", "completed"])?;
    ensure!(resumed["steps"][steps.len() - 1]["status"] == "completed", "{resumed}");

    wait_for("cancelled", &["waiting"])?;
    ensure!(workflow(&["cancel", "workflow", "cancelled", "42"])?["cancelled"] == true);
    ensure!(wait_for("cancelled", &["cancelled"])?["run"]["error"] == "42");
    ensure!(workflow(&["cancel", "workflow", "cancelled"])?["cancelled"] == false);
    let words = ["workflow", "start", "workflow", "cancelled"].into_iter();
    let repeated = cluster.cli(&words.chain(input.iter().map(String::as_str)).collect::<Vec<_>>())?;
    ensure!(repeated.contains("has already finished (cancelled), so nothing was started"), "{repeated}");
    let late = workflow(&["signal", "workflow", "cancelled", "late"]).err().context("the signal was sent")?;
    ensure!(late.to_string().contains("has finished"), "{late}");
    Ok(())
}
