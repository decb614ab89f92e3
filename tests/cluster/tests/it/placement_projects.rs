//! Shard function, pool function and weigher projects, from `shardloom new` to a running cluster.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::compilers::{has_tool, with_compilers};
use shardloom_harness::{ClusterOptions, artefacts};

use crate::examples::slow_compile_options;
use crate::projects::{edit, run, run_ok};

/// Timeout for load to reach the weigher.
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates the project `words` from a prebuilt workload.
fn create_workload(cluster: &Cluster, shard_function: &str) -> Result<()> {
    let project = cluster.directory().join("words");
    fs::create_dir_all(&project)?;
    fs::copy(artefacts::guest("word-count")?, project.join("words.wasm"))?;
    let manifest =
        format!("name = 'words'\nlanguage = 'rust'\n[deploy]\nshard_function = '{shard_function}'");
    Ok(fs::write(project.join("shardloom.toml"), manifest)?)
}

fn shard_of(cluster: &Cluster, workload: &str, key: &str) -> Result<u32> {
    let reply = cluster.call(0, workload, key, "", b"")?.ensure_ok()?;
    Ok(reply.owner_and_epoch().context("the reply has no owner stamp")?.shard)
}

fn expect_error(cluster: &Cluster, args: &[&str], expected: &str) -> Result<()> {
    let output = run(cluster, args)?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && stderr.contains(expected), "{args:?}: {stderr}");
    Ok(())
}

#[test]
fn manifest_names_shard_function() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        create_workload(cluster, "../function.wasm")?;
        expect_error(cluster, &["deploy", "words"], "cannot read the shard function words/../function.wasm")?;
        // The flag takes precedence.
        let function = artefacts::guest("by-tenant")?.display().to_string();
        run_ok(cluster, &["deploy", "words", "--name", "flagged", "--shard-function", &function])?;

        fs::copy(&function, cluster.directory().join("function.wasm"))?;
        run_ok(cluster, &["deploy", "words"])?;
        let expected = shard_of(cluster, "flagged", "acme")?;
        for item in 0..10 {
            ensure!(shard_of(cluster, "words", &format!("acme:{item}"))? == expected, "item {item} strayed");
        }
        Ok(())
    });
}

#[test]
fn project_of_wrong_kind_is_rejected() {
    with_cluster(ClusterOptions::new(1), |cluster| {
        run_ok(cluster, &["new", "function", "--lang", "c", "--kind", "shard-function"])?;
        run_ok(cluster, &["new", "weigher", "--lang", "c", "--kind", "weigher"])?;
        create_workload(cluster, "../weigher")?;
        for (args, expected) in [
            (&["deploy", "function"][..], "is a shard function project, not a workload"),
            (&["deploy", "weigher"], "use it with `shardloom weigher set weigher`"),
            (&["deploy", "words"], "is a weigher project, not a shard function"),
            (&["weigher", "set", "function"], "is a shard function project, not a weigher"),
            (&["plan", "--weigher", "words"], "is a workload project, not a weigher"),
            (&["new", "web", "--lang", "c", "--kind", "weigher", "--http"], "applies only to a workload"),
        ] {
            expect_error(cluster, args, expected)?;
        }
        Ok(())
    });
}

#[test]
fn guides_show_template_sources() -> Result<()> {
    let read = |path: String| fs::read_to_string(artefacts::workspace().join(path));
    for (guide, template) in [
        ("shard-functions", "shard-function/typescript/shard-function.ts"),
        ("shard-functions", "shard-function/python/shard_function.py"),
        ("weighers", "weigher/typescript/weigher.ts"),
        ("weighers", "weigher/python/weigher.py"),
    ] {
        let source = read(format!("sdk/templates/{template}"))?;
        ensure!(
            read(format!("docs/guides/{guide}.md"))?.contains(&source),
            "{guide} differs from {template}"
        );
    }
    Ok(())
}

#[test]
fn typescript_templates_work() {
    check_templates("ts", "npm install --no-audit && npm test && npm run types");
}

#[test]
fn javascript_templates_work() {
    check_templates("js", "npm install --no-audit && npm test");
}

#[test]
fn python_templates_work() {
    if has_tool("componentize-py") {
        check_templates("python", "python3 -m unittest");
    }
}

#[test]
fn rust_templates_work() {
    check_templates("rust", "cargo test");
}

#[test]
fn go_templates_work() {
    if has_tool("go") {
        check_templates("go", "go test .");
    }
}

#[test]
fn c_templates_work() {
    if has_tool("zig") {
        check_templates("c", "make test");
    }
}

/// Creates a project of each kind, runs its tests, and builds it. Uses the shard function and the weigher on
/// a cluster.
fn check_templates(language: &str, test_command: &str) {
    with_cluster(
        slow_compile_options(1).map(|options| ClusterOptions { shards: 13, ..options }),
        |cluster| {
            for kind in ["shard-function", "pool-function", "weigher"] {
                run_ok(cluster, &["new", kind, "--lang", language, "--kind", kind])?;
                let mut shell = Command::new("sh");
                let output =
                    with_compilers(shell.args(["-c", test_command]), &cluster.directory().join(kind))?;
                ensure!(output.status.success(), "{kind}: {output:?}");
            }
            run_ok(cluster, &["build", "pool-function"])?;
            check_shard_function(cluster)?;
            check_weigher(cluster)
        },
    );
}

/// The placement that all templates implement.
fn expected_shard(tenant: &str) -> u32 {
    tenant.bytes().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
        % 13
}

fn check_shard_function(cluster: &Cluster) -> Result<()> {
    create_workload(cluster, "../shard-function")?;
    let stderr = run_ok(cluster, &["deploy", "words"])?;
    ensure!(stderr.contains("shard-function.wasm does not exist; building it"), "{stderr}");
    let longest = "é".repeat(250);
    for tenant in (0..200).map(|number| format!("tenant-{number}")).chain([longest]) {
        let shard = shard_of(cluster, "words", &format!("{tenant}:key"))?;
        ensure!(shard == expected_shard(&tenant), "{tenant} is on shard {shard}");
    }
    let stderr = run_ok(cluster, &["deploy", "words"])?;
    ensure!(!stderr.contains("building"), "{stderr}");
    Ok(())
}

fn check_weigher(cluster: &Cluster) -> Result<()> {
    let dry_run = |config| ["weigher", "run", "--dry-run", "weigher", "--json", "--config", config];
    expect_error(cluster, &dry_run("write-cost=high"), "write-cost must be a number")?;
    let weights = |config| -> Result<Vec<u32>> {
        let output = run(cluster, &dry_run(config))?;
        let reply: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        Ok(serde_json::from_value(reply["weight_of_shards"].clone())?)
    };
    let hot = expected_shard("hot") as usize;
    cluster.wait("the busy shard to be the heaviest", LOAD_TIMEOUT, |cluster| {
        (0..50).try_for_each(|_| shard_of(cluster, "words", "hot").map(drop))?;
        let weights = weights("ignore=other")?;
        ensure!(weights[hot] > 2 && weights.iter().max() == Some(&weights[hot]), "{weights:?}");
        Ok(())
    })?;
    let without_load = weights("ignore=words")?;
    ensure!(without_load == [1; 13], "{without_load:?}");

    edit(cluster, "weigher/README.md", "# weigher", "# changed")?;
    let stderr = run_ok(cluster, &["weigher", "set", "weigher"])?;
    ensure!(stderr.contains("is out of date; rebuilding it"), "{stderr}");
    Ok(())
}
