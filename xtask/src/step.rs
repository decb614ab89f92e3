//! One program run as a step: announced, timed, and an error if it fails.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use shardloom_harness::artefacts;

/// A program to run in the root of the repository.
pub(crate) struct Step {
    command: Command,
    shown: String,
}

/// Cargo, the one that runs this program.
pub(crate) fn cargo<S: AsRef<OsStr>>(arguments: impl IntoIterator<Item = S>) -> Step {
    let mut command = artefacts::cargo();
    command.args(arguments);
    Step::new(command, "cargo")
}

/// Any program.
pub(crate) fn program<S: AsRef<OsStr>>(
    name: impl AsRef<OsStr>,
    arguments: impl IntoIterator<Item = S>,
) -> Step {
    let mut command = Command::new(&name);
    command.args(arguments).current_dir(artefacts::workspace());
    Step::new(command, &name.as_ref().to_string_lossy())
}

impl Step {
    fn new(mut command: Command, name: &str) -> Self {
        command.stdin(Stdio::null());
        let words = command.get_args().map(|word| word.to_string_lossy().into_owned());
        let shown = std::iter::once(name.to_owned()).chain(words).collect::<Vec<_>>().join(" ");
        Self { command, shown }
    }

    /// Sets a variable for the program.
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Has the program run in another directory than the repository's root.
    pub(crate) fn directory(mut self, directory: &Path) -> Self {
        self.command.current_dir(directory);
        self
    }

    /// Runs it with its output shown.
    ///
    /// # Errors
    /// If it cannot be started, or ends with another code than 0.
    pub(crate) fn run(self) -> Result<()> {
        eprintln!("==> {}", self.shown);
        self.start()?.end()
    }

    /// Runs it with its output shown, and has each line of standard output read.
    ///
    /// # Errors
    /// As [`Step::run`].
    pub(crate) fn run_and_read(mut self, mut read: impl FnMut(&str)) -> Result<()> {
        eprintln!("==> {}", self.shown);
        self.command.stdout(Stdio::piped());
        let mut running = self.start()?;
        let mut failures = Failures::default();
        for line in
            running.child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n'))
        {
            let line = line?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            failures.read(&line);
            read(&line);
        }
        running.end().map_err(|error| failures.append_to(error))
    }

    /// Runs it, and returns what it writes to standard output.
    ///
    /// # Errors
    /// As [`Step::run`].
    pub(crate) fn output(self) -> Result<String> {
        let mut output = tempfile::tempfile()?;
        eprintln!("==> {}", self.shown);
        let mut step = self;
        step.command.stdout(output.try_clone()?);
        step.start()?.end()?;
        output.rewind()?;
        Ok(io::read_to_string(output)?)
    }

    /// Starts it beside others; its output is shown once it is waited for.
    ///
    /// # Errors
    /// If it cannot be started.
    pub(crate) fn begin(mut self) -> Result<Running> {
        eprintln!("==> {} (beside the next ones)", self.shown);
        let output = tempfile::tempfile()?;
        self.command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        let mut running = self.start()?;
        running.output = Some(output);
        Ok(running)
    }

    fn start(mut self) -> Result<Running> {
        let child = self.command.spawn().with_context(|| self.shown.clone())?;
        Ok(Running { child, shown: self.shown, begun: Instant::now(), output: None })
    }

    /// Whether it can be run and ends with 0; its output is not shown.
    pub(crate) fn succeeds(mut self) -> bool {
        let status = self.command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    }
}

/// The first lines of a test binary's `failures:` section. They are repeated with the error, because the
/// final lines are often the only part of a CI log that is read.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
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

/// A step that runs. It is ended with whoever lets go of it.
pub(crate) struct Running {
    child: Child,
    shown: String,
    begun: Instant,
    /// What it has said, if that is still to be shown.
    output: Option<File>,
}

impl Running {
    /// Waits for its end.
    ///
    /// # Errors
    /// If it ends with another code than 0.
    pub(crate) fn end(mut self) -> Result<()> {
        let status = self.child.wait()?;
        if let Some(mut output) = self.output.take() {
            eprintln!("==> {}", self.shown);
            output.rewind()?;
            io::copy(&mut output, &mut io::stderr())?;
        }
        if !status.success() {
            bail!("`{}` failed: {status}", self.shown);
        }
        eprintln!("    done in {:.1} s", self.begun.elapsed().as_secs_f32());
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // Nothing is left to do about a process that cannot be ended.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Builds the binary `shardloom` in the same profile as this program (or for release), and returns it.
///
/// # Errors
/// If it does not build.
pub(crate) fn build_binary(release: bool) -> Result<PathBuf> {
    let profile = artefacts::profile_directory()?;
    let target = profile.parent().context("this program is in no target directory")?;
    // With the features of the whole workspace: what the tests were built with need not be built again.
    let mut arguments: Vec<&OsStr> =
        ["build", "--locked", "--workspace", "--bin", "shardloom", "--target-dir"].map(OsStr::new).into();
    arguments.push(target.as_os_str());
    if release {
        arguments.push(OsStr::new("--release"));
    }
    cargo(arguments).run()?;
    Ok(target.join(if release { "release" } else { "debug" }).join("shardloom"))
}
