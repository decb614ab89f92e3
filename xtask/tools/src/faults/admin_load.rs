//! The admin activity that continues during faults: an operator and CLI users.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, anyhow};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::durable_calls::DurableCallLoad;
use shardloom_harness::live;
use shardloom_harness::shared::SharedLoad;
use shardloom_harness::sql::SqlLoad;

use super::kinds::FaultKind;
use super::operator::{self, Operator};
use super::terminal::{Terminal, TerminalStats};

/// The number of terminals that run commands concurrently.
const TERMINALS: u64 = 2;

/// The operator and the terminals.
pub(super) struct AdminLoad {
    operator: Operator,
    terminals: Vec<Terminal>,
}

/// The operation counts of an admin load.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AdminStats {
    operator: operator::OperatorStats,
    terminals: TerminalStats,
}

impl AdminLoad {
    pub(super) fn new(cluster: &Cluster, kind: FaultKind, seed: u64) -> Result<Self> {
        let terminals = (1..=TERMINALS).map(|number| Terminal::new(cluster, number, seed));
        let operator = Operator::new(cluster, seed);
        // A drain changes the voters, which can change which site is the smaller one.
        let operator = if kind == FaultKind::TwoSites { operator.without_drains() } else { operator };
        Ok(Self { operator, terminals: terminals.collect::<Result<_>>()? })
    }

    /// Runs the load while `action` runs. Fails if `action` fails or the load detects a violated guarantee.
    pub(super) fn during(self, action: impl FnOnce() -> Result<()>) -> Result<AdminStats> {
        let AdminLoad { operator, terminals } = self;
        let workloads =
            [&SharedLoad::WORKLOADS[..], &DurableCallLoad::WORKLOADS, &SqlLoad::WORKLOADS, &[live::WORKLOAD]]
                .concat();
        let end = &AtomicBool::new(false);
        thread::scope(|scope| {
            let work = scope.spawn(|| operator.run_until(&workloads, end));
            let terminals: Vec<_> =
                terminals.into_iter().map(|terminal| scope.spawn(|| terminal.run_until(end))).collect();
            let result = action();
            end.store(true, Ordering::Relaxed);
            // Report this error first. It may have caused the others, for example by leaving a fault
            // unhealed.
            result?;
            let operator = work.join().map_err(|_| anyhow!("the operator panicked"))?;
            let mut terminal_stats = TerminalStats::default();
            for terminal in terminals {
                terminal_stats.merge(terminal.join().map_err(|_| anyhow!("a terminal panicked"))??);
            }
            Ok(AdminStats { operator: operator?, terminals: terminal_stats })
        })
    }
}

impl AdminStats {
    /// Adds the counts of another run.
    pub(super) fn merge(&mut self, other: AdminStats) {
        self.operator.merge(other.operator);
        self.terminals.merge(other.terminals);
    }
}

impl fmt::Display for AdminStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.operator, self.terminals)
    }
}
