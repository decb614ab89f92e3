//! Runs a step in a child process, and collects the figures that it reports.

use std::fmt::Display;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::engines::{self, Engine};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The parameters of a step.
#[derive(Clone, Copy)]
pub struct Step<'a> {
    pub engine: &'a str,
    pub directory: &'a Path,
    /// The size of the main data set.
    pub megabytes: u64,
}

/// One cell of the table.
pub struct Figure {
    pub name: String,
    pub value: String,
}

pub struct StepOutput {
    pub figures: Vec<Figure>,
    /// The child's standard error, if it failed or timed out.
    pub failure: Option<String>,
}

impl StepOutput {
    pub fn value(&self, name: &str) -> Option<&str> {
        self.figures.iter().find(|figure| figure.name == name).map(|figure| figure.value.as_str())
    }
}

impl Step<'_> {
    pub fn open(&self) -> Result<Box<dyn Engine>> {
        engines::open(self.engine, self.directory)
    }

    /// Runs the step `name` in a child process, which is killed after `timeout`.
    pub fn spawn(&self, name: &str, timeout: Duration) -> Result<StepOutput> {
        let (mut stdout, mut stderr) = (tempfile::tempfile()?, tempfile::tempfile()?);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["step", name, self.engine]).arg(self.directory).arg(self.megabytes.to_string());
        let mut child = command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).spawn()?;
        let deadline = Instant::now() + timeout;
        while child.try_wait()?.is_none() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        child.kill()?;
        let status = child.wait()?;
        let (mut lines, mut errors) = (String::new(), String::new());
        stdout.rewind()?;
        stdout.read_to_string(&mut lines)?;
        stderr.rewind()?;
        stderr.read_to_string(&mut errors)?;
        let figures = lines.lines().filter_map(|line| line.split_once('\t'));
        Ok(StepOutput {
            figures: figures.map(|(name, value)| Figure { name: name.into(), value: value.into() }).collect(),
            failure: (!status.success()).then(|| format!("{status}: {errors}")),
        })
    }
}

/// Sends a figure to the parent process.
pub fn report(name: &str, value: impl Display) {
    println!("{name}\t{value}");
}
