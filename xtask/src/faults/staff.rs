//! Everybody who goes on working while nodes are hurt: an operator, and people at terminals.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Result, anyhow};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::live;
use shardloom_harness::shared::SharedLoad;
use shardloom_harness::stored::StoredLoad;

use super::kinds::Kind;
use super::operator::{self, Operator};
use super::terminal::{Said, Terminal};

/// Terminals at which commands are run at once.
const TERMINALS: u64 = 2;

/// All of them.
pub(super) struct Staff {
    operator: Operator,
    terminals: Vec<Terminal>,
}

/// What they have done.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Done {
    operator: operator::Done,
    said: Said,
}

impl Staff {
    pub(super) fn new(cluster: &Cluster, kind: Kind, seed: u64) -> Result<Self> {
        let terminals = (1..=TERMINALS).map(|number| Terminal::new(cluster, number, seed));
        let operator = Operator::new(cluster, seed);
        // A drain changes the voters, and with them which site is the smaller one.
        let operator = if kind == Kind::TwoSites { operator.without_drains() } else { operator };
        Ok(Self { operator, terminals: terminals.collect::<Result<_>>()? })
    }

    /// Works for as long as `act` takes.
    ///
    /// # Errors
    /// As `act`, or somebody has found that a promise was broken.
    pub(super) fn beside(self, act: impl FnOnce() -> Result<()>) -> Result<Done> {
        let Staff { operator, terminals } = self;
        let workloads = [&SharedLoad::WORKLOADS[..], &StoredLoad::WORKLOADS, &[live::WORKLOAD]].concat();
        let end = &AtomicBool::new(false);
        thread::scope(|scope| {
            let work = scope.spawn(|| operator.work_on(&workloads, end));
            let terminals: Vec<_> =
                terminals.into_iter().map(|terminal| scope.spawn(|| terminal.work_on(end))).collect();
            let acted = act();
            end.store(true, Ordering::Relaxed);
            // What the others have found may follow from it: a fault that was not healed, say.
            acted?;
            let operator = work.join().map_err(|_| anyhow!("the operator panicked"))?;
            let mut said = Said::default();
            for terminal in terminals {
                said.join(terminal.join().map_err(|_| anyhow!("a terminal panicked"))??);
            }
            Ok(Done { operator: operator?, said })
        })
    }
}

impl Done {
    /// Adds what was done in another run.
    pub(super) fn join(&mut self, other: Done) {
        self.operator.join(other.operator);
        self.said.join(other.said);
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.operator, self.said)
    }
}
