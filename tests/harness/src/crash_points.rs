//! Interrupts a node at a chosen file operation, through a small library that is compiled here and preloaded
//! into the node. This reaches steps that are too short to hit with a timed signal.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::tool::compile_library;

const SOURCE: &str = include_str!("crash_points.c");

/// The fault that occurs at a crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    /// The process is killed before the operation.
    Kill,
    /// This write and all later ones fail for lack of space.
    DiskFull,
}

/// The compiled library.
#[derive(Debug)]
pub struct CrashPoints {
    library: PathBuf,
}

impl CrashPoints {
    /// Compiles the library into `directory`. Requires a C compiler.
    pub fn compile(directory: &Path) -> Result<Self> {
        let library = directory.join("crash-points.so");
        compile_library(SOURCE, &library)?;
        Ok(Self { library })
    }

    /// Returns the environment that interrupts a process at its `point`th write, sync, rename or removal of
    /// a file whose canonical path starts with `prefix`. The first point is 1.
    pub fn environment(
        &self,
        prefix: &Path,
        point: usize,
        interruption: Interruption,
    ) -> Vec<(String, String)> {
        let mut variables = vec![
            ("LD_PRELOAD".to_owned(), self.library.display().to_string()),
            ("CRASH_PATH_PREFIX".to_owned(), prefix.display().to_string()),
            ("CRASH_POINT".to_owned(), point.to_string()),
        ];
        if interruption == Interruption::DiskFull {
            variables.push(("CRASH_DISK_FULL".to_owned(), String::new()));
        }
        variables
    }
}
