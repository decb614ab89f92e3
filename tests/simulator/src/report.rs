//! The result of a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::plan::FaultKind;

/// The source of the merged log's lines that describe faults.
pub(crate) const FAULT_SOURCE: &str = "fault";

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) violation: Option<String>,
    pub(crate) simulated_seconds: u64,
    pub(crate) switches: u64,
    pub(crate) hashes: BTreeMap<String, u64>,
    pub(crate) faults: FaultCounts,
    pub(crate) reshards: ReshardCounts,
    /// The run had to compile a guest, so a replay would differ.
    pub(crate) disturbed: bool,
}

pub(crate) type FaultCounts = BTreeMap<FaultKind, FaultCount>;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct FaultCount {
    pub(crate) injections: u64,
    pub(crate) effects: u64,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ReshardCounts {
    pub(crate) completed: u64,
    pub(crate) aborted: u64,
}
