//! A node whose wall clock steps when it is told to: a small library, compiled here and preloaded into the node.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::process::Process;
use crate::tool::compile_library;

/// The library's source.
const SOURCE: &str = include_str!("wrong_clock.c");

/// The file that says by how much the clock of one node is wrong.
#[derive(Debug)]
pub struct WrongClock(PathBuf);

impl WrongClock {
    /// That of this node.
    pub fn of(node: &Process) -> Self {
        Self(node.data().with_extension("clock"))
    }

    /// Compiles the library into a directory, and gives the variables of a process that it is preloaded into. The clock is
    /// right at first.
    ///
    /// # Errors
    /// If the machine has no C compiler.
    pub fn environment(&self, directory: &Path) -> Result<Vec<(String, String)>> {
        let library = directory.join("wrong-clock.so");
        if !library.exists() {
            compile_library(SOURCE, &library)?;
        }
        self.set_ahead(0)?;
        let variables = [("LD_PRELOAD", &library), ("CLOCK_AHEAD_BY", &self.0)];
        Ok(variables.map(|(name, path)| (name.to_owned(), path.display().to_string())).into())
    }

    /// From now on the clock is ahead by so many seconds.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_ahead(&self, seconds: i64) -> Result<()> {
        // In place: the node has mapped it.
        let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.0)?;
        file.write_all(&seconds.to_ne_bytes()).context("the clock's file")
    }
}
