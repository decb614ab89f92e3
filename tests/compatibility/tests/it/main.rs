//! Checks that this build opens and restores the data of released builds, and replies as they did.

mod migration;
mod rebuilt_workflows;
mod recorded_cluster;
mod tables;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use shardloom_compatibility::{
    APPLICATION, BUCKET_ARCHIVE, COMPONENTS, Exchange, FEATURES, HISTORY, KEYS, LANGUAGES, PENDING_WORK,
    PYTHON_WORKFLOW, SQL, STRICT_WORKFLOW, TABLES, TYPESCRIPT_WORKFLOW, WORKLOAD, WRANGLER, builds,
    collect_exchanges, components_in, find_regressions, history_age_seconds, restore_bucket,
    restore_directory, single_node, verify_application, verify_components, verify_features,
    verify_feed_resumes, verify_history, verify_history_backup, verify_pending_work, verify_sql,
    verify_tables, verify_workflow, verify_wrangler,
};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::http::call_path;
use shardloom_harness::s3::S3Server;

use recorded_cluster::RecordedCluster;

/// Runs a test on every recording.
fn for_each_recording(test: impl Fn(&Path) -> Result<()>) -> Result<()> {
    let builds = builds()?;
    ensure!(!builds.is_empty(), "there is no recording");
    builds.iter().try_for_each(|build| test(build).with_context(|| build.display().to_string()))
}

/// Checks that every key has its recorded value.
fn check_all_keys(read: impl Fn(&str) -> Result<String>) -> Result<()> {
    for key in 0..KEYS {
        let value = read(&format!("key-{key}"))?;
        ensure!(value.trim() == key.to_string(), "key-{key} reads {value:?}");
    }
    Ok(())
}

fn check_write(cli: &CommandLine) -> Result<()> {
    let sum = cli.run(&["call", WORKLOAD, "key-7", "--method=add", "--body=100"])?;
    ensure!(sum.trim() == "107", "adding 100 to key-7 gave {sum}");
    Ok(())
}

fn check_recorded_keys(cluster: &RecordedCluster) -> Result<()> {
    check_all_keys(|key| {
        let url = format!("{}{}", cluster.url(1), call_path(WORKLOAD, key, "get"));
        Ok(cluster.http.request("POST", url).send()?.ensure_ok()?.text())
    })
}

#[test]
fn released_data_and_replies_stay_compatible() -> Result<()> {
    for_each_recording(|build| {
        let mut cluster = RecordedCluster::open(build)?;
        let result = cluster.wait().and_then(|()| collect_exchanges(&cluster.url(0), &cluster.token));
        let now = result.with_context(|| cluster.logs())?;
        let recorded_exchanges: Vec<Exchange> =
            serde_json::from_slice(&fs::read(build.join("exchanges.json"))?)?;
        ensure!(recorded_exchanges.len() <= now.len(), "requests are no longer made");
        let regressions: Vec<String> = recorded_exchanges
            .iter()
            .zip(&now)
            .flat_map(|(recorded_exchanges, now)| find_regressions(recorded_exchanges, now))
            .collect();
        ensure!(regressions.is_empty(), "{}", regressions.join("\n"));
        check_recorded_keys(&cluster)?;
        check_write(&cluster.command_line())
    })
}

#[test]
fn released_backups_restore() {
    with_cluster(single_node(), |cluster| for_each_recording(|build| restore_and_verify(cluster, build)));
}

#[test]
fn pending_work_runs_exactly_once() -> Result<()> {
    for recording in recorded(PENDING_WORK)? {
        let mut upgraded_cluster = RecordedCluster::open(&recording)?;
        upgraded_cluster.wait()?;
        verify_pending_work(&upgraded_cluster.command_line())?;
        drop(upgraded_cluster);
        // The recordings have 16 shards.
        for shards in [16, 48] {
            with_cluster(
                ClusterOptions::new(1).map(|options| ClusterOptions { shards, ..options }),
                |cluster| {
                    restore_directory(cluster, &recording)?;
                    verify_pending_work(&cluster.command_line())
                },
            );
        }
    }
    Ok(())
}

#[test]
fn feeds_timers_and_values_survive_upgrade() -> Result<()> {
    for recording in recorded(FEATURES)? {
        let mut upgraded_cluster = RecordedCluster::open(&recording)?;
        upgraded_cluster.wait()?;
        let node = upgraded_cluster.nodes[0].addresses.http;
        verify_feed_resumes(node, &recording)?;
        verify_features(node, &upgraded_cluster.command_line())?;
    }
    Ok(())
}

#[test]
fn timers_and_values_survive_restore() -> Result<()> {
    for recording in recorded(FEATURES)? {
        with_cluster(single_node(), |cluster| {
            restore_directory(cluster, &recording)?;
            verify_features(cluster.node(0).addresses.http, &cluster.command_line())
        });
    }
    Ok(())
}

#[test]
fn tables_survive_upgrade_and_restore() -> Result<()> {
    upgrade_and_restore(TABLES, |cli, _| verify_tables(cli))
}

#[test]
fn sql_databases_match_their_migrations() -> Result<()> {
    upgrade_and_restore(SQL, verify_sql)
}

#[test]
fn typescript_workflow_runs_finish() -> Result<()> {
    upgrade_and_restore(TYPESCRIPT_WORKFLOW, |cli, _| verify_workflow(cli))
}

#[test]
fn strict_workflow_runs_finish() -> Result<()> {
    upgrade_and_restore(STRICT_WORKFLOW, |cli, _| verify_workflow(cli))
}

#[test]
fn application_keeps_its_users() -> Result<()> {
    upgrade_and_restore(APPLICATION, |cli, _| verify_application(cli))
}

#[test]
fn durable_object_keeps_its_state_and_alarm() -> Result<()> {
    upgrade_and_restore(WRANGLER, |cli, _| verify_wrangler(cli))
}

#[test]
fn history_and_fence_survive_upgrade() -> Result<()> {
    for recording in recorded(HISTORY)? {
        let mut upgraded_cluster =
            RecordedCluster::open_in_the_past(&recording, history_age_seconds(&recording)?)?;
        let result = upgraded_cluster.wait().and_then(|()| verify_history(&upgraded_cluster.command_line()));
        result.with_context(|| upgraded_cluster.logs())?;
        with_cluster(single_node(), |cluster| {
            restore_directory(cluster, &recording)?;
            verify_history_backup(&cluster.command_line())
        });
    }
    Ok(())
}

#[test]
fn admin_controls_released_runs_whose_users_have_jwts() -> Result<()> {
    // The admin has no account at the issuer, so it need not answer.
    let issuer = TcpListener::bind("127.0.0.1:0")?;
    let callers = format!("--callers=jwt:http://{}", issuer.local_addr()?);
    for recording in recorded(TYPESCRIPT_WORKFLOW)? {
        with_cluster(single_node(), |cluster| {
            restore_directory(cluster, &recording)?;
            let components = components_in(&cluster.node(0).data_directory())?;
            cluster.deploy_file(components.first().context("no component")?, "orders", &[&callers])?;
            ensure!(cluster.cli(&["workflow", "start", "orders", "new", "new"]).is_err());
            cluster.cli(&["workflow", "signal", "orders", "signal", "approved", "ada"])?;
            cluster.cli(&["workflow", "cancel", "orders", "sleep", "fraud"])?;
            ensure!(cluster.cli(&["workflow", "list", "orders", "--status=cancelled"])?.contains("sleep"));
            let audit = cluster.cli(&["audit"])?;
            for action in ["signal the workflow run", "cancel the workflow run"] {
                ensure!(audit.contains(action), "{audit}");
            }
            Ok(())
        });
    }
    Ok(())
}

#[test]
fn python_workflow_runs_finish() -> Result<()> {
    upgrade_and_restore(PYTHON_WORKFLOW, |cli, _| verify_workflow(cli))
}

#[test]
fn released_bucket_backups_restore() -> Result<()> {
    let Some(server) = S3Server::start_or_skip()? else { return Ok(()) };
    let check = |part: &str, verify: fn(&Cluster, &Path) -> Result<()>| -> Result<()> {
        for archive in recorded(&format!("{part}/{BUCKET_ARCHIVE}"))? {
            let recording = archive.parent().context("the archive has no directory")?;
            with_cluster(single_node(), |cluster| {
                restore_bucket(cluster, &server, recording)
                    .and_then(|()| verify(cluster, recording))
                    .with_context(|| archive.display().to_string())
            });
        }
        Ok(())
    };
    check(PENDING_WORK, |cluster, _| verify_pending_work(&cluster.command_line()))?;
    check(FEATURES, |cluster, _| verify_features(cluster.node(0).addresses.http, &cluster.command_line()))?;
    check(TABLES, |cluster, _| verify_tables(&cluster.command_line()))?;
    check(SQL, |cluster, recording| verify_sql(&cluster.command_line(), recording))?;
    check(TYPESCRIPT_WORKFLOW, |cluster, _| verify_workflow(&cluster.command_line()))
}

#[test]
fn released_components_run() {
    let languages: Vec<&str> = LANGUAGES.into_iter().filter(|language| *language != "python").collect();
    with_cluster(single_node(), |cluster| verify_components(cluster, &recorded(COMPONENTS)?, &languages));
}

#[test]
fn released_python_components_run() {
    with_cluster(single_node(), |cluster| verify_components(cluster, &recorded(COMPONENTS)?, &["python"]));
}

/// Runs `verify` on the data directories of `part` in every recording, and then on its restored backup.
fn upgrade_and_restore(part: &str, verify: fn(&CommandLine, &Path) -> Result<()>) -> Result<()> {
    for recording in recorded(part)? {
        let mut upgraded_cluster = RecordedCluster::open(&recording)?;
        let result =
            upgraded_cluster.wait().and_then(|()| verify(&upgraded_cluster.command_line(), &recording));
        result.with_context(|| format!("{}\n{}", recording.display(), upgraded_cluster.logs()))?;
        // This adds the compiled components to the cache.
        drop(upgraded_cluster);
        with_cluster(single_node(), |cluster| {
            restore_directory(cluster, &recording)?;
            verify(&cluster.command_line(), &recording)
        });
    }
    Ok(())
}

/// Returns the path of `part` in every recording that has it.
fn recorded(part: &str) -> Result<Vec<PathBuf>> {
    let paths: Vec<_> = builds()?.iter().map(|build| build.join(part)).filter(|path| path.exists()).collect();
    ensure!(!paths.is_empty(), "no recording has {part}");
    Ok(paths)
}

fn restore_and_verify(cluster: &Cluster, build: &Path) -> Result<()> {
    restore_directory(cluster, build)?;
    check_all_keys(|key| Ok(cluster.call(0, WORKLOAD, key, "get", b"")?.ensure_ok()?.text()))?;
    let stored_value = cluster.call(0, "kv", "key-1", "get", b"")?.ensure_ok()?.text();
    ensure!(stored_value == "a value", "kv has {stored_value:?}");
    check_write(&cluster.command_line())?;
    // Clean up for the next recording.
    let workloads: Vec<Value> =
        cluster.request(0, "GET", "/v1/workloads").token(cluster.token()).send()?.ensure_ok()?.json()?;
    for name in workloads.iter().filter_map(|workload| workload["name"].as_str()).chain(["gone"]) {
        cluster.cli(&["undeploy", name, "--delete-state"])?;
    }
    Ok(())
}
