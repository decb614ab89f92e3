//! Waits for conditions instead of sleeping for a fixed time.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::simulation::Simulation;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Simulated time is free, but each poll costs CPU time.
const SIMULATED_POLL_INTERVAL: Duration = Duration::from_millis(150);

/// An error that waiting cannot fix, such as the exit of a process.
#[derive(Debug)]
pub struct FatalError(pub String);

impl std::fmt::Display for FatalError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for FatalError {}

/// Polls `condition` until it succeeds or fails with [`FatalError`]. On a timeout, the error names
/// `description` and includes the last failure.
pub fn until<T>(description: &str, timeout: Duration, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match condition() {
            Ok(value) => return Ok(value),
            Err(error) if error.is::<FatalError>() => {
                return Err(error.context(format!("while waiting for {description}")));
            }
            Err(error) if Instant::now() >= deadline => {
                bail!("timed out after {timeout:?} waiting for {description}; last error: {error:#}")
            }
            Err(_) if Simulation::current().is_some() => thread::sleep(SIMULATED_POLL_INTERVAL),
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_when_condition_holds() {
        let mut polls = 0;
        let third = until("the third poll", Duration::from_secs(5), || {
            polls += 1;
            if polls == 3 { Ok(polls) } else { bail!("poll {polls}") }
        });
        assert_eq!(third.unwrap(), 3);
    }

    #[test]
    fn fatal_error_ends_wait_immediately() {
        let started = Instant::now();
        let result = until("a notification", Duration::from_secs(60), || -> Result<()> {
            Err(FatalError("gone".into()).into())
        });
        assert!(format!("{:#}", result.unwrap_err()).contains("gone"));
        assert!(started.elapsed() < Duration::from_secs(30));
    }

    #[test]
    fn timeout_names_condition() {
        let error = until("rain", Duration::ZERO, || -> Result<()> { bail!("sunshine") }).unwrap_err();
        assert!(error.to_string().contains("rain") && error.to_string().contains("sunshine"));
    }
}
