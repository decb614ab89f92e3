//! Deploys and restores of applications, including mistaken ones.

use std::fs;

use anyhow::Result;
use serde_json::Value;
use shardloom_harness::artefacts;
use shardloom_harness::cluster::Cluster;

use super::{add, assert_fails, deploy_gateway, with_gateway};

/// Writes the projects `live`, `counter` and `site`, and deploys them with one command.
fn deploy_application(cluster: &Cluster, counter_options: &str, flags: &[&str]) -> Result<String> {
    let root = cluster.directory().join("my app");
    for (directory, name, guest, options) in [
        ("", "site", "gateway", "key_from = 'none'\n[gateway]\nworkloads = ['live', 'counter']"),
        ("live", "live", "live", "callers = 'token'\nstate_scope = 'object'\ntimeout = '20s'"),
        ("counter", "counter", "counter", counter_options),
    ] {
        let directory = root.join(directory);
        fs::create_dir_all(&directory)?;
        fs::write(
            directory.join("shardloom.toml"),
            format!("name = '{name}'\nlanguage = 'rust'\n[deploy]\n{options}"),
        )?;
        fs::copy(artefacts::guest(guest)?, directory.join(format!("{name}.wasm")))?;
    }
    cluster.cli(&[&["deploy", &root.display().to_string(), "--no-build"], flags].concat())
}

fn versions(cluster: &Cluster) -> Result<Vec<String>> {
    let workloads: Vec<Value> = cluster.admin(0, "GET", "/v1/workloads").send()?.json()?;
    Ok(workloads
        .iter()
        .map(|workload| format!("{} {}", workload["name"].as_str().unwrap_or_default(), workload["version"]))
        .collect())
}

#[test]
fn failed_deploy_changes_nothing() {
    with_gateway(1, &[], |cluster| {
        let valid = "callers = 'token'";
        assert_fails(deploy_application(cluster, "", &[]), "clients can bypass the gateway");
        for flag in [
            "--require-label=a=b",
            "--name=staging",
            "--state-scope=object",
            "--key-limit=a=1",
            "--history=1h",
        ] {
            assert_fails(deploy_application(cluster, valid, &[flag]), flag.split('=').next().unwrap());
        }
        assert_eq!(versions(cluster)?, ["live 1", "site 1"]);

        let invalid = "callers = 'token'\nstate_scope = 'shard'\nresident = true";
        assert_fails(deploy_application(cluster, invalid, &[]), "counter: --resident");
        assert_eq!(versions(cluster)?, ["live 1", "site 1"]);
        assert_eq!(add(cluster, 0, "a").send()?.text(), "1");

        let result: Value = serde_json::from_str(&deploy_application(cluster, valid, &["--json"])?)?;
        assert_eq!(result["urls"][0], cluster.url(0, "/w/site/"));
        assert_eq!(versions(cluster)?, ["counter 1", "live 2", "site 2"]);
        assert_eq!(
            cluster.request(0, "POST", "/w/site/v1/call/counter/a?method=add").body("5").send()?.text(),
            "5"
        );

        assert_fails(
            cluster.deploy("gateway", "counter", &["--key-from=none", "--callers=token"]),
            "state unreachable",
        );
        assert_fails(cluster.deploy("counter", "other", &["--grant=invoke:live"]), "only a gateway");
        Ok(())
    });
}

#[test]
fn wrong_names_need_consent() {
    with_gateway(1, &[], |cluster| {
        deploy_application(cluster, "callers = 'token'", &["--host=site.example"])?;
        let before = versions(cluster)?;
        let gateway = "--key-from=none";
        for (guest, name, flags, risk) in [
            ("gateway", "site", &[gateway, "--host=stie.example"][..], "stop serving site.example"),
            ("web-kv", "site", &["--key-from=path:1"], "stop serving site.example"),
            ("counter", "site", &[], "no longer be a gateway"),
            ("gateway", "copy", &[gateway, "--host=site.example", "--yes"], "so nothing was deployed"),
            ("gateway", "copy", &[gateway, "--config=ROOMS=live"], "live, which belongs to site"),
            ("live", "counter", &["--callers=token"], "code of live would replace that of counter"),
        ] {
            assert_fails(cluster.deploy(guest, name, flags), risk);
        }
        assert_eq!(versions(cluster)?, before);

        // Durable Objects are guarded even while their Worker is not deployed.
        cluster.deploy("counter", "objects", &["--config=SHARDLOOM_CLASSES=Room"])?;
        assert_fails(cluster.cli(&["undeploy", "objects", "--delete-state"]), "holds the Durable Objects");
        cluster.cli(&["undeploy", "objects", "--delete-state", "--yes"])?;

        // The consent lasts for later deploys.
        for flag in ["--yes", "--timeout=5s"] {
            cluster.deploy("gateway", "copy", &[gateway, "--config=ROOMS=live", flag])?;
        }
        Ok(())
    });
}

#[test]
fn any_change_of_kind_can_be_rolled_back_without_state() {
    const KINDS: [(&str, &[&str]); 3] =
        [("gateway", &["--key-from=none"]), ("web-kv", &["--key-from=path:1"]), ("counter", &[])];
    with_gateway(1, &[], |cluster| {
        // Each digit in base 3 selects the kind of one version.
        for number in 0..27 {
            let name = format!("w{number}");
            for (step, digit) in [number / 9, number / 3 % 3, number % 3].into_iter().enumerate() {
                let (guest, flags) = KINDS[digit];
                cluster.deploy(
                    guest,
                    &name,
                    &[flags, &["--yes", &format!("--config=step={step}")]].concat(),
                )?;
            }
            for version in [2, 1] {
                cluster.cli(&["rollback", &name, "--yes"])?;
                assert!(versions(cluster)?.contains(&format!("{name} {version}")));
            }
        }
        Ok(())
    });
}

#[test]
fn former_gateway_with_state_can_be_updated_or_restored() {
    with_gateway(1, &[], |cluster| {
        assert_eq!(add(cluster, 0, "a").send()?.text(), "1");
        let write = || cluster.request(0, "POST", "/v1/call/site/a?method=add").body("5").send();
        cluster.deploy("counter", "site", &["--yes"])?;
        assert_eq!(write()?.text(), "5");
        assert_fails(cluster.cli(&["rollback", "site"]), "undeploy site --delete-state");
        cluster.deploy("counter", "site", &["--timeout=5s"])?;
        assert_eq!(write()?.text(), "10");

        cluster.cli(&["undeploy", "site", "--delete-state"])?;
        deploy_gateway(cluster, &[])?;
        assert_eq!(add(cluster, 0, "a").send()?.text(), "2");
        Ok(())
    });
}

#[test]
fn commands_for_one_workload_name_the_others() {
    with_gateway(1, &[], |cluster| {
        for command in [
            &["fence", "site"][..],
            &["unfence", "site"],
            &["pause", "site"],
            &["objects", "site"],
            &["call", "site", "a"],
        ] {
            assert_fails(cluster.cli(command), "the workloads that it calls: live");
        }
        for text in ["permanently deleted", "pass --yes"] {
            assert_fails(cluster.cli(&["undeploy", "live", "--delete-state"]), text);
        }
        cluster.deploy("gateway", "other", &["--key-from=none", "--grant=invoke:counter"])?;
        deploy_gateway(cluster, &["--grant=invoke:old"])?;
        for risk in ["counter is in use by other", "counter replaces old"] {
            assert_fails(deploy_application(cluster, "callers = 'token'", &[]), risk);
        }
        assert!(cluster.cli(&["status"])?.contains("site calls old, which is not deployed"));
        let gateway = artefacts::guest("gateway")?.display().to_string();
        let backup = cluster.directory().join("backup").display().to_string();
        cluster.cli(&["backup", &backup])?;
        let secret = cluster.directory().join("my app/shardloom.toml").display().to_string();
        for (command, note) in [
            (&["deploy", &gateway, "--name=site", "--key-from=none"][..], "can no longer call live"),
            (&["rollback", "site"], "were not changed: live"),
            (&["secrets", "set", "site", "a", "--file", &secret], "were not changed: live"),
            (
                &[
                    "deploy",
                    &gateway,
                    "--name=site",
                    "--key-from=none",
                    "--grant=invoke:live",
                    "--config=a=1",
                ],
                "overrides the configuration value a",
            ),
            (&["secrets", "set", "stie", "a", "--file", &secret], "stie is not deployed"),
            (&["restore", &backup, "--workload=site", "--yes"], "objects of live, add --workload live"),
            (&["undeploy", "live", "--yes"], "live is in use by site"),
            (&["undeploy", "site"], "discards all versions"),
            (&["undeploy", "site", "--delete-state"], "Its secrets (a) are deleted"),
        ] {
            let output = cluster.cli_output(command)?;
            assert!(
                output.status.success() && String::from_utf8_lossy(&output.stderr).contains(note),
                "{output:?}"
            );
        }
        Ok(())
    });
}
