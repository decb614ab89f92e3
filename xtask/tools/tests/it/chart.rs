//! Renders the chart with Helm, validates it against the Kubernetes schemas, and tests the changes that it
//! rejects.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::with_cluster;

use crate::packages::{package, stdout_of, tool};

/// The oldest version that the chart supports, and the newest for which schemas exist.
const VERSIONS: [&str; 2] = ["1.30", "1.37"];
/// The values to install with: the defaults, and every option set.
const VALUE_SETS: [&str; 2] = [
    "nodes=3",
    "nodes=1,tls.secret=tls,secret.existing=mine,volume.class=fast,networkPolicy=false,env.SHARDLOOM_LOG=debug,\
     image.pullSecrets[0].name=registry,nodeSelector.disk=nvme,podAnnotations.team=core,\
     tolerations[0].operator=Exists,admissionPolicy=false,backup.url=s3://b/p,backup.secret=keys,\
     backup.keepFor=30d,backup.caKey=ca.crt,backup.serviceAccount=backup,backup.env.AWS_REGION=eu-west-1,\
     nodeLabels[0].ordinals={0},nodeLabels[0].labels.tenant=acme",
];
/// The time that a node may take to exit after it is removed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The length of the log tail that Kubernetes keeps in a pod's status.
const TERMINATION_MESSAGE_BYTES_MAX: usize = 2048;

fn render(helm: &Path, chart: &Path, overrides: &str) -> Result<String> {
    stdout_of(
        Command::new(helm.join("helm/helm")).args(["template", "one"]).arg(chart).args(["--set", overrides]),
    )
}

/// A simulated installed release named `one`. The chart reads the live Kubernetes objects from values,
/// because `lookup` is replaced by `index` with the same arguments.
struct Release {
    helm: PathBuf,
    directory: tempfile::TempDir,
    stateful_set: Value,
    pods: Vec<Value>,
    claims: Vec<Value>,
}

impl Release {
    /// Creates a release of five nodes with 20Gi volumes. Returns `None` if Helm is not available.
    fn with_five_nodes(name: &str) -> Result<Option<Self>> {
        let Some(helm) = tool("helm") else { return Ok(None) };
        let directory = tempfile::tempdir()?;
        stdout_of(
            Command::new("tar").arg("-xzf").arg(package("chart", name)?).arg("-C").arg(directory.path()),
        )?;
        let live = directory.path().join("shardloom/templates/_live.tpl");
        fs::write(&live, fs::read_to_string(&live)?.replace("lookup ", "index .Values.global "))?;
        let disk = json!({ "spec": { "resources": { "requests": { "storage": "20Gi" } } } });
        let set = json!({
            "metadata": { "uid": "a1", "generation": 7 },
            "spec": { "replicas": 5, "volumeClaimTemplates": [disk] },
        });
        let claim = |number: u32| json!({ "metadata": { "name": format!("data-one-shardloom-{number}") } });
        Ok(Some(Self {
            helm,
            directory,
            stateful_set: set,
            pods: Vec::new(),
            claims: (0..5).map(claim).collect(),
        }))
    }

    /// Adds a pod whose node exited with this log and was restarted.
    fn add_restarted_pod(&mut self, number: u32, log: &str, state: PodState) {
        let ready = matches!(state, PodState::Ready);
        let node =
            json!({ "name": "node", "ready": ready, "lastState": { "terminated": { "message": log } } });
        self.pods.push(json!({
            "metadata": { "name": format!("one-shardloom-{number}") },
            "status": { "containerStatuses": [node] },
        }));
    }

    /// Replaces the pods with five, of which all but `down_pods` are ready.
    fn set_pods_down(&mut self, down_pods: &[u32]) {
        let pod = |number: u32| {
            let ready = if down_pods.contains(&number) { "False" } else { "True" };
            json!({
                "metadata": { "name": format!("one-shardloom-{number}") },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };
        self.pods = (0..5).map(pod).collect();
    }

    fn upgrade(&self, overrides: &str) -> Result<String> {
        let with_items = |items: &[Value]| json!({ "default": { "": { "items": items } } });
        let global = json!({
            "apps/v1": { "StatefulSet": { "default": { "one-shardloom": self.stateful_set } } },
            "v1": { "Pod": with_items(&self.pods), "PersistentVolumeClaim": with_items(&self.claims) },
        });
        let values = self.directory.path().join("live.json");
        fs::write(&values, json!({ "global": global }).to_string())?;
        let mut helm = Command::new(self.helm.join("helm/helm"));
        helm.args(["template", "one", "--namespace", "default", "--set", overrides, "--values"]).arg(values);
        stdout_of(helm.arg(self.directory.path().join("shardloom")))
    }
}

/// The state of a pod after a restart.
#[derive(Clone, Copy)]
enum PodState {
    Ready,
    NotReady,
}

/// Checks that Helm failed with a message that contains `expected`.
fn expect_rejection(render_result: Result<String>, expected: &str) -> Result<()> {
    let Err(error) = render_result else { bail!("accepted instead of rejected with {expected:?}") };
    let error = error.to_string();
    // Skip the first line, which has the command and so contains the values that were set.
    let (_, message) = error.split_once('\n').with_context(|| error.clone())?;
    ensure!(message.contains(expected), "not rejected with {expected:?}: {error}");
    Ok(())
}

/// Returns the only object of this kind.
fn object<'a>(manifests: &'a str, kind: &str) -> Result<&'a str> {
    let line = format!("\nkind: {kind}\n");
    manifests
        .split("\n---\n")
        .find(|document| document.contains(&line))
        .with_context(|| format!("there is no {kind}"))
}

#[test]
fn chart_matches_kubernetes_schemas() -> Result<()> {
    let (Some(helm), Some(schemas)) = (tool("helm"), tool("kubernetes-validate")) else { return Ok(()) };
    let chart = package("chart", "chart")?;
    stdout_of(Command::new(helm.join("helm/helm")).args(["lint", "--strict"]).arg(&chart))?;
    for overrides in VALUE_SETS {
        let manifest_file = tempfile::NamedTempFile::new()?;
        fs::write(manifest_file.path(), render(&helm, &chart, overrides)?)?;
        for version in VERSIONS {
            let mut check = Command::new("python3");
            check.args(["-m", "kubernetes_validate", "--strict", "--no-warn", "-k", version]);
            let check_output = stdout_of(check.arg(manifest_file.path()).env("PYTHONPATH", &schemas))?;
            ensure!(check_output.contains("statefulset"), "{version} with {overrides}: {check_output}");
        }
    }
    Ok(())
}

#[test]
fn discovery_includes_unready_pods() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let manifests = render(&helm, &package("chart", "chart-names")?, "nodes=3")?;
    let documents: Vec<&str> = manifests.split("\n---\n").collect();
    let headless = documents.iter().find(|document| document.contains("name: one-shardloom-nodes\n"));
    ensure!(
        headless.is_some_and(|document| document.contains("publishNotReadyAddresses: true")),
        "{headless:?}"
    );
    let find_flag = "--find=dns:one-shardloom-nodes.default.svc.cluster.local\n";
    ensure!(manifests.contains(find_flag), "the nodes use the wrong discovery address:\n{manifests}");
    // Nodes that wait for each other must start in parallel.
    ensure!(manifests.contains("podManagementPolicy: Parallel"), "the pods are not started in parallel");
    Ok(())
}

#[test]
fn backup_job_is_optional_and_not_a_node() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let chart = package("chart", "chart-backup")?;
    let without_backup = render(&helm, &chart, "nodes=3")?;
    ensure!(!without_backup.contains("CronJob"), "backups are scheduled by default");
    expect_rejection(render(&helm, &chart, "backup.url=s3://b/p"), "backup.secret")?;
    let manifests = render(&helm, &chart, "backup.url=s3://b/p,backup.secret=keys")?;
    let job = object(&manifests, "CronJob")?;
    for argument in ["s3://b/p", "--keep=14", "--server=http://one-shardloom.default.svc.cluster.local:7080"]
    {
        ensure!(job.contains(argument), "{argument} is missing:\n{job}");
    }
    let (_, pod) = job.split_once("jobTemplate:").context("no job template")?;
    ensure!(
        !pod.contains("app.kubernetes.io/name: shardloom\n"),
        "the service selects the job's pod:\n{pod}"
    );
    ensure!(
        object(&manifests, "StatefulSet")? == object(&without_backup, "StatefulSet")?,
        "enabling backups restarts the nodes"
    );
    Ok(())
}

#[test]
fn nodes_listen_dual_stack() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let manifests = render(&helm, &package("chart", "chart-addresses")?, "nodes=3")?;
    for flag in ["--http=[::]:7080", "--peer=[::]:7081", "--gossip=[::]:7082"] {
        ensure!(manifests.contains(flag), "{flag} is missing:\n{manifests}");
    }
    Ok(())
}

#[test]
fn scaling_preserves_pods_and_policy() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let chart = package("chart", "chart-number")?;
    let (three_nodes, five_nodes) = (render(&helm, &chart, "nodes=3")?, render(&helm, &chart, "nodes=5")?);
    let grown = object(&three_nodes, "StatefulSet")?.replace("replicas: 3\n", "replicas: 5\n");
    ensure!(
        grown == object(&five_nodes, "StatefulSet")?,
        "more than the replica count differs:\n{three_nodes}\n{five_nodes}"
    );
    ensure!(
        object(&five_nodes, "ConfigMap")?.contains("nodes: \"5\""),
        "new nodes expect the wrong node count:\n{five_nodes}"
    );
    let policy = "ValidatingAdmissionPolicy";
    ensure!(
        object(&three_nodes, policy)? == object(&five_nodes, policy)?,
        "a rollback would change the policy"
    );
    let without_policy = render(&helm, &chart, "admissionPolicy=false")?;
    ensure!(
        !without_policy.contains(policy),
        "the chart still needs cluster-wide permissions:\n{without_policy}"
    );
    Ok(())
}

#[test]
fn ineffective_values_are_rejected() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let chart = package("chart", "chart-values")?;
    for (setting, expected) in [
        ("replicaCount=5", "replicaCount"),
        ("volume.storage=50Gi", "storage"),
        ("tls.secretName=tls", "secretName"),
        ("secret.name=mine", "name"),
        ("image.version=2", "version"),
        ("resources.limit.memory=4Gi", "limit"),
        ("volume.size=50GB", "size"),
        ("networkPolicy=no", "networkPolicy"),
        ("nodes=0", "nodes"),
        ("nodes=five", "nodes"),
    ] {
        expect_rejection(render(&helm, &chart, setting), expected).context(setting)?;
    }
    Ok(())
}

#[test]
fn reused_null_values_are_accepted() -> Result<()> {
    let Some(release) = Release::with_five_nodes("chart-nulls")? else { return Ok(()) };
    // With `--reuse-values`, the release's values replace the chart's defaults, including any nulls.
    let values = json!({
        "nodes": "5", "domain": "cluster.local", "networkPolicy": null,
        "image": { "repository": "shardloom", "tag": null, "pullPolicy": null, "pullSecrets": null },
        "secret": { "existing": null }, "tls": { "secret": "" }, "volume": { "size": "20Gi", "class": null },
        "resources": { "requests": { "cpu": null }, "limits": null },
        "env": null, "nodeSelector": null, "tolerations": null, "podAnnotations": null,
    });
    fs::write(release.directory.path().join("shardloom/values.yaml"), values.to_string())?;
    object(&release.upgrade("image.tag=2")?, "ValidatingAdmissionPolicy").map(drop)
}

#[test]
fn scale_down_requires_node_removal() -> Result<()> {
    let Some(mut release) = Release::with_five_nodes("chart-fewer")? else { return Ok(()) };
    let mut log = String::new();
    with_cluster(ClusterOptions::new(4), |cluster| {
        let id = cluster.id_of(3)?;
        cluster.cli(&["node", "drain", &id, "--wait", "60"])?;
        cluster.cli(&["node", "remove", &id])?;
        cluster.node_mut(3).wait_for_exit(EXIT_TIMEOUT)?;
        // Kubernetes would also restart the node.
        cluster.restart(3)?;
        cluster.node_mut(3).wait_for_exit(EXIT_TIMEOUT)?;
        let full_log = fs::read(cluster.node(3).log_path())?;
        log = String::from_utf8_lossy(
            &full_log[full_log.len().saturating_sub(TERMINATION_MESSAGE_BYTES_MAX)..],
        )
        .into_owned();
        Ok(())
    });
    let set = release.upgrade("nodes=5")?;
    ensure!(
        set.contains("terminationMessagePolicy: FallbackToLogsOnError"),
        "the pods would not report why they failed:\n{set}"
    );
    ensure!(!set.contains("shardloom/checked: "), "the policy would allow a scale-down:\n{set}");
    expect_rejection(release.upgrade("nodes=3"), "replicas on one-shardloom-4, one-shardloom-3.")?;

    release.add_restarted_pod(4, &log, PodState::NotReady);
    release.upgrade("nodes=4")?;
    let later = format!("{log}shardloom: the disk is full\n");
    for (log, state) in
        [("", PodState::NotReady), (later.as_str(), PodState::NotReady), (log.as_str(), PodState::Ready)]
    {
        release.add_restarted_pod(3, log, state);
        expect_rejection(release.upgrade("nodes=3"), "replicas on one-shardloom-3.")?;
        release.pods.pop();
    }
    release.add_restarted_pod(3, &log, PodState::NotReady);
    let scaled_manifests = release.upgrade("nodes=3")?;
    ensure!(
        scaled_manifests.contains("shardloom/checked: \"3/a1/7\""),
        "the policy would reject the scale-down:\n{scaled_manifests}"
    );
    Ok(())
}

#[test]
fn removal_annotation_allows_one_change() -> Result<()> {
    let Some(mut release) = Release::with_five_nodes("chart-word")? else { return Ok(()) };
    expect_rejection(release.upgrade("nodes=4"), "shardloom/removed=4/a1/7")?;
    release.stateful_set["metadata"]["annotations"] = json!({ "shardloom/removed": "4/a1/7" });
    release.upgrade("nodes=4")?;
    expect_rejection(release.upgrade("nodes=3"), "from 5 nodes to 3")?;
    release.stateful_set["metadata"]["generation"] = json!(9);
    expect_rejection(release.upgrade("nodes=4"), "from 5 nodes to 4")
}

#[test]
fn volume_claims_determine_node_count() -> Result<()> {
    let Some(mut release) = Release::with_five_nodes("chart-claims")? else { return Ok(()) };
    for other in ["data-one-shardloom-2-8", "data-two-shardloom-8", "8"] {
        release.claims.push(json!({ "metadata": { "name": other } }));
    }
    release.stateful_set["spec"]["replicas"] = json!(0);
    expect_rejection(release.upgrade("nodes=3"), "--set nodes=5.")?;
    release.stateful_set = json!({});
    expect_rejection(release.upgrade("nodes=3"), "--set nodes=5.")?;
    release.upgrade("nodes=5").map(drop)
}

#[test]
fn volume_changes_rejected_with_instructions() -> Result<()> {
    let Some(mut release) = Release::with_five_nodes("chart-disks")? else { return Ok(()) };
    release.upgrade("nodes=5,volume.size=20480Mi")?;
    expect_rejection(release.upgrade("nodes=5,volume.size=20G"), "--set volume.size=20Gi.")?;
    expect_rejection(release.upgrade("nodes=5,volume.class=fast"), "class of existing volumes is immutable")?;
    let larger = "nodes=5,volume.size=0.5Ti";
    expect_rejection(release.upgrade(larger), "data-one-shardloom-4 --patch")?;
    expect_rejection(release.upgrade(larger), "delete --cascade=orphan statefulset/one-shardloom")?;
    release.stateful_set = json!({});
    ensure!(release.upgrade(larger)?.contains("storage: 0.5Ti"), "new nodes get the old size");
    Ok(())
}

/// Returns the values of all lines with this key.
fn values_of<'a>(yaml: &'a str, key: &str) -> Vec<&'a str> {
    let value = |line: &'a str| line.trim_start_matches([' ', '-']).strip_prefix(key)?.strip_prefix(": ");
    yaml.lines().filter_map(value).collect()
}

#[test]
fn ports_survive_merge_by_number() -> Result<()> {
    let Some(helm) = tool("helm") else { return Ok(()) };
    let manifests = render(&helm, &package("chart", "chart-ports")?, "nodes=3")?;
    let container_ports = values_of(&manifests, "containerPort");
    ensure!(
        container_ports == ["7080", "7081", "7082"],
        "each number must be declared once: {container_ports:?}"
    );
    // Released charts declared 7081 twice, so an upgraded pod may have no name for it.
    let allowed_ports = values_of(object(&manifests, "NetworkPolicy")?, "port");
    ensure!(allowed_ports.contains(&"7081"), "{allowed_ports:?}");
    let targets = values_of(&manifests, "targetPort");
    ensure!(targets.contains(&"7081"), "{targets:?}");
    Ok(())
}

#[test]
fn unready_pod_blocks_rollout() -> Result<()> {
    let Some(mut release) = Release::with_five_nodes("chart-rollout")? else { return Ok(()) };
    let new_image = "nodes=5,image.tag=2";
    // The highest pod is replaced first, and a cluster without a ready pod has nothing to lose.
    for down_pods in [&[][..], &[4], &[0, 1, 2, 3, 4]] {
        release.set_pods_down(down_pods);
        release.upgrade(new_image).with_context(|| format!("{down_pods:?} are down"))?;
    }
    let manifests = release.upgrade("nodes=5")?;
    release.set_pods_down(&[]);
    release.pods[2]["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    release.pods.remove(0);
    expect_rejection(release.upgrade(new_image), "not ready: one-shardloom-0, one-shardloom-2.")?;

    release.set_pods_down(&[1]);
    let checksum = values_of(&manifests, "shardloom/pod-checksum").concat().replace('"', "");
    release.stateful_set["metadata"]["annotations"] = json!({ "shardloom/pod-checksum": checksum });
    release.upgrade("nodes=7").context("adding nodes must not restart pods")?;
    expect_rejection(release.upgrade(new_image), "shardloom/allow-unready=a1/7")?;
    release.stateful_set["metadata"]["annotations"]["shardloom/allow-unready"] = json!("a1/7");
    release.upgrade(new_image)?;
    release.stateful_set["metadata"]["generation"] = json!(8);
    expect_rejection(release.upgrade(new_image), "not ready: one-shardloom-1.")
}
