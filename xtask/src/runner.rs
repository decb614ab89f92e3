//! Runs a test runner, and finds the skipped tests in its output.

use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::{env, iter};

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;

use crate::suite::Skips;
use crate::wasm_target::repository;

/// Returns a command in a directory of the repository, with the binary under test in its environment.
pub(crate) fn command(program: &str, directory: &str) -> Result<Command> {
    let binary = artefacts::binary()?;
    let binary_directory = binary.parent().map(Path::to_path_buf).context("the binary has no directory")?;
    let path = env::var_os("PATH").unwrap_or_default();
    let mut command = artefacts::command(program);
    command.env("PATH", env::join_paths(iter::once(binary_directory).chain(env::split_paths(&path)))?);
    command.env("SHARDLOOM_BIN", binary).env("PYTHONDONTWRITEBYTECODE", "1");
    command.current_dir(repository().join(directory));
    Ok(command)
}

/// Runs `cargo test`, `node --test`, `unittest` or `go test -v`, and shows its output.
pub(crate) fn run(command: Command) -> Result<Skips> {
    let directory = command.get_current_dir().unwrap_or(repository());
    let directory = directory.strip_prefix(repository()).unwrap_or(directory);
    let label = format!("{} in ./{}", command.get_program().display(), directory.display());
    let mut skips = Skips::new();
    let status = read_lines(command, |line| {
        eprintln!("{line}");
        if reports_skip(line.trim()) {
            skips.push(format!("by {label}: {}", line.trim()));
        }
    })?;
    ensure!(status.success(), "{label} failed: {status}");
    Ok(skips)
}

/// Runs a command, and passes each line of its standard output and error to `on_line`.
pub(crate) fn read_lines(mut command: Command, mut on_line: impl FnMut(&str)) -> Result<ExitStatus> {
    let (reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let mut child =
        command.spawn().with_context(|| format!("cannot run {}", command.get_program().display()))?;
    // The command holds the pipe open.
    drop(command);
    for line in BufReader::new(reader).split(b'\n') {
        on_line(&String::from_utf8_lossy(&line?));
    }
    Ok(child.wait()?)
}

fn reports_skip(line: &str) -> bool {
    let cargo = line.starts_with("test result:") && !line.contains(" 0 ignored");
    let node = line.starts_with('﹣');
    let unittest = line.starts_with("OK (") && line.contains("skipped=");
    let go = line.starts_with("--- SKIP");
    cargo || node || unittest || go
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_each_runner() {
        let cases = [
            (
                "test result: ok. 3 passed; 0 failed; 10 ignored",
                "test result: ok. 3 passed; 0 failed; 0 ignored",
            ),
            ("﹣ the editor (0.2ms) # no browser", "ℹ skipped 0"),
            ("OK (skipped=2)", "OK"),
            ("--- SKIP: TestFeed (0.00s)", "--- PASS: TestFeed (0.00s)"),
        ];
        for (skip, pass) in cases {
            assert!(reports_skip(skip), "{skip}");
            assert!(!reports_skip(pass), "{pass}");
        }
    }

    #[test]
    fn returns_skips_of_a_real_runner() {
        let unittest = |body: &str| {
            let script =
                format!("import unittest as u\nclass T(u.TestCase):\n def test(self): {body}\nu.main()");
            let mut python = Command::new("python3");
            python.args(["-c", &script]);
            run(python).map(|skips| skips.len()).ok()
        };
        assert_eq!(unittest("pass"), Some(0));
        assert_eq!(unittest("pass\n def test_more(self): self.skipTest('no root')"), Some(1));
        assert_eq!(unittest("self.fail()"), None);
    }
}
