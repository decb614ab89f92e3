//! `shardloom dev --watch`: builds and deploys a project whenever its source changes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use shardloom_api::Code;
use shardloom_api::manifest::{InheritedField, Manifest};
use shardloom_api::secrets::{self, SecretsChange};

use super::application::BuiltWorkload;
use super::submission::Submission;
use crate::client::{Client, ClientError, LONG_TIMEOUT};
use crate::commands::develop::build::wrangler::{PreparedProject, Purpose};
use crate::commands::develop::build::{BuildPolicy, assets, project_components, wrangler};
use crate::deploy_options::DeployOptions;
use crate::listed_projects::Listing;
use crate::output;
use crate::project::{PROJECT_FILE, Project, ProjectKind, is_wrangler_project};
use crate::source::{SourceFile, files};

/// Initial delay before retrying a failed deploy. An election takes about this long.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Maximum delay, kept short because the user is watching for the cluster to come back.
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Watches a project directory.
pub struct ProjectWatcher {
    directory: PathBuf,
    environment: Option<String>,
    /// Fingerprint of the source at the last build.
    built: Option<SourceFingerprint>,
    /// Set if deploying the last build failed with a transient error.
    retry: Option<DeployRetry>,
    /// The workloads of the last build, with the gateway last.
    workloads: Vec<BuiltWorkload>,
    /// The workloads of the last deploy, with the modification times of their components.
    deployed: BTreeMap<String, (BuiltWorkload, ComponentTimes)>,
    /// The local secrets of a Wrangler project, as of the last build.
    secrets: BTreeMap<String, String>,
    /// The secrets that the cluster has received.
    deployed_secrets: BTreeMap<String, String>,
}

type ComponentTimes = [Option<SystemTime>; 3];

/// A failed deploy that will be retried.
#[derive(Debug, PartialEq, Eq)]
struct DeployRetry {
    retry_at: Instant,
    pause: Duration,

    /// The last error printed, used to suppress repeats.
    last_error: String,
}

impl DeployRetry {
    /// Schedules a retry, doubling the delay of `previous_retry`.
    fn schedule(previous_retry: Option<&DeployRetry>, now: Instant, message: String) -> DeployRetry {
        let pause =
            previous_retry.map_or(BACKOFF_MIN, |previous_retry| (previous_retry.pause * 2).min(BACKOFF_MAX));
        DeployRetry { retry_at: now + pause, pause, last_error: message }
    }
}

/// Summary of the source files, used to detect changes.
#[derive(Debug, Default, PartialEq, Eq)]
struct SourceFingerprint {
    files: u64,
    bytes: u64,
    newest: Option<SystemTime>,
}

impl ProjectWatcher {
    /// Creates a watcher. Fails if `directory` is not a workload project, or lacks the environment.
    pub fn new(directory: PathBuf, environment: Option<String>) -> anyhow::Result<ProjectWatcher> {
        if !is_wrangler_project(&directory) {
            let project = Project::open_as(&directory, ProjectKind::Workload)?;
            if environment.is_some() {
                project.with_listed(&directory, environment.as_deref())?;
            }
        }
        Ok(ProjectWatcher {
            directory,
            environment,
            built: None,
            retry: None,
            workloads: Vec::new(),
            deployed: BTreeMap::new(),
            secrets: BTreeMap::new(),
            deployed_secrets: BTreeMap::new(),
        })
    }

    /// Builds and deploys the source if it has changed, and prints the result. If the build fails or the
    /// deploy is rejected, the previous version keeps running. A transient deploy failure is retried until it
    /// succeeds or the source changes.
    pub fn poll(&mut self, client: &Client) {
        let now = fingerprint(&self.directory);
        if self.built.as_ref() != Some(&now) {
            self.built = Some(now);
            self.retry = None;
            match self.build() {
                Ok(workloads) => {
                    self.workloads = workloads;
                    self.deploy(client, None);
                }
                Err(error) => self.print_error(&format!("{error:#}")),
            }
        } else if let Some(retry) = self.retry.take_if(|retry| retry.retry_at <= Instant::now()) {
            self.deploy(client, Some(&retry));
        }
    }

    fn build(&mut self) -> anyhow::Result<Vec<BuiltWorkload>> {
        let flags = DeployOptions::default();
        let prepared =
            wrangler::prepare(&self.directory, self.environment.as_deref(), &flags, Purpose::Develop);
        // The output of the project's own command must not start another build, even if it has failed.
        if prepared.as_ref().map_or(true, |prepared| prepared.has_custom_build) {
            self.built = Some(fingerprint(&self.directory));
        }
        let PreparedProject { root, environment, secrets, .. } = prepared?;
        self.secrets = secrets;
        let projects =
            Project::open_as(&root, ProjectKind::Workload)?.with_listed(&root, environment.as_deref())?;
        // A project that has only code is rebuilt on every save, because it may depend on untracked files.
        let policy = match &projects[..] {
            [(_, project)] if project.gateway.assets.is_none() => BuildPolicy::Always,
            _ => BuildPolicy::UnlessCurrent,
        };
        let components = project_components(&projects, policy)?;
        let complete = |((directory, project), component): ((PathBuf, Project), _)| {
            BuiltWorkload::from_project(&directory, project, component, policy)
        };
        projects.into_iter().zip(components).map(complete).collect()
    }

    fn deploy(&mut self, client: &Client, previous_retry: Option<&DeployRetry>) {
        let Err(error) = self.try_deploy(client) else { return };
        let message = format!("{error:#}");
        let is_new_error = previous_retry.is_none_or(|previous_retry| previous_retry.last_error != message);
        if is_transient(&error) {
            if is_new_error {
                self.print_error(&format!("{message}; retrying until the deploy succeeds"));
            }
            self.retry = Some(DeployRetry::schedule(previous_retry, Instant::now(), message));
        } else if is_new_error {
            self.print_error(&message);
        }
    }

    /// Deploys the last build, unless it is already deployed.
    fn try_deploy(&mut self, client: &Client) -> anyhow::Result<()> {
        self.deploy_secrets(client)?;
        let records = BTreeMap::from_iter(self.workloads.iter().map(|workload| {
            let files = [
                Some(&*workload.component),
                workload.shard_function_file(),
                workload.pool_function.as_deref(),
            ];
            let times = files.map(|file| file?.metadata().ok()?.modified().ok());
            (workload.name.clone(), (workload.clone(), times))
        }));
        if records == self.deployed {
            return Ok(());
        }
        let mut consequences = Vec::new();
        for workload in &self.workloads {
            consequences.extend(workload.consequences(client)?);
        }
        // The files are the whole truth here, so a rule that is deleted from them ends.
        let stated_defaults = [InheritedField::KeyLimits, InheritedField::HostOnly].into();
        let base = Manifest { stated_defaults, ..Manifest::default() };
        let submission = Submission::upload(client, &self.workloads, base, &self.directory)?;
        let report = submission.send(client, !consequences.is_empty())?;
        consequences.iter().for_each(output::print_stderr);
        report.print(|name| records.get(name) != self.deployed.get(name));
        self.deployed = records;
        Ok(())
    }

    /// Sets the secrets on the Worker, which is the last workload. Its objects read them too.
    fn deploy_secrets(&mut self, client: &Client) -> anyhow::Result<()> {
        let Some(worker) = self.workloads.last().filter(|_| self.secrets != self.deployed_secrets) else {
            return Ok(());
        };
        let removed = self.deployed_secrets.keys().filter(|name| !self.secrets.contains_key(*name));
        let change = SecretsChange {
            set: self.secrets.clone(),
            remove: removed.cloned().collect(),
            ..SecretsChange::default()
        };
        client.request(&secrets::CHANGE, &worker.name, &(), &change, LONG_TIMEOUT)?;
        output::print_stdout(format!("{} has {} local secret(s)", worker.name, self.secrets.len()));
        self.deployed_secrets = change.set;
        Ok(())
    }

    fn print_error(&self, message: &str) {
        output::print_stderr(format!("{}: {message}", self.directory.display()));
    }
}

/// Returns whether retrying the same deploy may succeed. A rejection of the component itself is permanent.
fn is_transient(error: &anyhow::Error) -> bool {
    match error.chain().find_map(|cause| cause.downcast_ref::<ClientError>()) {
        Some(ClientError::Unreachable { .. } | ClientError::Lost { .. }) => true,
        Some(ClientError::Rejected { problem, .. }) => {
            problem.retryable || problem.status >= 500 || problem.is(Code::DeployConflict)
        }
        _ => false,
    }
}

/// Returns the source of a project and of its functions, and a gateway's files unless they are
/// generated.
fn watched_files(directory: &Path) -> Vec<SourceFile> {
    let mut watched = files(directory);
    let Ok(project) = Project::open(directory) else { return watched };
    for path in
        project.shard_function_path(directory).into_iter().chain(project.pool_function_path(directory))
    {
        match path.metadata() {
            Ok(metadata) if metadata.is_file() => watched.push(SourceFile { path, metadata }),
            _ => watched.extend(files(&path)),
        }
    }
    if let Some(root) = project.gateway.assets.map(|path| directory.join(path)) {
        let manifest = directory.join(PROJECT_FILE);
        watched.retain(|file| !file.path.starts_with(&root) || file.path == manifest);
        if project.gateway.build.is_none() {
            watched.extend(assets::list(&root).unwrap_or_default());
        }
    }
    watched
}

/// Fingerprints a project and those that it lists. Files that change concurrently are picked up by the next
/// poll.
fn fingerprint(directory: &Path) -> SourceFingerprint {
    let mut watched = watched_files(directory);
    for listed in Project::open(directory).into_iter().flat_map(|project| project.gateway.workloads) {
        watched.extend(watched_files(&directory.join(listed)));
    }
    if let Ok(Some(listing)) = Listing::find(directory) {
        let path = listing.root.join(PROJECT_FILE);
        watched.extend(path.metadata().map(|metadata| SourceFile { path, metadata }));
    }
    if is_wrangler_project(directory) {
        watched.extend(wrangler::variable_files(directory));
    }
    let mut fingerprint = SourceFingerprint::default();
    for file in watched {
        fingerprint.files += 1;
        fingerprint.bytes += file.metadata.len();
        fingerprint.newest = fingerprint.newest.max(file.metadata.modified().ok());
    }
    fingerprint
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::TcpListener;
    use std::thread::JoinHandle;

    use shardloom_api::Problem;

    use super::*;

    #[test]
    fn fingerprint_ignores_build_output() {
        let directory = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("src/lib.rs", "one");
        let before = fingerprint(directory.path());
        write("target/release/out", "built");
        write("greeter.wasm", "built");
        write(".git/index", "other");
        assert_eq!(fingerprint(directory.path()), before);
        write("src/lib.rs", "other");
        let changed_fingerprint = fingerprint(directory.path());
        assert_ne!(changed_fingerprint, before);
        write("src/more.rs", "");
        assert_ne!(fingerprint(directory.path()), changed_fingerprint);
    }

    #[test]
    fn fingerprint_covers_shard_function() {
        let root = tempfile::tempdir().unwrap();
        let workload = root.path().join("shop");
        fs::create_dir(&workload).unwrap();
        fs::create_dir(root.path().join("function")).unwrap();
        for (setting, changed) in [("../function", "../function/main.go"), ("f.wasm", "f.wasm")] {
            let manifest = format!("name = 'shop'\nlanguage = 'go'\n[deploy]\nshard_function = '{setting}'");
            fs::write(workload.join("shardloom.toml"), manifest).unwrap();
            let before = fingerprint(&workload);
            fs::write(workload.join(changed), "new").unwrap();
            assert_ne!(fingerprint(&workload), before, "{setting}");
        }
    }

    #[test]
    fn retry_backs_off() {
        let now = Instant::now();
        let mut retry = DeployRetry::schedule(None, now, "why".into());
        assert_eq!(retry.retry_at, now + BACKOFF_MIN);
        for _ in 0..10 {
            let next = DeployRetry::schedule(Some(&retry), now, "why".into());
            assert!(next.pause > retry.pause || next.pause == BACKOFF_MAX);
            retry = next;
        }
        assert_eq!(retry.pause, BACKOFF_MAX);
    }

    /// Serves these responses in order, one per connection. The thread returns the requested resources.
    fn serve(responses: Vec<(u16, &'static str)>) -> (String, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let requests = std::thread::spawn(move || {
            let respond = |(status, body): (u16, &str)| {
                let mut stream = BufReader::new(listener.accept().unwrap().0);
                let lines = stream.by_ref().lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let length = head
                    .iter()
                    .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
                stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
                let length = body.len();
                write!(
                    stream.get_mut(),
                    "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                )
                .unwrap();
                head[0].split("/").nth(2).unwrap().to_owned()
            };
            responses.into_iter().map(respond).collect()
        });
        (server, requests)
    }

    #[test]
    fn retries_transient_failure_without_rebuild() {
        const NO_LEADER: &str =
            r#"{"code": "no-leader", "detail": "nobody leads", "executed": "no", "retryable": true}"#;
        const CHECKED: (u16, &str) = (200, r#"{"consequences": []}"#);
        const DEPLOYED: &str =
            r#"{"name": "g", "version": 1, "component": "", "config": {}, "confirmed_by": ["a"]}"#;
        let directory = tempfile::tempdir().unwrap();
        let component = directory.path().join("g.wasm");
        fs::write(directory.path().join("shardloom.toml"), "name = \"g\"\nlanguage = \"rust\"\n").unwrap();
        fs::write(&component, "built").unwrap();
        let (server, requests) =
            serve(vec![CHECKED, (200, "{}"), (503, NO_LEADER), CHECKED, (200, "{}"), (200, DEPLOYED)]);
        let client = Client::open(&[server], Some("token".into()), None).unwrap();

        let mut watch = ProjectWatcher::new(directory.path().to_owned(), None).unwrap();
        watch.built = Some(fingerprint(directory.path()));
        watch.workloads.push(BuiltWorkload::new("g".into(), component, Default::default()));
        watch.deploy(&client, None);
        let retry = watch.retry.as_mut().expect("the deploy must be retried");
        assert!(retry.last_error.contains("nobody leads"), "{}", retry.last_error);
        // Skip the backoff.
        retry.retry_at = Instant::now();
        watch.poll(&client);
        assert_eq!(watch.retry, None);
        watch.poll(&client);
        assert_eq!(requests.join().unwrap(), ["workloads", "components", "workloads"].repeat(2));
    }

    #[test]
    fn component_rejection_is_permanent() {
        let rejection = |status, code: &str| {
            let problem = Problem { status, code: code.into(), ..Problem::default() };
            anyhow::Error::from(ClientError::Rejected { problem: Box::new(problem), hint: "" })
                .context("file")
        };
        assert!(is_transient(&rejection(503, "not-confirmed")));
        assert!(is_transient(&rejection(409, "deploy-conflict")));
        assert!(!is_transient(&rejection(400, "bad-request")));
        assert!(is_transient(&ClientError::Unreachable { failure_details: String::new(), hint: "" }.into()));
        assert!(!is_transient(&anyhow::anyhow!("no such file")));
    }
}
