//! Applies random deploys, canaries, rollbacks, undeploys, restores and secret changes, through the CLI and
//! the API. A caller who was refused stays refused until a step asks to admit that caller.
//!
//! `SHARDLOOM_RUNS=20` runs that many seeds, starting at `SHARDLOOM_SEED`.

use std::collections::BTreeSet;
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::http::{Reply, call_path};
use shardloom_harness::random::Random;
use shardloom_harness::{ClusterOptions, artefacts};
use shardloom_protocol::digest::Digest;

const STEPS: usize = 120;
const KEY_LIMIT: &str = "limited=1/min";
const INTERNAL_METHOD: &str = "refund";

/// A caller, or a use of the workload, that some rule refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Probe {
    RemoteVisitor,
    LocalVisitor,
    ClusterToken,
    InternalMethod,
    OverKeyLimit,
    UnlabelledOwner,
    /// The guest would compare a credential with a secret that it does not have.
    AbsentSecret,
}

const PROBES: [Probe; 7] = [
    Probe::RemoteVisitor,
    Probe::LocalVisitor,
    Probe::ClusterToken,
    Probe::InternalMethod,
    Probe::OverKeyLimit,
    Probe::UnlabelledOwner,
    Probe::AbsentSecret,
];
/// Each mode, with the probes that it admits.
const CALLERS: [(&str, &[Probe]); 4] = [
    ("open", &[Probe::RemoteVisitor, Probe::LocalVisitor, Probe::ClusterToken]),
    ("local", &[Probe::LocalVisitor, Probe::ClusterToken]),
    ("token", &[Probe::ClusterToken]),
    ("named-token", &[]),
];

/// One request in both of its forms.
#[derive(Debug, Default)]
struct Step {
    kind: &'static str,
    arguments: Vec<String>,
    /// The method, the path below the workload's, and the body.
    api: Option<(&'static str, String, Value)>,
    /// The probes that the step asks to admit.
    admits: Vec<Probe>,
}

struct Sequence<'a> {
    cluster: &'a Cluster,
    name: String,
    random: Random,
    caller_token: &'a str,
    backups: Vec<String>,
    refused: BTreeSet<Probe>,
    /// The kinds of steps that have succeeded while a probe was refused.
    coverage: BTreeSet<&'static str>,
    trace: Vec<String>,
}

#[test]
fn refused_callers_stay_refused() {
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse().expect("the value is a number"));
    let (first, count) = (number("SHARDLOOM_SEED", 0), number("SHARDLOOM_RUNS", 1));
    let flags = vec!["--label=disk=nvme".to_owned()];
    with_cluster(
        ClusterOptions::new(1).map(|options| ClusterOptions { shards: 2, flags, ..options }),
        |cluster| {
            let token = cluster.cli(&["token", "create", "--role", "caller", "--name", "service"])?;
            // This uploads the component for deploys through the API.
            cluster.deploy("faulty", "bystander", &[])?;
            let mut coverage = BTreeSet::new();
            for seed in first..first + count {
                let mut sequence = Sequence {
                    cluster,
                    name: format!("shop-{seed}"),
                    random: Random::new(seed, 0),
                    caller_token: token.trim(),
                    backups: Vec::new(),
                    refused: BTreeSet::new(),
                    coverage: BTreeSet::new(),
                    trace: Vec::new(),
                };
                sequence
                    .run()
                    .with_context(|| format!("SHARDLOOM_SEED={seed}\n{}", sequence.trace.join("\n")))?;
                coverage.extend(sequence.coverage);
            }
            for kind in ["deploy", "canary", "rollback", "undeploy", "restore", "gateway", "secret"] {
                ensure!(coverage.contains(kind), "no {kind} has succeeded on a protected workload");
            }
            Ok(())
        },
    );
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

impl Sequence<'_> {
    fn run(&mut self) -> Result<()> {
        for number in 0..STEPS {
            let step = self.random_step(number)?;
            if self.execute(&step)? {
                if !self.refused.is_empty() {
                    self.coverage.insert(step.kind);
                }
                self.refused.retain(|probe| !step.admits.contains(probe));
            }
            for probe in PROBES {
                match self.is_admitted(probe)? {
                    Some(true) => ensure!(!self.refused.contains(&probe), "{probe:?} is admitted again"),
                    Some(false) => drop(self.refused.insert(probe)),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Returns whether the step has succeeded. Many do not apply to the workload's state.
    fn execute(&mut self, step: &Step) -> Result<bool> {
        let (is_ok, output) = match step.api.as_ref().filter(|_| self.random.percent(50)) {
            Some((method, path, body)) => {
                let request = self.cluster.admin(0, method, &format!("/v1/workloads/{}{path}", self.name));
                let reply = if body.is_null() { request } else { request.json(body) }.send()?;
                (reply.status == 200, format!("API: {}", reply.text()))
            }
            None => {
                let output =
                    self.cluster.cli_output(&Vec::from_iter(step.arguments.iter().map(String::as_str)))?;
                ensure!(output.status.code() != Some(2), "wrong arguments: {step:?}");
                (output.status.success(), String::from_utf8(output.stderr)?)
            }
        };
        self.trace.push(format!("{}: {is_ok} {}", step.arguments.join(" "), output.trim()));
        if is_ok && step.kind == "backup" {
            self.backups.push(step.arguments[1].clone());
        }
        Ok(is_ok)
    }

    fn random_step(&mut self, number: usize) -> Result<Step> {
        let name = &self.name.clone();
        let gateway = &format!("{name}-gateway");
        let step = |kind, arguments: &[&str], api: Option<(&'static str, &str, Value)>| Step {
            kind,
            arguments: words(arguments),
            api: api.map(|(method, path, body)| (method, path.to_owned(), body)),
            admits: Vec::new(),
        };
        Ok(match self.random.below(24) {
            0..7 => self.deploy(number, false)?,
            7 | 8 => self.deploy(number, true)?,
            9 => step("promote", &["promote", name], Some(("POST", "/promote", Value::Null))),
            10..13 => step("rollback", &["rollback", name], Some(("POST", "/rollback", Value::Null))),
            13 | 14 => {
                step("undeploy", &["undeploy", name, "--yes"], Some(("DELETE", "?force=true", Value::Null)))
            }
            15 if self.random.percent(30) => Step {
                admits: PROBES.into(),
                ..step("delete", &["undeploy", name, "--delete-state", "--yes"], None)
            },
            16..19 if !self.backups.is_empty() => {
                let mut step = step(
                    "restore",
                    &["restore", self.random.pick::<String>(&self.backups), "--workload", name],
                    None,
                );
                step.arguments.extend(self.random.percent(30).then(|| "--no-deploy".to_owned()));
                step
            }
            15..20 => {
                let directory = self.cluster.directory().join(format!("{name}-{number}"));
                step("backup", &["backup", &directory.to_string_lossy()], None)
            }
            20 => {
                let (file, grant) = (artefacts::guest("gateway")?, format!("--grant=invoke:{name}"));
                let file = file.to_string_lossy();
                step("gateway", &["deploy", &file, "--name", gateway, "--key-from=none", &grant], None)
            }
            21 => step("gateway", &["undeploy", gateway], None),
            22 => {
                let file = self.cluster.directory().join("secret");
                fs::write(&file, "swordfish")?;
                let api = ("POST", "/secrets", json!({ "set": { "password": "swordfish" } }));
                step(
                    "secret",
                    &["secrets", "set", name, "password", "--file", &file.to_string_lossy()],
                    Some(api),
                )
            }
            _ => {
                let api = ("POST", "/secrets", json!({ "remove": ["password"] }));
                let step = step("secret", &["secrets", "remove", name, "password"], Some(api));
                Step { admits: vec![Probe::AbsentSecret], ..step }
            }
        })
    }

    /// Returns a deploy that sets, clears or omits each rule.
    fn deploy(&mut self, number: usize, is_canary: bool) -> Result<Step> {
        let file = artefacts::guest("faulty")?;
        let config = format!("--config=step={number}");
        let mut arguments = words(&["deploy", &file.to_string_lossy(), "--name", &self.name, &config]);
        let component = Digest::compute(&fs::read(&file)?);
        let mut manifest = json!({ "component": component, "config": { "step": number.to_string() } });
        let mut admits = Vec::new();
        if self.random.percent(35) {
            let (callers, probes) = *self.random.pick(&CALLERS);
            arguments.push(format!("--callers={callers}"));
            manifest["callers"] = callers.into();
            admits.extend(probes);
        }
        let lists = [
            (
                Probe::InternalMethod,
                "host-only",
                INTERNAL_METHOD,
                "host_only",
                [json!([INTERNAL_METHOD]), json!([])],
            ),
            (Probe::OverKeyLimit, "key-limit", KEY_LIMIT, "key_limits", [json!([KEY_LIMIT]), json!([])]),
            (
                Probe::UnlabelledOwner,
                "require-label",
                "disk=nvme",
                "require_labels",
                [json!({ "disk": "nvme" }), json!({})],
            ),
        ];
        for (probe, flag, value, field, [set, empty]) in lists.into_iter().filter(|_| !is_canary) {
            match self.random.below(6) {
                0 => {
                    arguments.push(format!("--{flag}={value}"));
                    manifest[field] = set;
                }
                1 => {
                    arguments.push(format!("--clear={flag}"));
                    manifest[field] = empty;
                    admits.push(probe);
                }
                _ => {}
            }
        }
        if is_canary {
            arguments.push("--canary=50%".to_owned());
            manifest["canary"] = "50%".into();
            admits.clear();
        }
        let kind = if is_canary { "canary" } else { "deploy" };
        Ok(Step { kind, arguments, api: Some(("PUT", String::new(), manifest)), admits })
    }

    /// Returns `None` while the workload does not run.
    fn is_admitted(&mut self, probe: Probe) -> Result<Option<bool>> {
        let (cluster, name) = (self.cluster, &self.name);
        // The key decides whether a canary runs the call.
        let key = format!("key-{}", self.random.below(8));
        let anonymous = cluster.request(0, "POST", &call_path(name, &key, "ok"));
        let by_admin = |key, method| cluster.admin(0, "POST", &call_path(name, key, method)).send();
        let reply: Reply = match probe {
            Probe::RemoteVisitor => anonymous.header("x-forwarded-for", "203.0.113.7").send()?,
            Probe::LocalVisitor => anonymous.send()?,
            Probe::ClusterToken => anonymous.token(self.caller_token).send()?,
            Probe::InternalMethod => by_admin(&key, INTERNAL_METHOD)?,
            Probe::OverKeyLimit => by_admin("limited", "ok").and_then(|_| by_admin("limited", "ok"))?,
            Probe::UnlabelledOwner => cluster.admin(0, "GET", &format!("/v1/workloads/{name}")).send()?,
            Probe::AbsentSecret => by_admin(&key, "config")?,
        };
        Ok(match (reply.status, probe) {
            (200, Probe::UnlabelledOwner) => Some(reply.json::<Value>()?["require_labels"]["disk"].is_null()),
            (200, Probe::AbsentSecret) => Some(!reply.text().contains("swordfish")),
            (401 | 403 | 429, _) => Some(false),
            (200, _) | (400, Probe::InternalMethod) => Some(true),
            (404 | 503, _) => None,
            (status, _) => bail!("{probe:?} gets {status}: {}", reply.text()),
        })
    }
}
