//! Admin operations: their locks, and `shardloom operations`.

mod conversion_faults;
mod generated;
mod lost_command;
mod model;
mod stepped;

use anyhow::{Context, Result, ensure};
use shardloom_api::operations::{AdminOperation, OperationList, OperationType};
use shardloom_api::workloads::Workload;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};

use self::stepped::{DEADLINE, SteppedCommand};
use crate::backup::{back_up, check_cli_fails};

const RESTORE_ROWS: &str = "POST /v1/admin/restore/shards/";

fn running_operations(cluster: &Cluster) -> Result<Vec<AdminOperation>> {
    let list: OperationList = cluster.admin(0, "GET", "/v1/admin/operations").send()?.ensure_ok()?.json()?;
    Ok(list.running().cloned().collect())
}

/// Runs a test on one node, where the key `ada` of `shop` has the value 5.
fn with_shop(test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 2, ..options }), |cluster| {
        cluster.deploy("scripted", "shop", &[])?;
        script(cluster, "set ada 5")?;
        test(cluster)
    });
}

fn script(cluster: &Cluster, script: &str) -> Result<String> {
    Ok(cluster.call(0, "shop", "ada", "", script.as_bytes())?.ensure_ok()?.text().trim().to_owned())
}

fn expect_value(cluster: &Cluster, expected: &str) -> Result<()> {
    let actual = script(cluster, "get ada")?;
    ensure!(actual == expected, "ada has {actual}, expected {expected}");
    Ok(())
}

/// Starts a command, and holds its first request that starts with `prefix`.
fn hold(cluster: &Cluster, arguments: &[&str], prefix: &str) -> Result<SteppedCommand> {
    let mut command = SteppedCommand::spawn(cluster.cli_command(arguments)?, cluster.node(0).addresses.http)?;
    while !command.next_request()?.context("the command exited early")?.starts_with(prefix) {
        command.send()?;
    }
    Ok(command)
}

fn release(mut command: SteppedCommand) -> Result<(Option<i32>, String)> {
    while command.next_request()?.is_some() {
        command.send()?;
    }
    command.outcome()
}

fn operation_id(cluster: &Cluster, kind: OperationType) -> Result<String> {
    let matching_operation =
        running_operations(cluster)?.into_iter().find(|operation| operation.summary.kind == kind);
    Ok(matching_operation.with_context(|| format!("no {kind} is running"))?.summary.id.to_string())
}

/// Runs each `shardloom` command that `advice` has in backticks. The arguments must need no quotes.
fn run_suggested_commands(cluster: &Cluster, advice: &str) -> Result<()> {
    for command in advice.split('`').skip(1).step_by(2).filter_map(|code| code.strip_prefix("shardloom ")) {
        cluster.cli(&Vec::from_iter(command.split(' ')))?;
    }
    Ok(())
}

fn directory(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(name).display().to_string()
}

#[test]
fn restore_lock_survives_restart() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        script(cluster, "set ada 6")?;
        drop(hold(cluster, &["restore", &monday, "--workload", "shop"], RESTORE_ROWS)?);
        cluster.kill(0)?;
        cluster.restart(0)?;
        cluster.wait_until_served(DEADLINE)?;
        let id = operation_id(cluster, OperationType::Restore)?;
        let status = cluster.cli(&["status"])?;
        ensure!(status.contains(&format!("operation  {id} restore, locks shop")), "{status}");
        check_cli_fails(cluster, &["undeploy", "shop"], &format!("shardloom operations resume {id}"))?;
        cluster.cli(&["operations", "resume", &id])?;
        check_cli_fails(cluster, &["operations", "abort", &id], "has already ended: completed")?;
        expect_value(cluster, "5")
    });
}

#[test]
fn partial_restore_is_not_listed() {
    with_shop(|cluster| {
        cluster.deploy("counter", "carts", &["--state-scope", "object"])?;
        cluster.call(0, "carts", "ada", "add", b"1")?.ensure_ok()?;
        let monday = back_up(cluster, "monday")?;
        let restore = hold(cluster, &["restore", &monday, "--workload", "carts"], RESTORE_ROWS)?;
        let reads: [&[&str]; 4] =
            [&["objects", "carts"], &["state", "carts", "ada"], &["timers", "carts"], &["messages", "carts"]];
        for read in reads {
            check_cli_fails(cluster, read, "carts is being restored")?;
        }
        let (code, stderr) = release(restore)?;
        ensure!(code == Some(0), "{stderr}");
        reads.iter().try_for_each(|read| cluster.cli(read).map(drop))
    });
}

#[test]
fn delayed_restore_is_not_repeated() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        let arguments = ["restore", monday.as_str(), "--workload", "shop"];
        let slower = hold(cluster, &arguments, "POST /v1/admin/restore ")?;
        cluster.cli(&arguments)?;
        script(cluster, "set ada 7")?;
        let (code, stderr) = release(slower)?;
        ensure!(code == Some(0) && stderr.contains("the restore is complete"), "{stderr}");
        expect_value(cluster, "7")
    });
}

#[test]
fn late_renewal_starts_no_backup() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        let tuesday = directory(cluster, "tuesday");
        let mut backup = hold(cluster, &["backup", &tuesday], "POST /v1/admin/backup/messages")?;
        cluster.cli(&["restore", &monday, "--workload", "shop"])?;
        backup.send()?;
        backup.receive()?;
        let running = running_operations(cluster)?;
        ensure!(running.is_empty(), "{running:?}");
        let (code, stderr) = release(backup)?;
        ensure!(code == Some(0) && stderr.contains("starting over"), "{stderr}");
        Ok(())
    });
}

#[test]
fn suspended_backup_spares_its_replacement() {
    with_shop(|cluster| {
        let monday = directory(cluster, "monday");
        let suspended = hold(cluster, &["backup", &monday], "POST /v1/admin/backup/messages")?;
        std::fs::remove_dir_all(&monday)?;
        script(cluster, "set ada 6")?;
        back_up(cluster, "monday")?;
        let (code, stderr) = release(suspended)?;
        ensure!(code == Some(1) && stderr.contains("was moved or deleted"), "{stderr}");
        script(cluster, "set ada 7")?;
        cluster.cli(&["restore", &monday, "--workload", "shop"])?;
        expect_value(cluster, "6")
    });
}

#[test]
fn advice_recovers_from_a_lost_backup() {
    with_shop(|cluster| {
        let spare = back_up(cluster, "spare")?;
        for selection in [&[][..], &["--workload", "shop"]] {
            let lost = back_up(cluster, "lost")?;
            cluster.cli(&["undeploy", "shop", "--delete-state"])?;
            let arguments = [&["restore", &lost], selection].concat();
            let restore = hold(cluster, &arguments, "POST /v1/admin/restore ")?;
            std::fs::remove_dir_all(&lost)?;
            let (code, stderr) = release(restore)?;
            ensure!(code == Some(1) && stderr.contains("was moved or deleted"), "{stderr}");
            ensure!(stderr.contains("`shardloom restore --abort`"), "{stderr}");

            let id = operation_id(cluster, OperationType::Restore)?;
            let effect = if selection.is_empty() { "leaves" } else { "returns" };
            let advice = format!("`shardloom operations abort {id}`, which {effect} its workloads");
            check_cli_fails(cluster, &["operations", "resume", &id], &advice)?;
            std::fs::create_dir(&lost)?;
            check_cli_fails(cluster, &["operations", "resume", &id], &advice)?;

            cluster.cli(&["restore", "--abort"])?;
            cluster.cli(&[&["restore", &spare], selection].concat())?;
            expect_value(cluster, "5")?;
        }
        Ok(())
    });
}

#[test]
fn restore_rejects_concurrent_deploy() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        let restore = hold(cluster, &["restore", &monday, "--workload", "shop"], "POST /v1/admin/restore ")?;
        cluster.deploy("scripted", "shop", &["--host-only", "refund"])?;
        let (code, stderr) = release(restore)?;
        ensure!(code == Some(1) && stderr.contains("nothing was changed"), "{stderr}");
        Ok(())
    });
}

#[test]
fn delayed_deletion_spares_a_later_restore() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        let deletion = hold(cluster, &["undeploy", "shop", "--delete-state", "--yes"], "DELETE ")?;
        cluster.cli(&["restore", &monday, "--workload", "shop"])?;
        script(cluster, "set ada 7")?;
        let (code, stderr) = release(deletion)?;
        ensure!(code == Some(1) && stderr.contains("nothing was changed"), "{stderr}");
        expect_value(cluster, "7")
    });
}

#[test]
fn full_restore_locks_undeployed_workloads() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        script(cluster, "set ada 6")?;
        let tuesday = back_up(cluster, "tuesday")?;
        cluster.cli(&["undeploy", "shop", "--delete-state"])?;
        drop(hold(cluster, &["restore", &monday], RESTORE_ROWS)?);
        let id = operation_id(cluster, OperationType::Restore)?;
        let status = cluster.call(0, "shop", "ada", "", b"get ada")?.status;
        ensure!(status == 503, "a call during the restore gets {status}");
        check_cli_fails(cluster, &["objects", "shop"], &format!("(operation {id})"))?;
        let listing = cluster.cli(&["workloads"])?;
        ensure!(listing.contains(&format!("operation {id} (restore) locks all workloads")), "{listing}");
        check_cli_fails(cluster, &["operations", "resume", &id, "--directory", &tuesday], &monday)?;
        cluster.cli(&["operations", "resume", &id])?;
        expect_value(cluster, "5")
    });
}

#[test]
fn waiting_sender_learns_of_pause() {
    with_shop(|cluster| {
        cluster.cli(&["pause", "shop"])?;
        let arguments = ["send", "shop", "ada", "--body", "set ada 6", "--wait"];
        let mut sender = hold(cluster, &arguments, "GET /v1/sent/")?;
        sender.send()?;
        sender.receive()?;
        cluster.cli(&["resume", "shop"])?;
        let (code, stderr) = release(sender)?;
        ensure!(code == Some(0) && stderr.contains("delivery is paused"), "{stderr}");
        expect_value(cluster, "6")
    });
}

#[test]
fn oversized_message_is_the_senders_error() {
    with_shop(|cluster| {
        check_cli_fails(cluster, &["send", "shop", "ada", "--body", &"x".repeat(62_000)], "too-large")
    });
}

#[test]
fn aborted_conversion_serves_again() {
    with_shop(|cluster| {
        let (first, second) = (directory(cluster, "first"), directory(cluster, "second"));
        let conversion = hold(cluster, &["to-objects", "shop", &first], "POST /v1/admin/restore ")?;
        let id = operation_id(cluster, OperationType::ToObjects)?;
        check_cli_fails(cluster, &["to-objects", "shop", &first], "another command is writing")?;
        check_cli_fails(cluster, &["to-objects", "shop", &second], &format!("locked by operation {id}"))?;
        cluster.cli(&["operations", "abort", &id])?;
        script(cluster, "set ada 8")?;
        let (code, stderr) = release(conversion)?;
        ensure!(code == Some(1) && stderr.contains("was aborted, which redeployed shop"), "{stderr}");
        expect_value(cluster, "8")
    });
}

#[test]
fn conversion_rejects_its_directory_before_the_prompt() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        let file = format!("{monday}/manifest.json");
        for (path, cause) in
            [(&monday[..], "is not empty"), (&file, &file), ("s3://backups/shop", "is a URL")]
        {
            let output = cluster.cli_output(&["to-objects", "shop", path])?;
            let stderr = String::from_utf8(output.stderr)?;
            ensure!(!output.status.success() && stderr.contains(cause), "{stderr}");
            ensure!(!stderr.contains("warning"), "{stderr}");
        }
        expect_value(cluster, "5")
    });
}

#[test]
fn scripted_abort_does_not_suggest_resuming() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        cluster.cli(&["undeploy", "shop", "--delete-state"])?;
        drop(hold(cluster, &["restore", &monday], RESTORE_ROWS)?);
        let id = operation_id(cluster, OperationType::Restore)?;
        let stderr = String::from_utf8(cluster.cli_output(&["operations", "abort", &id])?.stderr)?;
        ensure!(stderr.contains("deletes the rows") && !stderr.contains("resume"), "{stderr}");
        Ok(())
    });
}

#[test]
fn conversion_names_the_key_limit() {
    with_shop(|cluster| {
        let key = "k".repeat(1_000);
        cluster.call(0, "shop", &key, "", format!("set {key} 1").as_bytes())?.ensure_ok()?;
        check_cli_fails(
            cluster,
            &["to-objects", "shop", &directory(cluster, "by-shard")],
            "exceeds the limit",
        )
    });
}

#[test]
fn backup_does_not_resume_in_an_unrelated_directory() {
    with_shop(|cluster| {
        drop(hold(cluster, &["backup", &directory(cluster, "monday")], "POST /v1/admin/backup/messages")?);
        let (id, unrelated) =
            (operation_id(cluster, OperationType::Backup)?, directory(cluster, "unrelated"));
        std::fs::create_dir_all(format!("{unrelated}/shards"))?;
        let resume = ["operations", "resume", &id, "--directory", &unrelated];
        check_cli_fails(cluster, &resume, "does not contain an interrupted backup")
    });
}

#[test]
fn backup_killed_after_its_manifest_is_kept() {
    with_shop(|cluster| {
        let monday = directory(cluster, "monday");
        drop(hold(cluster, &["backup", &monday], "POST /v1/admin/operations/")?);
        script(cluster, "set ada 6")?;
        let id = operation_id(cluster, OperationType::Backup)?;
        let stderr = String::from_utf8(cluster.cli_output(&["operations", "resume", &id])?.stderr)?;
        ensure!(stderr.contains("contains a finished backup"), "{stderr}");
        run_suggested_commands(cluster, &stderr)?;
        ensure!(running_operations(cluster)?.is_empty(), "the advice did not end the operation: {stderr}");
        cluster.cli(&["restore", &monday, "--workload", "shop"])?;
        expect_value(cluster, "5")
    });
}

#[test]
fn blocked_conversion_names_own_operation() {
    with_shop(|cluster| {
        cluster.deploy("counter", "other", &[])?;
        cluster.call(0, "other", "ada", "add", b"1")?.ensure_ok()?;
        let monday = back_up(cluster, "monday")?;
        let arguments = ["to-objects", "shop", &directory(cluster, "by-shard")];
        let conversion = hold(cluster, &arguments, "POST /v1/admin/restore ")?;
        let id = operation_id(cluster, OperationType::ToObjects)?;
        let restore = hold(cluster, &["restore", &monday, "--workload", "other"], RESTORE_ROWS)?;
        let (code, stderr) = release(conversion)?;
        let advice = format!("shop stays offline until you run `shardloom operations resume {id}`");
        ensure!(code == Some(1) && stderr.contains(&advice), "{stderr}");
        ensure!(release(restore)?.0 == Some(0), "the restore failed");
        cluster.cli(&["operations", "resume", &id])?;
        expect_value(cluster, "5")
    });
}

#[test]
fn conversion_resumes_with_original_patterns() {
    with_shop(|cluster| {
        let by_shard = directory(cluster, "by-shard");
        drop(hold(cluster, &["to-objects", "shop", &by_shard], "GET /v1/admin/backup/shards/")?);
        ensure!(running_operations(cluster)?.is_empty(), "the check took a lock");
        drop(hold(cluster, &["to-objects", "shop", &by_shard], RESTORE_ROWS)?);
        check_cli_fails(cluster, &["to-objects", "shop", &by_shard, "--row", "a{key}"], "other patterns")?;
        cluster.cli(&["operations", "resume", &operation_id(cluster, OperationType::ToObjects)?])?;
        ensure!(cluster.cli(&["objects", "shop"])?.trim() == "ada");
        expect_value(cluster, "5")
    });
}

#[test]
fn conversion_aborts_on_late_row() {
    with_shop(|cluster| {
        script(cluster, "delete ada\nset balance-ada 5")?;
        let arguments = ["to-objects", "shop", &directory(cluster, "by-shard"), "--row", "balance-{key}"];
        let conversion = hold(cluster, &arguments, "POST /v1/admin/operations ")?;
        script(cluster, "set ada 5")?;
        let (code, stderr) = release(conversion)?;
        ensure!(code == Some(1) && stderr.contains("is serving as before"), "{stderr}");
        expect_value(cluster, "5")
    });
}

#[test]
fn conversion_enforces_state_limit() {
    with_shop(|cluster| {
        cluster.deploy("scripted", "shop", &["--limit", "state_bytes=900"])?;
        let key = "k".repeat(200);
        let write = format!("set {key} {}", "v".repeat(600));
        let reply = cluster.call(0, "shop", &key, "", write.as_bytes())?.ensure_ok()?.text();
        ensure!(reply.trim() == "ok", "{reply}");
        let arguments = ["to-objects", "shop", &directory(cluster, "by-shard")];
        check_cli_fails(cluster, &arguments, "over its limit of 900")?;
        expect_value(cluster, "5")?;
        cluster.deploy("scripted", "shop", &["--limit", "state_bytes=1100"])?;
        cluster.cli(&arguments)?;
        script(cluster, "set ada 6")?;
        expect_value(cluster, "6")
    });
}

#[test]
fn restore_omits_oversized_version_history() {
    with_shop(|cluster| {
        let names = ["shop", "a", "b", "c"];
        let rules = |version: u32| format!("{version:060000}");
        for name in names {
            for version in 0..10 {
                cluster.deploy("scripted", name, &["--config", &format!("rules={}", rules(version))])?;
            }
        }
        let monday = back_up(cluster, "monday")?;
        script(cluster, "set ada 6")?;
        let mut arguments = vec!["restore", &monday];
        arguments.extend(names.iter().flat_map(|name| ["--workload", name]));
        let output = cluster.cli_output(&arguments)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() && stderr.contains("of shop are not restored"), "{stderr}");
        cluster.cli(&["rollback", "shop"])?;
        let shop: Workload = cluster.admin(0, "GET", "/v1/workloads/shop").send()?.ensure_ok()?.json()?;
        ensure!(shop.spec.config["rules"] == rules(8), "the newest versions were not restored");
        expect_value(cluster, "5")
    });
}

#[test]
fn restore_reads_large_manifest() {
    with_shop(|cluster| {
        let monday = back_up(cluster, "monday")?;
        script(cluster, "set ada 6")?;
        // Whitespace stands in for the settings of a full control state.
        let manifest = format!("{monday}/manifest.json");
        std::fs::write(&manifest, " ".repeat(65 << 20) + &std::fs::read_to_string(&manifest)?)?;
        cluster.cli(&["restore", &monday, "--workload", "shop"])?;
        expect_value(cluster, "5")
    });
}

#[test]
fn interrupted_backup_resumes_without_blocking() {
    with_shop(|cluster| {
        let nightly = directory(cluster, "nightly");
        drop(hold(cluster, &["backup", &nightly], "GET /v1/admin/backup/shards/")?);
        cluster.deploy("scripted", "shop", &["--config", "release=2"])?;
        script(cluster, "set ada 9")?;
        cluster.cli(&["operations", "resume", &operation_id(cluster, OperationType::Backup)?])?;
        script(cluster, "set ada 10")?;
        cluster.cli(&["restore", &nightly, "--workload", "shop"])?;
        expect_value(cluster, "9")
    });
}
