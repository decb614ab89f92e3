//! Fetches and compiles the components of all retained versions, and keeps those of running versions loaded
//! ahead of their first call. This is how a node that joins later obtains them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use shardloom::guests::load_results::LoadStatus;
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::ComponentRole;
use tokio::time::{Instant, sleep_until};

use super::required::{ComponentUsage, RequiredComponent, required_components};
use crate::server::NodeServer;

/// Initial backoff before a component that failed to load is retried. Doubles after each failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff between those retries, unless an attempt takes longer.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// The failed attempts to load one component.
#[derive(Debug, Clone, Copy)]
struct Backoff {
    failures: u32,
    retry_at: Instant,
}

/// Loads one component at a time, the most urgent first, until the cluster layer stops.
pub(crate) async fn run(server: &NodeServer) {
    let (mut view_changes, mut load_changes) = (server.cluster.changed(), server.guests.results().changed());
    // `None` marks a component that this task has loaded.
    let mut attempts: HashMap<(Digest, ComponentRole), Option<Backoff>> = HashMap::new();
    let mut should_evict = true;
    loop {
        let required = required_components(&server.cluster.view());
        let key = |entry: &RequiredComponent| (entry.component, entry.role);
        let required_keys: HashSet<(Digest, ComponentRole)> = required.iter().map(key).collect();
        attempts.retain(|key, _| required_keys.contains(key));
        if std::mem::replace(&mut should_evict, true) {
            let in_memory = required.iter().filter(|entry| entry.usage != ComponentUsage::Retained);
            let in_memory: HashSet<Digest> = in_memory.map(|entry| entry.component).collect();
            server.guests.retain(|component| in_memory.contains(component));
        }

        let now = Instant::now();
        let pending = required.iter().filter_map(|entry| {
            let first_attempt = Backoff { failures: 0, retry_at: now };
            match attempts.get(&key(entry)) {
                None => Some((entry, first_attempt)),
                Some(Some(backoff)) => Some((entry, *backoff)),
                // A call may have failed to load it again after an eviction.
                Some(None) => {
                    let status = server.guests.results().status(&entry.component, entry.role);
                    (status != LoadStatus::Compiled).then_some((entry, first_attempt))
                }
            }
        });
        let next =
            pending.min_by_key(|(entry, backoff)| (backoff.retry_at.max(now), entry.usage, backoff.failures));
        match next {
            Some((entry, backoff)) if backoff.retry_at <= now => {
                attempts.insert(key(entry), load(server, entry, backoff.failures).await);
            }
            _ => {
                let retry_at = next.map(|(_, backoff)| backoff.retry_at);
                tokio::select! {
                    () = sleep_until(retry_at.unwrap_or(now)), if retry_at.is_some() => {}
                    // A deploy may have just loaded a component that is not required yet.
                    _ = load_changes.changed() => should_evict = false,
                    change = view_changes.changed() => if change.is_err() { return },
                }
            }
        }
    }
}

/// Attempts to load a component, and returns the next backoff if that fails.
async fn load(server: &NodeServer, entry: &RequiredComponent, failures: u32) -> Option<Backoff> {
    let started = Instant::now();
    let error = server.guests.prepare(&entry.component, entry.role).await.err()?;
    let delay = retry_delay(failures, started.elapsed());
    let retry_in_s = delay.as_secs();
    tracing::warn!(%error, retry_in_s, "a deployed component is not ready on this node yet");
    Some(Backoff { failures: failures.saturating_add(1), retry_at: Instant::now() + delay })
}

/// The delay is at least as long as the failed attempt, so that a compilation that keeps timing out leaves
/// half of the time to deploys and calls.
fn retry_delay(earlier_failures: u32, attempt: Duration) -> Duration {
    RETRY_MIN.saturating_mul(2u32.saturating_pow(earlier_failures)).min(RETRY_MAX).max(attempt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_covers_slow_attempts() {
        let delays = [0, 1, 4, 5, u32::MAX].map(|failures| retry_delay(failures, Duration::ZERO).as_secs());
        assert_eq!(delays, [1, 2, 16, 30, 30]);
        assert_eq!(retry_delay(0, Duration::from_secs(120)).as_secs(), 120);
    }
}
