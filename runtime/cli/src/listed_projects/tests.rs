//! Resolution of an application's manifests.

use std::fs;

use serde_json::{Value, json};
use shardloom_protocol::digest::Digest;

use super::*;

const GATEWAY: &str = "name = 'app'\nlanguage = 'typescript'\ndeploy.key_from = 'none'\n\
    gateway.workloads = ['org', 'classes/search', 'mail']\n";
const MAIL: &str = "name = 'mailer'\nlanguage = 'rust'\ndeploy.callers = 'token'\n";

/// Writes an application with the classes `org` and `search`, and the project `mail`.
fn application(gateway: &str, mail: &str) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for directory in ["org", "classes/search", "mail"] {
        fs::create_dir_all(root.path().join(directory)).unwrap();
    }
    fs::write(root.path().join(PROJECT_FILE), format!("{GATEWAY}{gateway}")).unwrap();
    fs::write(root.path().join("mail").join(PROJECT_FILE), format!("{MAIL}{mail}")).unwrap();
    root
}

/// Returns the spec of each workload, by its full name.
fn specs(directory: &Path, environment: Option<&str>) -> anyhow::Result<Value> {
    let mut specs = json!({});
    for (_, project) in Project::open(directory)?.with_listed(directory, environment)? {
        specs[project.workload_name()] = json!(project.deploy.clone().into_spec(Digest::default())?);
    }
    Ok(specs)
}

#[test]
fn class_needs_no_manifest() {
    let manifest = "deploy.config = { A = 'app', B = 'app' }\n\
        [workloads.org]\ngrants = ['http:a.example']\nconfig.B = 'org'";
    let root = application(manifest, "deploy.grants = ['call:search']");
    let specs = specs(root.path(), None).unwrap();
    let org = &specs["app-org"];
    assert_eq!(org["callers"], "named-token");
    assert_eq!(org["config"], json!({ "A": "app", "B": "org" }));
    let grants = ["http:a.example", "call:app-search", "ask:app-search", "call:mailer", "ask:mailer"];
    assert_eq!(org["grants"], json!(grants));
    assert_eq!(specs["mailer"]["config"], json!({}));
    assert_eq!(specs["mailer"]["grants"], json!(["call:app-search"]));
    assert_eq!(specs["app"]["grants"], json!(["invoke:app-org", "invoke:app-search", "invoke:mailer"]));
    for spec in specs.as_object().unwrap().values() {
        assert_eq!(spec["links"], json!({ "org": "app-org", "search": "app-search" }));
    }
}

#[test]
fn environment_overrides_options() {
    let manifest = "deploy.hosts = ['app.example']\ndeploy.grants = ['http:live.example']\n\
        deploy.config = { A = 'app', B = 'app' }\n\
        [env.test]\ngrants = ['http:test.example']\nconfig.B = 'test'\nlinks.billing = 'billing@test'\n\
        [env.test.workloads.mail]\nconfig.C = 'test'\ntimeout = '2s'";
    let mail = "deploy.grants = ['call:billing', 'ask:app-org']\ndeploy.config = { B = 'mail', C = 'mail' }";
    let root = application(manifest, mail);
    let specs = specs(root.path(), Some("test")).unwrap();
    let (gateway, mailer) = (&specs["app@test"], &specs["mailer@test"]);
    assert_eq!(gateway["hosts"].as_array().map_or(0, Vec::len), 0);
    let grants = ["http:test.example", "invoke:app-org@test", "invoke:app-search@test", "invoke:mailer@test"];
    assert_eq!(gateway["grants"], json!(grants));
    assert_eq!(specs["app-org@test"]["config"], json!({ "A": "app", "B": "test" }));
    assert_eq!(mailer["config"], json!({ "B": "test", "C": "test" }));
    assert_eq!(mailer["grants"], json!(["call:billing@test", "ask:app-org@test"]));
    assert_eq!(mailer["links"]["search"], "app-search@test");
    assert_eq!(mailer["timeout_ms"], 2000);
}

#[test]
fn listed_directory_resolves_as_in_its_application() {
    let root = application("[env.test]\nconfig.A = 'test'", "deploy.grants = ['call:org']");
    for environment in [None, Some("test")] {
        let all = specs(root.path(), environment).unwrap();
        for directory in ["org", "classes/search", "mail"] {
            let one = specs(&root.path().join(directory), environment).unwrap();
            let [(name, spec)] = Vec::from_iter(one.as_object().unwrap())[..] else { panic!("{one}") };
            assert_eq!(*spec, all[name]);
        }
    }
    assert!(specs(&root.path().join("classes"), None).is_err());
}

/// Tries each pair of a link's target and a granted name, in each table that can hold them.
#[test]
fn only_its_own_links_leave_an_environment() {
    let names = ["org", "app-org", "mailer", "alias", "billing", "billing@other"];
    let mut resolved_count = 0;
    for table in ["deploy", "workloads.org", "env.test", "env.test.workloads.org"] {
        for (target, granted) in names.into_iter().flat_map(|target| names.map(|granted| (target, granted))) {
            let manifest = format!(
                "env.test.timeout = '1s'\n{table}.links.alias = '{target}'\n{table}.grants = ['call:{granted}']"
            );
            let root = application(&manifest, "");
            let projects = match Project::open(root.path()).unwrap().with_listed(root.path(), Some("test")) {
                Ok(projects) => projects,
                Err(error) => {
                    assert!(format!("{error:#}").contains("[env.test] must map it"), "{error:#}");
                    continue;
                }
            };
            resolved_count += 1;
            let is_mapped = table.starts_with("env.") && !names[..3].contains(&target);
            for (_, Project { deploy, .. }) in projects {
                let grants = deploy.grants.iter().map(|grant| grant.to_string());
                let grants = grants.map(|grant| grant.split_once(':').unwrap().1.to_owned());
                for name in grants.chain(deploy.links.into_values()) {
                    assert!(name.ends_with("@test") || (is_mapped && name == target), "{name}: {manifest}");
                }
            }
        }
    }
    assert!(resolved_count > 50, "{resolved_count}");
}

#[test]
fn mistakes_are_named() {
    for (gateway, mail, environment, expected) in [
        ("[env.a]\n[env.b]", "", Some("c"), "unknown environment c: use one of a, b"),
        ("", "", Some("c"), "add the table [env.c]"),
        ("[env.'A@b']", "", None, "invalid environment name"),
        ("[env.a]\nstate_scope = 'shard'", "", None, "unknown field `state_scope`"),
        ("[env.a.workloads.serch]", "", None, "[env.a.workloads.serch] names no directory"),
        ("[env.a.workloads.org.workloads.org]", "", None, "cannot have `workloads`"),
        ("[env.a]", "deploy.grants = ['call:billing']", Some("a"), r#""billing" = "billing@a""#),
        ("[env.a]\nlinks.org = 'other'", "", Some("a"), "remove org from `links`"),
        ("[env.a.workloads.org]\ncallers = 'jwt:https://a.example'", "", Some("a"), "requires a JWT"),
        ("[workloads.serch]", "", None, "[workloads.serch] names no directory"),
        ("[workloads.mail]", "", None, "mail has its own shardloom.toml"),
        ("[workloads.org]\nkey_from = 'none'", "", None, "cannot call another gateway"),
        ("gateway.assets = 'classes'", "", None, "source would become public"),
        ("", "[env.a]", None, "move [env.NAME] to [env.NAME.workloads.mail]"),
    ] {
        let error = format!("{:#}", specs(application(gateway, mail).path(), environment).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
    let root = application("", "");
    fs::write(root.path().join(PROJECT_FILE), GATEWAY.replace("typescript", "python")).unwrap();
    assert!(format!("{:#}", specs(root.path(), None).unwrap_err()).contains("this application is in Python"));
}
