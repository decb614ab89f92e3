//! Runs the commands in the READMEs under `examples/` and checks their output.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::{Cluster, with_cluster};
use shardloom_harness::{ClusterOptions, artefacts, capability, until};

/// The component directory as written in the READMEs. Tests may build elsewhere.
const README_GUESTS_DIR: &str = "target/guests/";

/// The prefix of CLI error messages.
const ERROR_PREFIX: &str = "shardloom: ";

/// Timeout for the effects of messages and timers to become visible.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(30);

/// One command of a README, and its expected output.
#[derive(Debug, PartialEq, Eq)]
struct ReadmeStep {
    args: Vec<String>,
    /// Empty if the README omits the output.
    output: String,
}

impl ReadmeStep {
    /// Returns true if the command changes nothing, so it can be repeated.
    fn is_read_only(&self) -> bool {
        let has_arg = |word: &str| self.args.iter().any(|arg| arg == word);
        let reads = ["curl", "objects", "state", "timers", "messages"].into_iter().any(has_arg);
        reads && !["-X", "--data", "--run", "--retry"].into_iter().any(has_arg)
    }
}

/// The node URLs of `shardloom dev`, as written in the READMEs.
const NODES: [&str; 3] = ["http://127.0.0.1:7080", "http://127.0.0.1:7090", "http://127.0.0.1:7100"];

#[test]
fn url_shortener_matches_readme() {
    with_cluster(ClusterOptions::new(3), |cluster| run_readme(cluster, "url-shortener"));
}

#[test]
fn rate_limiter_matches_readme() {
    with_cluster(ClusterOptions::new(3), |cluster| run_readme(cluster, "rate-limiter"));
}

#[test]
fn leaderboard_matches_readme() {
    if let Err(error) = artefacts::guest("leaderboard") {
        capability::skip(format_args!("building the example requires Python: {error:#}"));
        return;
    }
    with_cluster(slow_compile_options(3), |cluster| run_readme(cluster, "leaderboard"));
}

#[test]
fn session_store_matches_readme() {
    if let Err(error) = artefacts::guest("session-store") {
        capability::skip(format_args!("building the example requires Node.js with npm: {error:#}"));
        return;
    }
    with_cluster(slow_compile_options(3), |cluster| run_readme(cluster, "session-store"));
}

#[test]
fn inventory_matches_readme() {
    with_cluster(ClusterOptions::new(3), |cluster| run_readme(cluster, "inventory"));
}

#[test]
fn booking_matches_readme() {
    if let Err(error) = artefacts::guest("rooms") {
        capability::skip(format_args!("building the example requires Node.js with npm: {error:#}"));
        return;
    }
    with_cluster(slow_compile_options(3), |cluster| {
        // The README deploys the whole project, which the browser tests cover.
        cluster.cli(&["deploy", &artefacts::guest("inboxes")?.to_string_lossy()])?;
        cluster.cli(&["deploy", &artefacts::guest("rooms")?.to_string_lossy(), "--grant", "call:inboxes"])?;
        run_readme_within(cluster, "booking", VISIBLE_TIMEOUT)
    });
}

/// Returns options with long compile timeouts. A component that embeds an interpreter takes minutes to
/// compile on a loaded machine.
pub(crate) fn slow_compile_options(nodes: usize) -> Result<ClusterOptions> {
    let flags = ["--set", "timings.compile_ms=900000", "--set", "timings.deploy_confirm_ms=900000"];
    Ok(ClusterOptions { flags: flags.map(str::to_owned).into(), ..ClusterOptions::new(nodes)? })
}

/// Runs the steps of an example's README.
fn run_readme(cluster: &Cluster, example: &str) -> Result<()> {
    run_readme_within(cluster, example, Duration::ZERO)
}

/// Like [`run_readme`], but retries read-only commands for up to `timeout` until their output matches.
fn run_readme_within(cluster: &Cluster, example: &str, timeout: Duration) -> Result<()> {
    let path = artefacts::workspace().join("examples").join(example).join("README.md");
    let readme = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let steps = parse_steps(&readme)?;
    ensure!(!steps.is_empty(), "{} has no commands", path.display());
    let files = tempfile::tempdir().context("cannot create a directory for curl's files")?;
    for step in steps {
        let step_timeout = if step.is_read_only() { timeout } else { Duration::ZERO };
        until("the output shown in the README", step_timeout, || check_step(cluster, files.path(), &step))?;
    }
    Ok(())
}

/// Runs one step and compares its output.
fn check_step(cluster: &Cluster, files: &Path, ReadmeStep { args, output }: &ReadmeStep) -> Result<()> {
    let process_output = run(cluster, files, args.clone())?;
    let (stdout, stderr) =
        (String::from_utf8_lossy(&process_output.stdout), String::from_utf8_lossy(&process_output.stderr));
    let expects_error = output.starts_with(ERROR_PREFIX);
    ensure!(
        process_output.status.success() != expects_error,
        "{args:?} exited with {}: {stderr}",
        process_output.status
    );
    let actual = if expects_error { stderr.trim() } else { stdout.trim() };
    ensure!(output.is_empty() || actual == output, "{args:?}\nprinted {actual}\nexpected {output}");
    Ok(())
}

/// Runs a `shardloom` or `curl` command. `curl` runs in `files`, and is redirected from the README's
/// addresses to the test's nodes.
fn run(cluster: &Cluster, files: &Path, mut args: Vec<String>) -> Result<Output> {
    let program = args.remove(0);
    if program == "curl" {
        let mut curl = Command::new("curl");
        // Leave the URLs as written, because cookies are stored by address.
        for (index, node) in NODES.iter().enumerate() {
            let (documented_address, actual) = (authority(node), cluster.url(index, ""));
            curl.args(["--connect-to", &format!("{documented_address}:{}", authority(&actual))]);
        }
        return curl.current_dir(files).args(args).output().context("cannot start `curl`");
    }
    let args: Vec<String> = args.into_iter().map(resolve_guest_path).collect::<Result<_>>()?;
    cluster.cli_output(&args.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns the host and port of a node's URL.
fn authority(url: &str) -> &str {
    url.trim_start_matches("http://")
}

/// Maps a README's component path to its path in this build.
fn resolve_guest_path(word: String) -> Result<String> {
    match word.strip_prefix(README_GUESTS_DIR).and_then(|file| file.strip_suffix(".wasm")) {
        Some(guest) => Ok(artefacts::guest(guest)?.display().to_string()),
        None => Ok(word),
    }
}

/// Parses the commands in the `console` blocks of a README.
fn parse_steps(readme: &str) -> Result<Vec<ReadmeStep>> {
    let (mut steps, mut in_console) = (Vec::<ReadmeStep>::new(), false);
    for line in readme.lines() {
        if line.starts_with("```") {
            in_console = line == "```console";
        } else if let Some(command) = line.strip_prefix("$ ").filter(|_| in_console) {
            let words = split_command(command);
            ensure!(
                words.first().is_some_and(|word| word == "shardloom" || word == "curl"),
                "not a shardloom or curl command: {command}"
            );
            steps.push(ReadmeStep { args: words, output: String::new() });
        } else if in_console {
            let step = steps.last_mut().context("output before the first command")?;
            step.output = format!("{}\n{line}", step.output).trim().to_owned();
        }
    }
    Ok(steps)
}

/// Splits a command into words like a shell. Only single quotes are supported.
fn split_command(command: &str) -> Vec<String> {
    let (mut words, mut is_quoted) = (Vec::new(), false);
    let mut word: Option<String> = None;
    for letter in command.chars() {
        match letter {
            '\'' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            ' ' if !is_quoted => words.extend(word.take()),
            letter => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

#[test]
fn parses_console_blocks() {
    let readme = "$ not this\n```console\n$ shardloom call a --body '{\"b\": 1}' ''\none\ntwo\n$ shardloom status\n```\n\
                  text\n```sh\n$ nor this\n```\n";
    let step = |args: &[&str], output: &str| ReadmeStep {
        args: args.iter().map(|word| (*word).to_owned()).collect(),
        output: output.to_owned(),
    };
    let expected = [
        step(&["shardloom", "call", "a", "--body", "{\"b\": 1}", ""], "one\ntwo"),
        step(&["shardloom", "status"], ""),
    ];
    assert_eq!(parse_steps(readme).expect("the README is well-formed"), expected);
}
