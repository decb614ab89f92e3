//! The machine on which this process runs.
//!
//! A process with the option `--data .../node-N` runs on machine `N - 1`. Other processes are clients, and
//! have no faults.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;

use crate::journal::Journal;
use crate::world::{Machine, world};

static LOCAL: OnceLock<LocalMachine> = OnceLock::new();

pub(super) struct LocalMachine {
    pub(super) index: usize,
    /// The file system of the data directory.
    pub(super) device: u64,
    pub(super) journal: Journal,
}

impl LocalMachine {
    pub(super) fn get() -> Option<&'static Self> {
        LOCAL.get()
    }

    pub(super) fn state(&self) -> &'static Machine {
        &world().machines[self.index]
    }

    fn for_directory(data: &Path) -> Option<Self> {
        let number: usize = data.file_name()?.to_str()?.strip_prefix("node-")?.parse().ok()?;
        let device = data.ancestors().find_map(|path| path.metadata().ok())?.dev();
        Some(Self { index: number - 1, device, journal: Journal::open(data).ok()? })
    }
}

pub(crate) fn assign_machine(data: &Path) {
    if let Some(machine) = LocalMachine::for_directory(data) {
        LOCAL.get_or_init(|| machine);
    }
}
