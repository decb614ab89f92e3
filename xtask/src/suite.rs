//! Runs test suites, and summarises their results.

pub mod inputs;
pub mod passed;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The number of concurrent suites. Each keeps about one core busy.
const CONCURRENT_SUITES: usize = 2;

/// A set of tests. Each tier includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    Quick,
    Default,
    Ci,
    All,
}

/// The tests that did not run, with one line per test or group of tests.
pub type Skips = Vec<String>;

/// A named group of tests.
pub struct Suite<'a> {
    pub name: String,
    is_concurrent: bool,
    run: Box<dyn Fn() -> Result<Skips> + Sync + 'a>,
}

impl<'a> Suite<'a> {
    /// Returns a suite that runs alone.
    pub fn new(name: impl Into<String>, run: impl Fn() -> Result<Skips> + Sync + 'a) -> Self {
        Suite { name: name.into(), is_concurrent: false, run: Box::new(run) }
    }

    /// Returns a suite that may run at the same time as adjacent concurrent suites.
    pub fn concurrent(name: impl Into<String>, run: impl Fn() -> Result<Skips> + Sync + 'a) -> Self {
        Suite { is_concurrent: true, ..Suite::new(name, run) }
    }

    fn execute(&self) -> SuiteResult {
        eprintln!("==> {}", self.name);
        let started = Instant::now();
        let outcome = match (self.run)() {
            Ok(skips) if skips.is_empty() => Outcome::Passed,
            Ok(skips) => Outcome::Incomplete(skips),
            Err(error) => Outcome::Failed(format!("{error:#}")),
        };
        SuiteResult { name: self.name.clone(), seconds: started.elapsed().as_secs(), outcome }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Every test ran and passed.
    Passed,
    /// No test failed, but some were skipped.
    Incomplete(Skips),
    /// Like `Incomplete`, but the user has allowed these skips.
    Excused(Skips),
    Failed(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SuiteResult {
    pub name: String,
    pub seconds: u64,
    pub outcome: Outcome,
}

/// Keeps the suites with these names, or all suites if there are no names.
pub fn select<'a>(mut suites: Vec<Suite<'a>>, names: &[String]) -> Result<Vec<Suite<'a>>> {
    let known: Vec<&str> = suites.iter().map(|suite| suite.name.as_str()).collect();
    for name in names {
        ensure!(known.contains(&name.as_str()), "unknown suite {name}: choose from {}", known.join(", "));
    }
    suites.retain(|suite| names.is_empty() || names.contains(&suite.name));
    Ok(suites)
}

/// Runs each suite once, even if an earlier one has failed. Calls `on_result` as each suite ends. If that
/// fails, so does the suite, and no further one starts.
pub fn run_all(suites: &[Suite], on_result: impl Fn(&SuiteResult) -> Result<()> + Sync) -> Vec<SuiteResult> {
    let results = Mutex::new(Vec::new());
    let is_stopped = AtomicBool::new(false);
    for group in suites.chunk_by(|first, second| first.is_concurrent && second.is_concurrent) {
        let queue = Mutex::new(group.iter().take_while(|_| !is_stopped.load(Ordering::SeqCst)));
        let worker = || {
            for suite in std::iter::from_fn(|| queue.lock().next()) {
                let mut result = suite.execute();
                if let Err(error) = on_result(&result) {
                    result.outcome = Outcome::Failed(format!("{error:#}"));
                    is_stopped.store(true, Ordering::SeqCst);
                }
                eprint!("{result}");
                results.lock().push(result);
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..CONCURRENT_SUITES {
                scope.spawn(worker);
            }
        });
    }
    results.into_inner()
}

impl fmt::Display for SuiteResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = match self.outcome {
            Outcome::Passed => "passed",
            Outcome::Incomplete(_) => "INCOMPLETE",
            Outcome::Excused(_) => "excused",
            Outcome::Failed(_) => "FAILED",
        };
        writeln!(f, "{status:<10} {:>5} s  {}", self.seconds, self.name)?;
        match &self.outcome {
            Outcome::Passed => Ok(()),
            Outcome::Incomplete(skips) | Outcome::Excused(skips) => {
                skips.iter().try_for_each(|skip| writeln!(f, "    skipped {skip}"))
            }
            Outcome::Failed(error) => writeln!(f, "    {error}"),
        }
    }
}

/// The results of a run.
pub struct Report(pub Vec<SuiteResult>);

impl Report {
    pub fn ensure_no_failure(&self) -> Result<()> {
        let failures = self.0.iter().filter(|result| matches!(result.outcome, Outcome::Failed(_)));
        let names: Vec<&str> = failures.map(|result| result.name.as_str()).collect();
        ensure!(names.is_empty(), "failed: {}", names.join(", "));
        Ok(())
    }

    /// Returns whether a test was skipped without an excuse.
    pub fn has_skips(&self) -> bool {
        self.0.iter().any(|result| matches!(result.outcome, Outcome::Incomplete(_)))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nSummary")?;
        self.0.iter().try_for_each(|result| write!(f, "{result}"))
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn reports_failures_and_skips_of_all_suites() {
        let suites = [
            Suite::new("first", || bail!("wrong total")),
            Suite::concurrent("second", || Ok(vec!["power loss: requires root".to_owned()])),
            Suite::concurrent("third", || Ok(Skips::new())),
        ];
        let report = Report(run_all(&suites, |_| Ok(())));
        assert_eq!(report.ensure_no_failure().unwrap_err().to_string(), "failed: first");
        assert!(report.has_skips());
        let summary = report.to_string();
        assert_eq!(summary.matches("passed").count(), 1, "{summary}");
        assert!(summary.contains("skipped power loss: requires root"), "{summary}");
    }

    #[test]
    fn rejects_unknown_suite() {
        let suites = vec![Suite::new("rust", || Ok(Skips::new()))];
        let error = select(suites, &["rsut".to_owned()]).err().unwrap();
        assert_eq!(error.to_string(), "unknown suite rsut: choose from rust");
    }

    #[test]
    fn stops_when_a_result_is_rejected() {
        let suites = ["first", "second"].map(|name| Suite::new(name, || Ok(Skips::new())));
        let report = Report(run_all(&suites, |_| bail!("the sources changed")));
        assert_eq!(report.ensure_no_failure().unwrap_err().to_string(), "failed: first");
    }
}
