//! The retry policy. It is pure: time and randomness are arguments.

use std::time::Duration;

use crate::error::Executed;

/// The first backoff, after every node was tried once. A brief connection loss is over by then.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff that the client chooses itself: about the duration of an election.
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The maximum backoff before a feed's first reconnect, short enough that the subscriber hardly notices.
const FEED_BACKOFF_FIRST: Duration = Duration::from_millis(200);
/// The maximum backoff that a feed chooses itself. It is longer than a call's, because a feed retries
/// forever.
const FEED_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The maximum delay that a node or a proxy can impose on a feed.
const FEED_WAIT_MAX: Duration = Duration::from_hours(24);

/// The outcome of an attempt that got no reply from the workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptFailure {
    /// Nothing was sent.
    NotSent,
    /// The request was sent, and its outcome is unknown.
    Lost,
    /// A node did not execute the call. It may succeed on another node, or later.
    Rejected {
        /// The delay that the node requested.
        retry_after: Duration,
        /// Whether another node might accept the call.
        scope: RejectionScope,
    },
    /// A failure that retrying cannot fix.
    Final(Executed),
}

/// The source of a rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RejectionScope {
    /// The node that received the request.
    Node,
    /// The shard, so every node would reject the call.
    Shard,
}

/// The action to take after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Try the next node immediately.
    TryNextNode,
    /// Back off, then start a new round.
    Backoff(Duration),
    /// Give up, with this outcome across all attempts.
    Stop(Executed),
}

/// Whether a call may be retried after an attempt that may have executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetrySafety {
    /// The idempotency key ensures that the call takes effect once.
    Safe,
    /// A retry could execute the call twice.
    Unsafe,
}

/// The retry state of one call.
#[derive(Debug)]
pub(crate) struct RetryState {
    safety: RetrySafety,
    attempts_left: u32,
    /// The timeout of an attempt that can be followed by another.
    attempt_time_max: Duration,
    rounds: u32,
    /// The longest delay that a node requested in this round.
    retry_after: Duration,
    /// Whether an earlier attempt may have executed.
    maybe_executed: bool,
}

/// The inputs to a retry decision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryContext {
    /// Nodes not yet tried in this round.
    pub(crate) nodes_left: usize,
    /// Time until the deadline.
    pub(crate) time_left: Duration,
    /// A random number for jitter.
    pub(crate) random: u32,
}

impl RetryState {
    pub(crate) fn new(safety: RetrySafety, attempts_max: u32, attempt_time_max: Duration) -> RetryState {
        let attempts_left = attempts_max;
        RetryState {
            safety,
            attempts_left,
            attempt_time_max,
            rounds: 0,
            retry_after: Duration::ZERO,
            maybe_executed: false,
        }
    }

    /// Returns the timeout of the next attempt. A call that is safe to retry keeps at least half of its time
    /// for another node, in case this one hangs.
    pub(crate) fn attempt_time(&self, time_left: Duration) -> Duration {
        match (self.safety, self.attempts_left) {
            (RetrySafety::Safe, 2..) => self.attempt_time_max.min(time_left / 2),
            _ => time_left,
        }
    }

    /// Decides what to do after a failed attempt.
    pub(crate) fn decide(&mut self, failure: AttemptFailure, context: RetryContext) -> RetryDecision {
        self.attempts_left = self.attempts_left.saturating_sub(1);
        match failure {
            AttemptFailure::Final(executed) => return RetryDecision::Stop(self.overall_outcome(executed)),
            AttemptFailure::Lost => {
                self.maybe_executed = true;
                if self.safety == RetrySafety::Unsafe {
                    return RetryDecision::Stop(Executed::Unknown);
                }
            }
            AttemptFailure::Rejected { retry_after, .. } => {
                self.retry_after = self.retry_after.max(retry_after)
            }
            AttemptFailure::NotSent => {}
        }
        if self.attempts_left == 0 {
            return RetryDecision::Stop(self.overall_outcome(Executed::No));
        }
        let other_node_may_accept =
            !matches!(failure, AttemptFailure::Rejected { scope: RejectionScope::Shard, .. });
        if other_node_may_accept && context.nodes_left > 0 {
            return RetryDecision::TryNextNode;
        }
        let backoff = self.backoff(context.random);
        if backoff >= context.time_left {
            return RetryDecision::Stop(self.overall_outcome(Executed::No));
        }
        self.rounds += 1;
        self.retry_after = Duration::ZERO;
        RetryDecision::Backoff(backoff)
    }

    /// Returns the outcome across all attempts, given that of the last one.
    pub(crate) fn overall_outcome(&self, last: Executed) -> Executed {
        if self.maybe_executed { Executed::Unknown } else { last }
    }

    /// Returns the exponential backoff or the node's `retry-after`, whichever is longer, plus up to 50%
    /// jitter.
    fn backoff(&self, random: u32) -> Duration {
        let exponential = BACKOFF_MIN.saturating_mul(1 << self.rounds.min(10)).min(BACKOFF_MAX);
        let base = exponential.max(self.retry_after);
        base + (base / 2).mul_f64(f64::from(random) / f64::from(u32::MAX))
    }
}

/// Returns the backoff before a reconnect, given the number of earlier consecutive failures. It is at least
/// `retry_after`.
pub(crate) fn feed_backoff(failures: u32, retry_after: Duration, random: u32) -> Duration {
    let half = FEED_BACKOFF_FIRST.saturating_mul(1 << failures.min(10)).min(FEED_BACKOFF_MAX) / 2;
    retry_after.clamp(half, FEED_WAIT_MAX) + half.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: RetryContext =
        RetryContext { nodes_left: 1, time_left: Duration::from_secs(60), random: 0 };
    const NO_NODES_LEFT: RetryContext = RetryContext { nodes_left: 0, ..CONTEXT };

    fn retry(safety: RetrySafety, attempts_max: u32) -> RetryState {
        RetryState::new(safety, attempts_max, Duration::from_secs(3))
    }

    fn rejected(scope: RejectionScope) -> AttemptFailure {
        AttemptFailure::Rejected { retry_after: Duration::from_secs(1), scope }
    }

    #[test]
    fn lost_call_retries_only_if_idempotent() {
        let mut call = retry(RetrySafety::Unsafe, 5);
        assert_eq!(call.decide(AttemptFailure::Lost, CONTEXT), RetryDecision::Stop(Executed::Unknown));
        let mut call = retry(RetrySafety::Safe, 5);
        assert_eq!(call.decide(AttemptFailure::Lost, CONTEXT), RetryDecision::TryNextNode);
    }

    #[test]
    fn unknown_outcome_is_sticky() {
        let mut call = retry(RetrySafety::Safe, 5);
        call.decide(AttemptFailure::Lost, CONTEXT);
        assert_eq!(
            call.decide(AttemptFailure::Final(Executed::No), CONTEXT),
            RetryDecision::Stop(Executed::Unknown)
        );
        let mut call = retry(RetrySafety::Safe, 2);
        call.decide(AttemptFailure::Lost, CONTEXT);
        assert_eq!(call.decide(AttemptFailure::NotSent, CONTEXT), RetryDecision::Stop(Executed::Unknown));
    }

    #[test]
    fn attempts_are_bounded() {
        let mut call = retry(RetrySafety::Unsafe, 3);
        assert_eq!(call.decide(AttemptFailure::NotSent, CONTEXT), RetryDecision::TryNextNode);
        assert_eq!(call.decide(AttemptFailure::NotSent, CONTEXT), RetryDecision::TryNextNode);
        assert_eq!(call.decide(AttemptFailure::NotSent, CONTEXT), RetryDecision::Stop(Executed::No));
    }

    #[test]
    fn rejection_scope_selects_failover_or_backoff() {
        let mut call = retry(RetrySafety::Unsafe, 5);
        assert_eq!(call.decide(rejected(RejectionScope::Node), CONTEXT), RetryDecision::TryNextNode);
        assert_eq!(
            call.decide(rejected(RejectionScope::Shard), CONTEXT),
            RetryDecision::Backoff(Duration::from_secs(1))
        );
    }

    #[test]
    fn backoff_grows_with_jitter_until_deadline() {
        let mut call = retry(RetrySafety::Unsafe, 20);
        assert_eq!(call.decide(AttemptFailure::NotSent, NO_NODES_LEFT), RetryDecision::Backoff(BACKOFF_MIN));
        assert_eq!(
            call.decide(AttemptFailure::NotSent, NO_NODES_LEFT),
            RetryDecision::Backoff(BACKOFF_MIN * 2)
        );
        let max_jitter = RetryContext { random: u32::MAX, ..NO_NODES_LEFT };
        assert_eq!(call.decide(AttemptFailure::NotSent, max_jitter), RetryDecision::Backoff(BACKOFF_MIN * 6));
        for _ in 0..10 {
            assert!(
                matches!(call.decide(AttemptFailure::NotSent, NO_NODES_LEFT), RetryDecision::Backoff(backoff) if backoff <= BACKOFF_MAX)
            );
        }
        let near_deadline = RetryContext { time_left: BACKOFF_MAX, ..NO_NODES_LEFT };
        assert_eq!(call.decide(AttemptFailure::NotSent, near_deadline), RetryDecision::Stop(Executed::No));
    }

    #[test]
    fn feed_backoff_grows_and_honors_delay() {
        let backoffs =
            |random| [0, 1, 4, 5, u32::MAX].map(|n| feed_backoff(n, Duration::ZERO, random).as_millis());
        assert_eq!(backoffs(0), [100, 200, 1600, 2500, 2500]);
        assert_eq!(backoffs(u32::MAX), [200, 400, 3200, 5000, 5000]);
        assert_eq!(feed_backoff(0, Duration::from_secs(9), u32::MAX), Duration::from_millis(9100));
        assert_eq!(feed_backoff(0, Duration::MAX, 0), FEED_WAIT_MAX);
    }

    #[test]
    fn idempotent_call_reserves_time_for_retry() {
        let time = Duration::from_secs(5);
        assert_eq!(retry(RetrySafety::Safe, 2).attempt_time(time), time / 2);
        assert_eq!(retry(RetrySafety::Safe, 2).attempt_time(time * 4), Duration::from_secs(3));
        assert_eq!(retry(RetrySafety::Safe, 1).attempt_time(time), time);
        assert_eq!(retry(RetrySafety::Unsafe, 2).attempt_time(time), time);
    }
}
