//! `shardloom dev --watch`: builds and deploys a project whenever its source changes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use shardloom_api::Code;

use super::deploy::{deploy, format_result, resolve_and_upload};
use super::differences;
use crate::client::{Client, ClientError};
use crate::commands::develop::build::build;
use crate::output;
use crate::project::{Project, ProjectKind, is_built_in};
use crate::source::{SourceFile, files};

/// Initial delay before retrying a failed deploy. An election takes about this long.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Maximum delay, kept short because the user is watching for the cluster to come back.
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Watches a project directory.
pub struct ProjectWatcher {
    directory: PathBuf,
    /// Fingerprint of the source at the last build.
    built: Option<SourceFingerprint>,
    /// Set if deploying the last build failed with a transient error.
    retry: Option<DeployRetry>,
}

/// A failed deploy that will be retried.
#[derive(Debug, PartialEq, Eq)]
struct DeployRetry {
    retry_at: Instant,
    pause: Duration,
    component: PathBuf,
    /// The last error printed, used to suppress repeats.
    last_error: String,
}

impl DeployRetry {
    /// Schedules a retry, doubling the delay of `previous_retry`.
    fn schedule(
        previous_retry: Option<&DeployRetry>,
        now: Instant,
        component: &Path,
        message: String,
    ) -> DeployRetry {
        let pause =
            previous_retry.map_or(BACKOFF_MIN, |previous_retry| (previous_retry.pause * 2).min(BACKOFF_MAX));
        DeployRetry { retry_at: now + pause, pause, component: component.to_owned(), last_error: message }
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
    /// Creates a watcher. Fails if `directory` is not a workload project.
    pub fn new(directory: PathBuf) -> anyhow::Result<ProjectWatcher> {
        Project::open_as(&directory, ProjectKind::Workload)?;
        Ok(ProjectWatcher { directory, built: None, retry: None })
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
                Ok(component) => self.deploy(client, &component, None),
                Err(error) => self.print_error(&format!("{error:#}")),
            }
        } else if let Some(retry) = self.retry.take_if(|retry| retry.retry_at <= Instant::now()) {
            self.deploy(client, &retry.component, Some(&retry));
        }
    }

    fn build(&self) -> anyhow::Result<PathBuf> {
        build(&self.directory, &Project::open_as(&self.directory, ProjectKind::Workload)?)
    }

    fn deploy(&mut self, client: &Client, component: &Path, previous_retry: Option<&DeployRetry>) {
        let Err(error) = self.try_deploy(client, component) else { return };
        let message = format!("{error:#}");
        let is_new_error = previous_retry.is_none_or(|previous_retry| previous_retry.last_error != message);
        if is_transient(&error) {
            if is_new_error {
                self.print_error(&format!("{message}; retrying until the deploy succeeds"));
            }
            self.retry = Some(DeployRetry::schedule(previous_retry, Instant::now(), component, message));
        } else if is_new_error {
            self.print_error(&message);
        }
    }

    fn try_deploy(&self, client: &Client, component: &Path) -> anyhow::Result<()> {
        let project = Project::open(&self.directory)?;
        let mut shard_function = project.shard_function_path(&self.directory);
        let deployment = deploy(client, &project.name, component, project.deploy, |mut manifest| {
            manifest.uses_built_in_function = shard_function.take_if(|path| is_built_in(path)).is_some();
            let upload = |path: PathBuf| resolve_and_upload(client, &path, ProjectKind::ShardFunction);
            manifest.spec.shard_function = shard_function.map(upload).transpose()?;
            Ok(manifest)
        })?
        .value;
        output::print_stdout(format_result(&deployment));
        differences::print(&deployment);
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

/// Fingerprints the source and the project's shard function. Files that change concurrently are picked up by
/// the next poll.
fn fingerprint(directory: &Path) -> SourceFingerprint {
    let mut watched = files(directory);
    if let Some(path) = Project::open(directory).ok().and_then(|it| it.shard_function_path(directory)) {
        match path.metadata() {
            Ok(metadata) if metadata.is_file() => watched.push(SourceFile { path, metadata }),
            _ => watched.extend(files(&path)),
        }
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

    use super::*;
    use shardloom_api::Problem;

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
        let mut retry = DeployRetry::schedule(None, now, Path::new("g.wasm"), "why".into());
        assert_eq!(retry.retry_at, now + BACKOFF_MIN);
        for _ in 0..10 {
            let next = DeployRetry::schedule(Some(&retry), now, Path::new("g.wasm"), "why".into());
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
        const DEPLOYED: &str =
            r#"{"name": "g", "version": 1, "component": "", "config": {}, "confirmed_by": ["a"]}"#;
        let directory = tempfile::tempdir().unwrap();
        let component = directory.path().join("g.wasm");
        fs::write(directory.path().join("shardloom.toml"), "name = \"g\"\nlanguage = \"rust\"\n").unwrap();
        fs::write(&component, "built").unwrap();
        let (server, requests) = serve(vec![(200, "{}"), (503, NO_LEADER), (200, "{}"), (200, DEPLOYED)]);
        let client = Client::open(&[server], Some("token".into()), None).unwrap();

        let mut watch = ProjectWatcher::new(directory.path().to_owned()).unwrap();
        watch.built = Some(fingerprint(directory.path()));
        watch.deploy(&client, &component, None);
        let retry = watch.retry.as_mut().expect("the deploy must be retried");
        assert!(retry.last_error.contains("nobody leads"), "{}", retry.last_error);
        // Skip the backoff.
        retry.retry_at = Instant::now();
        watch.poll(&client);
        assert_eq!(watch.retry, None);
        watch.poll(&client);
        assert_eq!(requests.join().unwrap(), ["components", "workloads", "components", "workloads"]);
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
