//! Applications as the CLI deploys them: classes without a manifest, environments and releases.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts};

use super::{WAIT_TIMEOUT, assert_fails};

const MANIFEST: &str = "name = 'app'
language = 'typescript'
gateway.workloads = ['org', 'search', 'tally']
deploy = { key_from = 'none', hosts = ['app.example'], config.NAME = 'live' }
";

/// Writes an application whose classes have no manifest. `tally` can neither send messages nor query.
fn write_application(cluster: &Cluster, tables: &str) -> Result<()> {
    let root = cluster.directory().join("app");
    for (directory, name, guest) in [
        ("", "app", "gateway"),
        ("org", "app-org", "linked"),
        ("search", "app-search", "linked"),
        ("tally", "app-tally", "counter"),
    ] {
        fs::create_dir_all(root.join(directory))?;
        fs::copy(artefacts::guest(guest)?, root.join(directory).join(format!("{name}.wasm")))?;
    }
    Ok(fs::write(root.join("shardloom.toml"), format!("{MANIFEST}{tables}"))?)
}

fn with_application(tables: &str, test: impl FnOnce(&mut Cluster) -> Result<()>) {
    with_cluster(ClusterOptions::new(1).map(|options| ClusterOptions { shards: 4, ..options }), |cluster| {
        write_application(cluster, tables)?;
        test(cluster)
    });
}

/// Deploys the application, or one of its directories.
fn deploy(cluster: &Cluster, directory: &str, flags: &[&str]) -> Result<String> {
    let path = cluster.directory().join("app").join(directory).display().to_string();
    cluster.cli(&[&["deploy", &path, "--no-build"], flags].concat())
}

fn read_json(cluster: &Cluster, command: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.cli(&[command, &["--json"]].concat())?)?)
}

/// Returns one field of each workload, in the order of their names.
fn field_of_all(cluster: &Cluster, field: &str) -> Result<Value> {
    let workloads: Vec<Value> = cluster.admin(0, "GET", "/v1/workloads").send()?.json()?;
    Ok(workloads.iter().map(|workload| workload[field].clone()).collect())
}

/// Calls a class through the gateway that has this hostname.
fn call(cluster: &Cluster, host: &str, class: &str, method: &str, body: &str) -> Result<String> {
    let request = cluster.request(0, "POST", &format!("/v1/call/{class}/a?method={method}"));
    Ok(request.header("host", host).body(body).timeout(WAIT_TIMEOUT).send()?.ensure_ok()?.text())
}

#[test]
fn environment_runs_the_same_components() {
    let tables = "workloads.search = { state_scope = 'object', read_only = ['who'] }\n\
        [env.staging]\nhosts = ['staging.example']\nconfig.NAME = 'test'\n[env.bare]";
    with_application(tables, |cluster| {
        assert_fails(deploy(cluster, "", &["--env=stagign"]), "use one of bare, staging");
        assert_fails(
            deploy(cluster, "", &["--env=staging", "--grant=invoke:mail"]),
            "[env.staging] must map",
        );
        assert_fails(deploy(cluster, "", &["--name=copy"]), "deploy with --env");
        let output = deploy(cluster, "", &["--env=staging"])?;
        assert!(
            output.contains("app@staging release 1 is deployed\napp@staging is at http://staging.example")
        );
        let staged = field_of_all(cluster, "component")?;
        deploy(cluster, "", &[])?;
        let component = |name| anyhow::Ok(read_json(cluster, &["workloads", name])?["component"].take());
        assert_eq!(
            staged,
            Value::from_iter(
                ["app-org", "app-search", "app-tally", "app"].map(component).map(Result::unwrap)
            )
        );

        for (host, name) in [("staging.example", "test"), ("app.example", "live")] {
            let reply = call(cluster, host, "org", "ask", "search a")?;
            assert!(reply.starts_with(&format!("{name} - search question org")), "{reply}");
            call(cluster, host, "org", "send", &format!("search a {name}"))?;
            cluster.wait("the message", WAIT_TIMEOUT, |cluster| {
                let visits = call(cluster, host, "search", "visits", "")?;
                ensure!(visits.starts_with(name) && visits.lines().count() == 1, "the visits are {visits:?}");
                Ok(())
            })?;
            assert_eq!(call(cluster, host, "tally", "add", "5")?, "5");
        }
        assert_eq!(cluster.request(0, "POST", "/v1/call/app-org/a?method=who").send()?.status, 401);

        // Production's hostname would be refused, because it is in use.
        let bare: Value = serde_json::from_str(&deploy(cluster, "", &["--env=bare", "--json"])?)?;
        assert_eq!(bare["urls"], json!([cluster.url(0, "/w/app@bare/")]));
        assert!(
            deploy(cluster, "org", &["--env=staging"])?.starts_with("app-org@staging version 1 is already")
        );
        Ok(())
    });
}

#[test]
fn commands_act_on_whole_releases() {
    with_application("", |cluster| {
        let git = |arguments: &str| {
            let mut git = Command::new("git");
            git.args([
                "-c",
                "user.name=test",
                "-c",
                "user.email=test@example.com",
                "-c",
                "commit.gpgsign=false",
            ]);
            let output =
                git.args(arguments.split(' ')).current_dir(cluster.directory().join("app")).output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        };
        for arguments in ["init", "add .", "commit -m first"] {
            git(arguments)?;
        }
        let versions = || field_of_all(cluster, "version");
        deploy(cluster, "", &[])?;
        assert!(deploy(cluster, "", &[])?.contains("app release 1 is already deployed"));

        write_application(cluster, "workloads.org.timeout = '5s'\nworkloads.search.timeout = '5s'")?;
        let result: Value = serde_json::from_str(&deploy(cluster, "", &["--json"])?)?;
        assert_eq!(json!([result["name"], result["release"], result["unchanged"]]), json!(["app", 2, true]));
        assert_eq!(result["workloads"][0]["name"], "app-org");
        assert_eq!(versions()?, json!([1, 2, 2, 1]));
        let releases = read_json(cluster, &["releases", "app"])?["releases"].take();
        // The components were copied here, so nothing shows that they are built from the repository's commit.
        assert_eq!(json!([releases[0]["commit"], releases[1]["commit"]]), json!([null, null]));

        let output = cluster.cli(&["rollback", "app"])?;
        assert!(output.contains("to release 1 (was 2)\n  app-org: version 1 (was 2)"), "{output}");
        assert_eq!(versions()?, json!([1, 1, 1, 1]));
        cluster.cli(&["rollback", "app", "--release=2"])?;
        cluster.cli(&["rollback", "app-org"])?;
        assert_eq!(versions()?, json!([1, 1, 2, 1]));
        let listing = cluster.cli(&["releases", "app"])?;
        assert!(listing.contains("restore or undeploy: app-org\n"), "{listing}");
        assert!(listing.contains("app=1 app-org=2 app-search=2 app-tally=1"), "{listing}");
        assert_fails(cluster.cli(&["rollback", "app-org", "--release=1"]), "not found");
        cluster.cli(&["rollback", "app", "--release=2"])?;

        let canary = ["--canary=50%", "--config=NAME=next"];
        assert!(deploy(cluster, "", &canary)?.contains("app release 3 is a canary on 50%"));
        assert!(cluster.cli(&["rollback", "app"])?.contains("cancelled canary release 3"));
        deploy(cluster, "", &canary)?;
        assert_eq!(versions()?, json!([1, 2, 2, 1]));
        assert_fails(cluster.cli(&["promote", "app", "--release=3"]), "now runs release 4");
        assert!(cluster.cli(&["promote", "app"])?.contains("promoted app release 4"));
        assert_eq!(versions()?, json!([3, 4, 4, 3]));
        assert!(call(cluster, "app.example", "org", "who", "")?.starts_with("next "));

        cluster.cli(&["rollback", "app", "--to=1"])?;
        assert_eq!(versions()?, json!([1, 4, 4, 3]));
        Ok(())
    });
}

#[test]
fn first_deploy_beyond_the_token_changes_nothing() {
    with_application("", |cluster| {
        let path = cluster.directory().join("app").display().to_string();
        let deploy_with = |name: &str, scope: &[&str]| {
            let token =
                cluster.cli(&[&["token", "create", "--role=deployer", "--name", name], scope].concat())?;
            let mut command = cluster.cli_command(&["deploy", &path, "--no-build"])?;
            let output = command.env("SHARDLOOM_ADMIN_TOKEN", token.trim()).output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(())
        };
        assert_fails(deploy_with("classes", &["--workload=app-*"]), "app");
        assert_fails(deploy_with("most", &["--workload=app", "--workload=app-org"]), "app-search");
        let all = ["--workload=app", "--workload=app-*"];
        assert_fails(deploy_with("first", &all), "--host app.example exceeds that scope");
        assert_eq!(field_of_all(cluster, "name")?, json!([]));
        assert_eq!(read_json(cluster, &["releases"])?, json!([]));

        deploy(cluster, "", &["--config=NAME=admin"])?;
        deploy_with("pipeline", &all)?;
        assert_eq!(read_json(cluster, &["releases", "app"])?["releases"][1]["author"], "pipeline");
        Ok(())
    });
}
