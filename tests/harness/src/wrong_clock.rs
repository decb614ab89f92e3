//! Steps a node's wall clock on demand, through a small library that is compiled here and preloaded into the
//! node.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::process::NodeProcess;
use crate::tool::compile_library;

const SOURCE: &str = include_str!("wrong_clock.c");

/// The file that stores one node's clock offset.
#[derive(Debug)]
pub struct WrongClock(PathBuf);

impl WrongClock {
    pub fn for_node(node: &NodeProcess) -> Self {
        Self(node.data_directory().with_extension("clock"))
    }

    /// Compiles the library into `directory`, and returns the environment variables that preload it. The
    /// offset starts at 0. Requires a C compiler.
    pub fn environment(&self, directory: &Path) -> Result<Vec<(String, String)>> {
        let library = directory.join("wrong-clock.so");
        if !library.exists() {
            compile_library(SOURCE, &library)?;
        }
        self.set_offset(0)?;
        let variables = [("LD_PRELOAD", &library), ("CLOCK_AHEAD_BY", &self.0)];
        Ok(variables.map(|(name, path)| (name.to_owned(), path.display().to_string())).into())
    }

    /// Sets the clock offset in seconds. A negative value sets the clock back.
    pub fn set_offset(&self, seconds: i64) -> Result<()> {
        // Write in place, because the node has memory-mapped the file.
        let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(&self.0)?;
        file.write_all(&seconds.to_ne_bytes()).context("cannot write the clock file")
    }
}
