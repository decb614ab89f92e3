//! Runs a command as a build step, which is logged, timed and checked for success.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use shardloom_harness::artefacts;

/// A command to run in the repository root.
pub(crate) struct CommandStep {
    command: Command,
    label: String,
}

/// Returns a step for the cargo that runs this program.
pub(crate) fn cargo<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> CommandStep {
    let mut command = artefacts::cargo();
    command.args(arguments);
    CommandStep::new(command, "cargo")
}

/// Returns a step for any program.
pub(crate) fn program<S: AsRef<OsStr>>(
    name: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = S>,
) -> CommandStep {
    let mut command = Command::new(&name);
    command.args(arguments).current_dir(artefacts::workspace());
    CommandStep::new(command, &name.as_ref().to_string_lossy())
}

impl CommandStep {
    fn new(mut command: Command, name: &str) -> Self {
        command.stdin(Stdio::null());
        let args = command.get_args().map(|arg| arg.to_string_lossy().into_owned());
        let label = std::iter::once(name.to_owned()).chain(args).collect::<Vec<_>>().join(" ");
        Self { command, label }
    }

    /// Sets an environment variable.
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Sets the working directory, which defaults to the repository root.
    pub(crate) fn directory(mut self, directory: &Path) -> Self {
        self.command.current_dir(directory);
        self
    }

    /// Runs the command and shows its output. Fails if it cannot start or exits with a non-zero code.
    pub(crate) fn run(self) -> Result<()> {
        eprintln!("==> {}", self.label);
        self.start()?.wait()
    }

    /// Like [`Self::run`], but also passes each line of standard output to `read`.
    pub(crate) fn run_and_read(mut self, mut read: impl FnMut(&str)) -> Result<()> {
        eprintln!("==> {}", self.label);
        self.command.stdout(Stdio::piped());
        let mut running = self.start()?;
        let mut failures = FailureExcerpt::default();
        for line in
            running.child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n'))
        {
            let line = line?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            failures.read(&line);
            read(&line);
        }
        running.wait().map_err(|error| failures.append_to(error))
    }

    /// Runs the command and returns its standard output.
    pub(crate) fn output(self) -> Result<String> {
        let mut output = tempfile::tempfile()?;
        eprintln!("==> {}", self.label);
        let mut step = self;
        step.command.stdout(output.try_clone()?);
        step.start()?.wait()?;
        output.rewind()?;
        Ok(io::read_to_string(output)?)
    }

    /// Starts the command in the background. Its output is shown when it is waited for.
    pub(crate) fn start_in_background(mut self) -> Result<RunningStep> {
        eprintln!("==> {} (beside the next ones)", self.label);
        let output = tempfile::tempfile()?;
        self.command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        let mut running = self.start()?;
        running.output = Some(output);
        Ok(running)
    }

    fn start(mut self) -> Result<RunningStep> {
        let child = self.command.spawn().with_context(|| self.label.clone())?;
        Ok(RunningStep { child, label: self.label, started: Instant::now(), output: None })
    }

    /// Runs the command silently, and returns whether it exited with code 0.
    pub(crate) fn succeeds(mut self) -> bool {
        let status = self.command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    }
}

/// The first lines of a test binary's `failures:` section. They are repeated with the error, because the
/// final lines are often the only part of a CI log that is read.
#[derive(Default)]
struct FailureExcerpt(Vec<String>);

impl FailureExcerpt {
    const LINES_MAX: usize = 30;

    fn read(&mut self, line: &str) {
        let has_started = !self.0.is_empty() || line == "failures:";
        if has_started && !line.is_empty() && self.0.len() < Self::LINES_MAX {
            self.0.push(line.to_owned());
        }
    }

    fn append_to(self, error: anyhow::Error) -> anyhow::Error {
        if self.0.is_empty() { error } else { anyhow::anyhow!("{error:#}\n{}", self.0.join("\n")) }
    }
}

/// A running step. Its process is killed on drop.
pub(crate) struct RunningStep {
    child: Child,
    label: String,
    started: Instant,
    /// The captured output, if it has yet to be shown.
    output: Option<File>,
}

impl RunningStep {
    /// Waits for the process to exit. Fails on a non-zero exit code.
    pub(crate) fn wait(mut self) -> Result<()> {
        let status = self.child.wait()?;
        if let Some(mut output) = self.output.take() {
            eprintln!("==> {}", self.label);
            output.rewind()?;
            io::copy(&mut output, &mut io::stderr())?;
        }
        if !status.success() {
            bail!("`{}` failed: {status}", self.label);
        }
        eprintln!("    done in {:.1} s", self.started.elapsed().as_secs_f32());
        Ok(())
    }
}

impl Drop for RunningStep {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // Nothing more can be done if the process cannot be killed.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Builds the `shardloom` binary in the same profile as this program, or for release, and returns its path.
pub(crate) fn build_binary(release: bool) -> Result<PathBuf> {
    let profile = artefacts::profile_directory()?;
    let target = profile.parent().context("this program is in no target directory")?;
    // Use the features of the whole workspace, so that the dependencies built for the tests are reused.
    let mut arguments: Vec<&OsStr> =
        ["build", "--locked", "--workspace", "--bin", "shardloom", "--target-dir"].map(OsStr::new).into();
    arguments.push(target.as_os_str());
    if release {
        arguments.push(OsStr::new("--release"));
    }
    cargo(arguments).run()?;
    Ok(target.join(if release { "release" } else { "debug" }).join("shardloom"))
}
