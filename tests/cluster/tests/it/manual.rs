//! Runs the commands in README.md and in the pages of `docs/` in order, with a separate cluster for each
//! page.
//!
//! | fence | handling of its commands |
//! |---|---|
//! | `console` | run; must print the output below them, where `...` matches any text |
//! | `sh` | run; must succeed. `cargo` is skipped because it takes minutes |
//! | `sh elsewhere` | not run (they need another machine, a compiler or a service manager); `shardloom` must accept their flags |
//! | `ini` | the same, for `ExecStart=` |
//!
//! A command that ends in `<<'EOF'` includes the lines up to `EOF`. To run `cargo`, use a `console` block.
//!
//! If a page's first command does not start a node, the test starts `shardloom dev`. Servers and `--follow`
//! commands run until the end of the page. All ports of a page are shifted by one offset, so that pages can
//! run in parallel.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use shardloom_harness::network::LocalPorts;
use shardloom_harness::process::clean_environment;
use shardloom_harness::{artefacts, until, wait};

/// Timeout for a server to become ready on a loaded machine.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a process to exit after a signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the effects of messages and timers to become visible.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The prefix of CLI error messages.
const ERROR_PREFIX: &str = "shardloom: ";
/// The exit message of a node that a page has removed.
const REMOVED: &str = "was removed from the cluster";
/// The prefixes of port numbers, in commands and in their output.
const PORT_PREFIXES: [&str; 2] = ["127.0.0.1:", "--http-port "];
/// The first port that the pages use.
const PAGES_PORT: u16 = 7080;
/// The number of nodes for which a page reserves ports.
const NODES_PER_PAGE: u16 = 5;
/// Fewer shards than the default, because a debug build creates them slowly.
const SHARDS: &str = "--shards 64";

/// The expected result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ExpectedResult {
    /// The command succeeds.
    Success,
    /// The command prints this, or fails with it.
    Output(String),
    /// The command is not run.
    Elsewhere,
}

/// One command of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PageStep {
    line: usize,
    text: String,
    expected: ExpectedResult,
}

#[test]
fn readme_runs() -> Result<()> {
    follow("README.md")
}

#[test]
fn handlers_runs() -> Result<()> {
    follow("docs/guides/handlers.md")
}

#[test]
fn http_components_runs() -> Result<()> {
    follow("docs/guides/http.md")
}

#[test]
fn state_runs() -> Result<()> {
    follow("docs/guides/state.md")
}

#[test]
fn http_api_runs() -> Result<()> {
    follow("docs/reference/http-api.md")
}

#[test]
fn deploying_runs() -> Result<()> {
    follow("docs/guides/deploys.md")
}

#[test]
fn placement_runs() -> Result<()> {
    follow("docs/guides/placement.md")
}

#[test]
fn without_sdk_runs() -> Result<()> {
    follow("docs/guides/without-sdk.md")
}

#[test]
fn operating_runs() -> Result<()> {
    follow("docs/operations/clusters.md")
}

#[test]
fn backup_and_repair_runs() -> Result<()> {
    follow("docs/operations/backup.md")
}

#[test]
fn databases_runs() -> Result<()> {
    follow("docs/operations/databases.md")
}

#[test]
fn tenants_runs() -> Result<()> {
    follow("docs/operations/tenants.md")
}

#[test]
fn recovery_runs() -> Result<()> {
    follow("docs/operations/recovery.md")
}

#[test]
fn upgrading_runs() -> Result<()> {
    follow("docs/operations/upgrades.md")
}

#[test]
fn settings_runs() -> Result<()> {
    follow("docs/reference/settings.md")
}

#[test]
fn security_runs() -> Result<()> {
    follow("docs/operations/security.md")
}

#[test]
fn performance_runs() -> Result<()> {
    follow("docs/reference/performance.md")
}

#[test]
fn remaining_pages_run() -> Result<()> {
    let has_test = |page: &String| include_str!("manual.rs").contains(&format!("follow(\"{page}\")"));
    pages()?.iter().filter(|page| !has_test(page)).try_for_each(|page| follow(page))
}

#[test]
fn documents_every_limit_and_timing() -> Result<()> {
    let page = read("docs/reference/settings.md")?;
    for section in ["limits", "timings"] {
        let misspelt = ["node", "--data", "none", "--set", &format!("{section}.none=1")];
        let output = Command::new(artefacts::binary()?).args(misspelt).output()?;
        // The error lists the valid names.
        let names = String::from_utf8_lossy(&output.stderr);
        let missing_name =
            names.split('`').find(|name| name.contains('_') && !page.contains(&format!("`{name}`")));
        ensure!(
            names.contains("_max") && missing_name.is_none(),
            "{section}: no row for {missing_name:?} of {names}"
        );
    }
    Ok(())
}

/// Returns README.md and all pages under `docs/`, recursively.
fn pages() -> Result<Vec<String>> {
    let mut pages = vec!["README.md".to_owned()];
    let mut folders = vec!["docs".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(artefacts::workspace().join(&folder))? {
            let entry = entry?;
            let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
            if entry.file_type()?.is_dir() {
                folders.push(path);
            } else if path.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    Ok(pages)
}

fn read(page: &str) -> Result<String> {
    fs::read_to_string(artefacts::workspace().join(page)).with_context(|| page.to_owned())
}

/// Runs all commands of a page.
fn follow(page: &str) -> Result<()> {
    let (skipped_steps, local_steps): (Vec<PageStep>, Vec<PageStep>) =
        parse_steps(&read(page)?)?.into_iter().partition(|step| step.expected == ExpectedResult::Elsewhere);
    for step in skipped_steps {
        check_flags(&step.text).with_context(|| format!("{page}:{}", step.line))?;
    }
    let Some(first) = local_steps.first() else { return Ok(()) };
    let mut session = PageSession::new()?;
    if !is_server(&first.text) {
        session.run_step(&PageStep { text: "shardloom dev".to_owned(), ..first.clone() })?;
    }
    for step in &local_steps {
        // Retry read-only commands, since timers and messages take effect asynchronously.
        let timeout = if is_read_only(&step.text) { VISIBLE_TIMEOUT } else { Duration::ZERO };
        let step_result = until("the output shown on the page", timeout, || session.run_step(step));
        step_result.with_context(|| format!("{page}:{}: {}\n{}", step.line, step.text, session.logs()))?;
    }
    session.check_background().with_context(|| page.to_owned())
}

/// A terminal session that runs a page's commands, with servers in the background.
struct PageSession {
    directory: tempfile::TempDir,
    /// The offset that is added to the page's ports.
    port_offset: u16,
    _ports: LocalPorts,
    /// Variable assignments, which last until the end of the page.
    variables: String,
    running: Vec<(Child, PathBuf)>,
}

impl PageSession {
    /// Creates a directory that mimics the repository root after the guests are built.
    fn new() -> Result<PageSession> {
        let directory = tempfile::tempdir()?;
        let (programs, target) = (directory.path().join("programs"), directory.path().join("target"));
        fs::create_dir(&programs)?;
        fs::create_dir(&target)?;
        symlink(fs::canonicalize(artefacts::binary()?)?, programs.join("shardloom"))?;
        let guests = fs::canonicalize(artefacts::guest("word-count")?)?;
        symlink(guests.parent().context("the guests have no parent directory")?, target.join("guests"))?;
        let ports = LocalPorts::reserve(NODES_PER_PAGE)?;
        let port_offset = ports.first - PAGES_PORT;
        Ok(PageSession {
            directory,
            port_offset,
            _ports: ports,
            variables: String::new(),
            running: Vec::new(),
        })
    }

    fn run_step(&mut self, step: &PageStep) -> Result<()> {
        let text = shift_ports(&step.text, self.port_offset);
        if is_server(&text) || text.contains(" --follow") {
            return self.serve(&text);
        }
        let variable_name = assigned_variable(&text);
        // Save the variable's value instead of the command, so that a token is not created again.
        let print_variable = variable_name.map(|name| format!("\ndeclare -p {name}")).unwrap_or_default();
        let process_output = self.shell(&format!("{text}{print_variable}")).output()?;
        let (stdout, stderr) = (
            String::from_utf8_lossy(&process_output.stdout),
            String::from_utf8_lossy(&process_output.stderr),
        );
        let expected = match &step.expected {
            ExpectedResult::Output(output) => shift_ports(output, self.port_offset),
            ExpectedResult::Success | ExpectedResult::Elsewhere => String::new(),
        };
        let expects_error = expected.starts_with(ERROR_PREFIX);
        ensure!(
            process_output.status.success() != expects_error,
            "the command exited with {}: {stderr}{stdout}",
            process_output.status
        );
        let actual = if expects_error { stderr.trim() } else { stdout.trim() };
        ensure!(
            expected.is_empty() || matches_pattern(actual, &expected),
            "the command printed\n{actual}\nexpected\n{expected}"
        );
        if variable_name.is_some() {
            self.variables.push_str(&stdout);
        }
        Ok(())
    }

    /// Starts a long-running command. If it is a server, waits until it is ready.
    fn serve(&mut self, text: &str) -> Result<()> {
        let mut text = text.to_owned();
        if text.starts_with("shardloom dev") && !text.contains("--http-port") {
            let port = format!("shardloom dev --http-port {}", PAGES_PORT + self.port_offset);
            text = text.replacen("shardloom dev", &port, 1);
        }
        if !text.contains("--shards") {
            for first in ["shardloom dev", "--bootstrap"] {
                text = text.replacen(first, &format!("{first} {SHARDS}"), 1);
            }
        }
        let log = self.directory.path().join(format!("log-{}", self.running.len()));
        let file = File::create(&log)?;
        let mut command = self.shell(&format!("exec {text}"));
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        self.running.push((command.spawn()?, log.clone()));
        if !is_server(&text) {
            return Ok(());
        }
        until("the cluster to serve", READY_TIMEOUT, || {
            if let Some((server, _)) = self.running.last_mut()
                && let Some(status) = server.try_wait()?
            {
                return Err(wait::FatalError(format!("it ended with {status}")).into());
            }
            if text.starts_with("shardloom dev") {
                ensure!(fs::read_to_string(&log)?.contains(" serves "), "the cluster is still forming");
                return Ok(());
            }
            let own_address = format!("127.0.0.1:{}", PAGES_PORT + self.port_offset);
            let http = text
                .split_once("--http ")
                .and_then(|(_, rest)| rest.split(' ').next())
                .unwrap_or(&own_address);
            check_success(&self.shell(&format!("curl -sS --fail-with-body http://{http}/readyz")).output()?)?;
            check_success(&self.shell("shardloom status").output()?)
        })
    }

    fn shell(&self, text: &str) -> Command {
        let mut command = Command::new("bash");
        clean_environment(&mut command, self.directory.path());
        let programs_directory = self.directory.path().join("programs").display().to_string();
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{programs_directory}:{path}"));
        let address =
            |extra_offset: u16| format!("127.0.0.1:{}", PAGES_PORT + self.port_offset + extra_offset);
        command.env("SHARDLOOM_SERVER", format!("http://{}", address(0)));
        command.env("SHARDLOOM_HTTP", address(0)).env("SHARDLOOM_PEER", address(1));
        command.env("SHARDLOOM_GOSSIP", address(2)).current_dir(self.directory.path());
        // Keep a killed server's temporary files in the test directory, so that they are cleaned up.
        command.env("TMPDIR", self.directory.path());
        // Pages expect Cargo's output in `target`.
        command.env_remove("CARGO_TARGET_DIR");
        command.args(["-euo", "pipefail", "-c", &format!("{}{text}", self.variables)]);
        command
    }

    fn logs(&self) -> String {
        let logs = self.running.iter().map(|(_, log)| fs::read_to_string(log).unwrap_or_default());
        logs.collect::<Vec<_>>().join("---\n")
    }

    /// Checks that no background process has exited with an error.
    fn check_background(&mut self) -> Result<()> {
        for (server, log) in &mut self.running {
            let exit_status = server.try_wait()?;
            let output = fs::read_to_string(log)?;
            let fine = exit_status.is_none_or(|status| status.success()) || output.contains(REMOVED);
            ensure!(fine, "the command exited with {exit_status:?}: {output}");
        }
        Ok(())
    }
}

impl Drop for PageSession {
    fn drop(&mut self) {
        for (server, _) in &mut self.running {
            let _ = server.kill();
            let _ = until("the process to exit", EXIT_TIMEOUT, || {
                server.try_wait()?.context("the process is still running")
            });
        }
    }
}

fn check_success(output: &Output) -> Result<()> {
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Adds `shift` to every port in `text`.
fn shift_ports(text: &str, shift: u16) -> String {
    PORT_PREFIXES.iter().fold(text.to_owned(), |text, before| {
        let mut parts = text.split(before);
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |all, part| {
            let (port, rest) = part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len()));
            let port =
                port.parse::<u16>().map_or_else(|_| port.to_owned(), |port| (port + shift).to_string());
            format!("{all}{before}{port}{rest}")
        })
    })
}

/// Returns true if `actual` matches `expected`, where `...` matches any text.
fn matches_pattern(actual: &str, expected: &str) -> bool {
    let mut parts = expected.split("...");
    let Some(mut rest) = actual.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        let Some((_, remainder)) = rest.split_once(part) else { return false };
        rest = remainder;
    }
    rest.ends_with(last)
}

/// Returns true if the command changes nothing, so it can be repeated.
fn is_read_only(text: &str) -> bool {
    let reads = ["objects", "state", "timers", "messages"];
    let changes = ["--run", "--retry", "--drop", "--set", "--delete"];
    reads.iter().any(|word| text.starts_with(&format!("shardloom {word} ")))
        && !changes.iter().any(|word| text.contains(word))
}

fn is_server(text: &str) -> bool {
    text.starts_with("shardloom dev") || text.starts_with("shardloom node --")
}

/// Returns the variable's name if the command is only an assignment.
fn assigned_variable(text: &str) -> Option<&str> {
    let (name, _) = text.trim_start_matches("export ").split_once('=')?;
    name.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_').then_some(name)
}

/// Parses the commands in a page's code blocks. A block may be indented, as in a list.
fn parse_steps(page: &str) -> Result<Vec<PageStep>> {
    let (mut steps, mut fence, mut is_continuation) = (Vec::<PageStep>::new(), None, false);
    let mut lines = (1..).zip(page.lines());
    while let Some((number, line)) = lines.next() {
        let line = line.trim();
        if let Some(info) = line.strip_prefix("```") {
            let is_known = ["", "console", "sh", "sh elsewhere", "ini"].contains(&info);
            let shell = ["sh", "bash", "console", "zsh"].iter().any(|word| info.starts_with(word));
            ensure!(is_known || !shell, "line {number}: cannot run a block of type {info:?}");
            fence = if fence.is_some() { None } else { Some(info) };
            continue;
        }
        let (text, expected) = match fence {
            Some("console") => (line.strip_prefix("$ "), ExpectedResult::Output(String::new())),
            // Cargo takes minutes to build.
            Some("sh") if line.starts_with("cargo ") => (Some(line), ExpectedResult::Elsewhere),
            Some("sh") => (Some(line), ExpectedResult::Success),
            Some("sh elsewhere") => (Some(line), ExpectedResult::Elsewhere),
            Some("ini") => (line.strip_prefix("ExecStart=/usr/local/bin/"), ExpectedResult::Elsewhere),
            _ => continue,
        };
        match (text, steps.last_mut()) {
            (_, Some(last)) if is_continuation => last.text.push_str(&format!(" {line}")),
            (Some(text), _) if text.is_empty() || text.starts_with('#') => continue,
            (Some(text), _) => steps.push(PageStep { line: number, text: text.to_owned(), expected }),
            (None, Some(PageStep { expected: ExpectedResult::Output(output), .. })) => {
                *output = format!("{output}\n{line}").trim().to_owned();
                continue;
            }
            (None, _) => continue,
        }
        is_continuation = false;
        if let Some(last) = steps.last_mut()
            && let Some(text) = last.text.strip_suffix('\\')
        {
            last.text = text.trim_end().to_owned();
            is_continuation = true;
        }
        if let Some(last) = steps.last_mut()
            && last.text.ends_with("<<'EOF'")
        {
            let body: Vec<&str> =
                lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim() != "EOF").collect();
            last.text.push_str(&format!("\n{}\nEOF", body.join("\n")));
        }
    }
    Ok(steps)
}

/// Checks that `shardloom` accepts the flags of a command, without running it.
fn check_flags(text: &str) -> Result<()> {
    let mut text = text.to_owned();
    while let Some(program_index) = text.rfind("$(") {
        let end = program_index + text[program_index..].find(')').context("unterminated substitution")?;
        check_flags(&text[program_index + 2..end])?;
        text.replace_range(program_index..=end, "x");
    }
    for mut words in split_commands(&text) {
        // `shardloom` can also be the name of a Helm release, or a container name that precedes the program.
        let is_name = words.first().is_some_and(|program| program == "helm");
        let program_index = words.iter().rposition(|word| word == "shardloom").filter(|_| !is_name);
        let Some(program_index) = program_index else { continue };
        let flags = words.split_off(program_index + 1);
        let output = Command::new(artefacts::binary()?).args(&flags).arg("--help").output()?;
        if !output.status.success() {
            bail!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
        }
    }
    Ok(())
}

/// Splits a line into commands and their words, like a shell.
fn split_commands(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut word, mut quote) = (vec![Vec::new()], None::<String>, None);
    for letter in line.chars().chain([' ']) {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, ' ' | '|' | '&' | ';' | '>') => {
                commands.last_mut().into_iter().for_each(|words| words.extend(word.take()));
                if letter != ' ' {
                    commands.push(Vec::new());
                }
            }
            _ => word.get_or_insert_default().push(letter),
        }
    }
    commands
}

#[test]
fn parses_page_commands() -> Result<()> {
    let page = "```sh\nshardloom status   # how it is\n\n# a word\nshardloom call a b \\\n    --body c\n```\n$ not this\n\
                ```console\n$ shardloom call a b\none\ntwo\n```\n```rust\nnor this\n```\n```sh elsewhere\nssh a shardloom login\n```\n";
    let step = |line, text: &str, expected| PageStep { line, text: text.to_owned(), expected };
    let expected = [
        step(2, "shardloom status   # how it is", ExpectedResult::Success),
        step(5, "shardloom call a b --body c", ExpectedResult::Success),
        step(10, "shardloom call a b", ExpectedResult::Output("one\ntwo".to_owned())),
        step(18, "ssh a shardloom login", ExpectedResult::Elsewhere),
    ];
    assert_eq!(parse_steps(page)?, expected);
    let heredoc = "cat > a <<'EOF'\n# b\n\n  c\nEOF";
    assert_eq!(
        parse_steps(&format!("```sh\n{heredoc}\nls\n```\n"))?,
        [step(2, heredoc, ExpectedResult::Success), step(7, "ls", ExpectedResult::Success)]
    );
    assert_eq!(split_commands("a 'b c' | d \"e\" # f"), [vec!["a", "b c"], vec!["d", "e"]]);
    assert_eq!(
        shift_ports("--http-port 80 http://127.0.0.1:7080/a", 5),
        "--http-port 85 http://127.0.0.1:7085/a"
    );
    assert!(
        matches_pattern("one 2 three", "one ... three")
            && !matches_pattern("one 2 four", "one ... three")
            && matches_pattern("a", "a")
    );
    Ok(())
}
