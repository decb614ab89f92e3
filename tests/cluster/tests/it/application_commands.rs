//! The commands that select a whole application with `--app`. The guest `faulty` is every class.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::command_line::CommandLine;
use shardloom_harness::http::call_path;
use shardloom_harness::{ClusterOptions, artefacts};

use crate::backup::check_cli_fails;

fn with_node(test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 2, ..options }), |cluster| {
        // The application `blog` has no release, as if 0.2.0 had deployed it.
        cluster.deploy("faulty", "posts", &[])?;
        deploy_blog(cluster, &[])?;
        test(cluster)
    });
}

fn deploy_blog(cluster: &Cluster, flags: &[&str]) -> Result<()> {
    let file = artefacts::guest("gateway")?;
    let flags = [&["--key-from=none", "--grant=invoke:posts"], flags].concat();
    cluster.deploy_file(&file, "blog", &flags).map(drop)
}

/// Writes the project of the application `shop`. It also calls `posts` through a link, in each environment.
fn write_shop(cluster: &Cluster, classes: &[&str]) -> Result<PathBuf> {
    let root = cluster.directory().join("shop");
    let write = |directory: PathBuf, name: &str, guest: &str, options: &str| -> Result<()> {
        fs::create_dir_all(&directory)?;
        let manifest = format!("name = '{name}'\nlanguage = 'rust'\n[deploy]\n{options}");
        fs::write(directory.join("shardloom.toml"), manifest)?;
        fs::copy(artefacts::guest(guest)?, directory.join(format!("{name}.wasm")))?;
        Ok(())
    };
    let options = format!(
        "key_from = 'none'\ngrants = ['invoke:news']\nlinks = {{ news = 'posts' }}\n\
         [gateway]\nworkloads = {classes:?}\n[env.staging]\nlinks = {{ news = 'posts' }}"
    );
    write(root.clone(), "shop", "gateway", &options)?;
    for class in classes {
        write(root.join(class), class, "faulty", "callers = 'token'")?;
    }
    Ok(root)
}

fn deploy_shop(cluster: &Cluster, classes: &[&str], flags: &[&str]) -> Result<()> {
    let root = write_shop(cluster, classes)?.display().to_string();
    cluster.cli(&[&["deploy", &root, "--no-build", "--yes"], flags].concat()).map(drop)
}

/// Deploys `shop` with `cart` and `stock` in two environments. In production, `old` is a former workload.
/// Each workload stores its own name.
fn deploy_both(cluster: &Cluster) -> Result<()> {
    deploy_shop(cluster, &["cart", "old"], &[])?;
    deploy_shop(cluster, &["cart", "stock"], &[])?;
    deploy_shop(cluster, &["cart", "stock"], &["--env=staging"])?;
    WITH_STATE.iter().try_for_each(|name| call(cluster, name, "write-blindly", name).map(drop))
}

const WITH_STATE: [&str; 6] = ["cart", "old", "stock", "cart@staging", "stock@staging", "posts"];

fn call(cluster: &Cluster, workload: &str, method: &str, body: &str) -> Result<String> {
    Ok(cluster.admin(0, "POST", &call_path(workload, "a", method)).body(body).send()?.ensure_ok()?.text())
}

fn cli_json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[args, &["--json"]].concat())?)?)
}

fn stderr(cluster: &Cluster, args: &[&str]) -> Result<String> {
    Ok(String::from_utf8(cluster.cli_output(args)?.stderr)?)
}

fn deployed(cluster: &Cluster) -> Result<String> {
    let list = cli_json(cluster, &["workloads"])?;
    let names = list.as_array().context("no list")?.iter().filter_map(|workload| workload["name"].as_str());
    Ok(Vec::from_iter(names).join(" "))
}

/// Returns the workloads of [`WITH_STATE`] that have rows.
fn with_rows(cluster: &Cluster) -> Result<Vec<&'static str>> {
    let mut names = Vec::new();
    for name in WITH_STATE {
        let state: Value = cluster.admin(0, "GET", &format!("/v1/workloads/{name}/state")).send()?.json()?;
        names.extend(state["bytes"].as_u64().is_some_and(|bytes| bytes > 0).then_some(name));
    }
    Ok(names)
}

fn deployer(cluster: &Cluster, name: &str, patterns: &[&str]) -> Result<CommandLine> {
    let mut command = vec!["token", "create", "--role=deployer", "--name", name];
    command.extend(patterns.iter().flat_map(|pattern| ["--workload", pattern]));
    Ok(CommandLine { token: cluster.cli(&command)?.trim().to_owned(), ..cluster.command_line() })
}

#[test]
fn secrets_reach_the_members_even_before_their_deploy() {
    with_node(|cluster| {
        let file = cluster.directory().join("value").display().to_string();
        let set = |application: &str, value: &str, directory: &Path| -> Result<String> {
            fs::write(&file, value)?;
            let mut command =
                cluster.cli_command(&["secrets", "set", "--app", application, "KEY", "--file", &file])?;
            let output = command.current_dir(directory).output()?;
            Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
        };
        let (project, elsewhere) = (write_shop(cluster, &["cart", "old"])?, cluster.directory().to_owned());
        assert!(set("shop", "first", &elsewhere)?.contains("directory of its shardloom.toml"));
        assert!(set("shop@typo", "first", &project)?.contains("unknown environment typo"));
        assert!(set("posts", "first", &project)?.contains("omit --app"));
        assert_eq!(set("shop", "first", &project)?.trim(), "set secret KEY for shop, cart, old");
        deploy_both(cluster)?;
        assert!(call(cluster, "cart", "config", "")?.contains("first"));
        assert!(cluster.cli(&["secrets", "list", "--app=shop"])?.contains("KEY is not set for stock\n"));

        // A rotation also reaches the former workload, which still has the old value.
        assert_eq!(set("shop", "second", &elsewhere)?.trim(), "set secret KEY for shop, cart, old, stock");
        for name in WITH_STATE {
            let has_secret = call(cluster, name, "config", "")?.contains("second");
            assert_eq!(has_secret, ["cart", "old", "stock"].contains(&name), "{name}");
        }
        assert_eq!(set("blog", "third", &elsewhere)?.lines().next(), Some("set secret KEY for blog, posts"));

        let note = stderr(cluster, &["secrets", "set", "shop", "--file", &file, "OWN"])?;
        assert!(note.contains("use --app shop"), "{note}");
        assert_eq!(cli_json(cluster, &["secrets", "list", "cart"])?.as_array().map(Vec::len), Some(1));
        check_cli_fails(cluster, &["secrets", "remove", "--app=shop", "KEY", "TYPO"], "no secret \"TYPO\"")?;
        check_cli_fails(cluster, &["secrets", "set", "--app=shop", "cart", "KEY"], "cannot be used with")?;
        check_cli_fails(cluster, &["secrets", "set", "--app=shop"], "name of the secret")?;
        cluster.cli(&["secrets", "remove", "--app=shop", "KEY", "OWN"])?;
        assert_eq!(cli_json(cluster, &["secrets", "list", "--app=shop"])?, json!([]));
        Ok(())
    });
}

#[test]
fn scoped_token_reads_logs_and_fences_only_a_whole_application() {
    with_node(|cluster| {
        deploy_both(cluster)?;
        let staging = deployer(cluster, "staging", &["*@staging"])?;
        for name in ["stock@staging", "cart", "posts", "cart@staging", "stock@staging"] {
            call(cluster, name, "log", &format!("from {name}"))?;
        }
        let logs = staging.run(&["logs", "--app=shop@staging"])?;
        let sources = Vec::from_iter(logs.lines().filter_map(|line| line.split([' ', '/']).nth(2)));
        assert_eq!(sources.len(), 3, "{logs}");
        assert!(sources.contains(&"cart@staging") && sources.iter().all(|name| name.ends_with("@staging")));
        assert!(logs.lines().is_sorted_by_key(|line| line.split(' ').next()), "{logs}");
        assert!(stderr(cluster, &["logs", "shop"])?.contains("use --app shop"));

        let mut follow = staging.command(&["logs", "--app=shop@staging", "--follow"])?;
        let mut follow = follow.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut lines = BufReader::new(follow.stdout.take().context("no output")?).lines();
        ensure!(lines.by_ref().take(3).count() == 3);
        call(cluster, "cart@staging", "log", "live")?;
        assert!(lines.next().context("the stream ended")??.ends_with("live"));

        let fenced =
            || Ok::<_, anyhow::Error>(cli_json(cluster, &["status"])?["fences"]["workloads"].clone());
        let partial = deployer(cluster, "partial", &["shop", "cart"])?;
        let error = partial.run(&["fence", "--app=shop"]).err().context("a part was fenced")?.to_string();
        assert!(error.contains("also has old, stock") && fenced()?.get("cart").is_none(), "{error}");
        check_cli_fails(cluster, &["fence", "shop"], "use --app shop")?;
        for (operator, application, members) in [
            (staging, "--app=shop@staging", &["cart@staging", "stock@staging"][..]),
            (cluster.command_line(), "--app=shop", &["cart", "old", "stock"]),
        ] {
            operator.run(&["fence", application])?;
            for name in WITH_STATE {
                assert_eq!(
                    call(cluster, name, "write-blindly", "x").is_err(),
                    members.contains(&name),
                    "{name}"
                );
            }
            operator.run(&["unfence", application])?;
            members.iter().try_for_each(|name| call(cluster, name, "write-blindly", "x").map(drop))?;
        }

        cluster.cli(&["token", "revoke", "staging"])?;
        ensure!(!follow.wait()?.success());
        Ok(())
    });
}

#[test]
fn backup_and_restore_touch_only_the_members() {
    with_node(|cluster| {
        deploy_both(cluster)?;
        let [own, whole] = ["own", "whole"].map(|name| cluster.directory().join(name).display().to_string());
        check_cli_fails(cluster, &["backup", &own, "--app=shpo"], "there is no application shpo")?;
        cluster.cli(&["fence", "--app=shop"])?;
        let backup = cli_json(cluster, &["backup", &own, "--app=shop"])?;
        assert_eq!(backup["names"], json!(["cart", "old", "shop", "stock"]));
        let metrics = cluster.admin(0, "GET", "/metrics").send()?.text();
        let last_backup = metrics.lines().find(|line| line.starts_with("shardloom_last_backup_timestamp"));
        assert!(last_backup.is_none_or(|line| line.ends_with(" 0")), "{last_backup:?}");
        let warning = stderr(cluster, &["restore", &own, "--app=shop"])?;
        assert!(warning.contains("Writes have been fenced since then"), "{warning}");
        assert!(cluster.cli(&["unfence", "--app=shop"])?.contains("resume --app shop"));
        cluster.cli(&["backup", &whole])?;
        check_cli_fails(
            cluster,
            &["restore", &own, "--workload=posts"],
            "it contains: cart, old, shop, stock",
        )?;
        check_cli_fails(cluster, &["restore", &own, "--app=shop@staging"], "no deployed application")?;

        for (directory, application, members) in [
            (&own, "shop", &["cart", "old", "stock"][..]),
            (&whole, "shop", &["cart", "old", "stock"]),
            (&whole, "shop@staging", &["cart@staging", "stock@staging"]),
        ] {
            WITH_STATE.iter().try_for_each(|name| call(cluster, name, "write-blindly", "later").map(drop))?;
            let result = cluster.cli(&["restore", directory, "--app", application])?;
            assert!(result.contains(&format!("resume --app {application}")), "{result}");
            for name in WITH_STATE {
                let expected = if members.contains(&name) { name } else { "later" };
                assert_eq!(call(cluster, name, "written", "")?, expected, "{name} after {application}");
            }
            assert_eq!(cli_json(cluster, &["resume", "--app", application])?["resumed"], json!(members));
        }

        cluster.cli(&["restore", &own, "--app=shop", "--no-deploy"])?;
        assert_eq!(call(cluster, "cart", "written", "")?, "cart");

        // The application comes back from nothing, and is then found without a release.
        cluster.cli(&["undeploy", "--app=shop", "--delete-state", "--yes"])?;
        cluster.cli(&["restore", &own, "--app=shop"])?;
        assert_eq!(call(cluster, "stock", "written", "")?, "stock");
        assert_eq!(cli_json(cluster, &["pause", "--app=shop"])?["paused"], json!(["cart", "stock"]));

        deploy_blog(cluster, &["--grant=invoke:cart"])?;
        check_cli_fails(cluster, &["restore", &own, "--app=shop"], "cart is also used by blog")
    });
}

#[test]
fn undeploy_spares_others_and_can_be_repeated() {
    with_node(|cluster| {
        deploy_both(cluster)?;
        check_cli_fails(cluster, &["undeploy", "--app=shop"], "shop, cart, old, stock, and discards")?;

        // This token cannot see that `blog` uses one of its workloads.
        deploy_blog(cluster, &["--grant=invoke:stock@staging", "--link=stock=stock@staging"])?;
        let staging = deployer(cluster, "staging", &["*@staging"])?;
        let result = staging.run(&["undeploy", "--app=shop@staging", "--delete-state", "--yes"])?;
        assert!(result.contains("kept stock@staging"), "{result}");
        assert_eq!(with_rows(cluster)?, ["cart", "old", "stock", "stock@staging", "posts"]);

        // An unfinished restore locks `old`.
        let names: Value = cluster.admin(0, "GET", "/v1/admin/backup/names").send()?.json()?;
        let begin = json!({ "backup": "ab".repeat(32), "only": { "old": names["old"] } });
        cluster.admin(0, "POST", "/v1/admin/restore").json(&begin).send()?.ensure_ok()?;
        let undeploy = ["undeploy", "--app=shop", "--yes"];
        check_cli_fails(cluster, &undeploy, "failed for old, and succeeded for cart, stock")?;
        assert_eq!(deployed(cluster)?, "blog old posts stock@staging");
        cluster.cli(&["restore", "--abort", "--yes"])?;
        assert_eq!(cli_json(cluster, &undeploy)?["undeployed"], json!(["old"]));
        assert!(cluster.cli(&undeploy)?.contains("already undeployed"));

        let note = stderr(cluster, &["undeploy", "shop", "--delete-state"])?;
        assert!(note.contains("not changed: cart, old, stock. To include them, use --app shop"), "{note}");
        assert_eq!(with_rows(cluster)?, ["cart", "old", "stock", "stock@staging", "posts"]);
        cluster.deploy("linked", "report", &["--grant=call:stock"])?;
        let result = cli_json(cluster, &["undeploy", "--app=shop", "--delete-state", "--yes"])?;
        assert_eq!(result["kept"], json!(["stock"]));
        assert_eq!(with_rows(cluster)?, ["stock", "stock@staging", "posts"]);

        cluster.cli(&["undeploy", "--app=blog", "--delete-state", "--yes"])?;
        assert_eq!(deployed(cluster)?, "report stock@staging");
        Ok(())
    });
}

#[test]
fn worker_and_its_durable_objects_are_one_application() {
    with_node(|cluster| {
        cluster.deploy("faulty", "blog-objects", &["--config=SHARDLOOM_CLASSES=Room"])?;
        deploy_blog(cluster, &["--grant=invoke:blog-objects"])?;
        let file = cluster.directory().join("value").display().to_string();
        fs::write(&file, "inherited")?;
        let result = cli_json(cluster, &["secrets", "set", "--app=blog", "KEY", "--file", &file])?;
        assert_eq!(result["workloads"], json!(["blog", "posts"]));
        assert!(call(cluster, "blog-objects", "config", "")?.contains("inherited"));
        cluster.cli(&["undeploy", "--app=blog", "--delete-state", "--yes"])?;
        assert_eq!(deployed(cluster)?, "");
        Ok(())
    });
}
