//! Reports slow waits, and their causes, on stderr, so that no command hangs silently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::WeakProgressBar;

use crate::bars;

/// How long a wait lasts before its cause is first diagnosed.
const REPORT_DELAY: Duration = Duration::from_millis(900);
/// Timeout for the first diagnosis, so that the first message appears within two seconds.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_millis(800);
/// Timeout for later diagnoses.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Initial interval between repeated reports. It doubles each time.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Whether a cluster problem is blocking a request. If so, progress messages would be misleading.
static IS_BLOCKED: AtomicBool = AtomicBool::new(false);

/// The diagnosis of a wait.
pub(crate) enum WaitReason {
    /// Another reporter covers this wait.
    Suppressed,
    /// The thing being waited for.
    Cause(String),
    /// A problem with the cluster.
    ClusterProblem(String),
    /// A guess, because the diagnosis timed out. It is repeated with a longer timeout.
    Guess(String),
}

/// Reports a wait on stderr until dropped.
pub(crate) struct WaitReporter {
    _alive: SyncSender<()>,
}

impl WaitReporter {
    /// Starts a wait with a fixed description.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        Self::with_diagnosis(move |_| WaitReason::Cause(message.clone()))
    }

    /// Starts a wait. `diagnose` returns the reason for it within the given timeout.
    pub(crate) fn with_diagnosis(mut reason: impl FnMut(Duration) -> WaitReason + Send + 'static) -> Self {
        let (alive, done_receiver) = sync_channel(1);
        let reason = move |probe_timeout| {
            let reason = reason(probe_timeout);
            IS_BLOCKED.store(matches!(reason, WaitReason::ClusterProblem(_)), Ordering::Relaxed);
            reason
        };
        spawn_reporter(
            REPORT_DELAY,
            move |pause| done_receiver.recv_timeout(pause) != Err(RecvTimeoutError::Timeout),
            reason,
        );
        Self { _alive: alive }
    }
}

/// The message of an upload's bar, which is shown only without a terminal.
pub(crate) const UPLOAD_LABEL: &str = "bytes uploaded";

/// Reports the progress of a hidden bar until it finishes. A problem that blocks the underlying request takes
/// precedence.
pub(crate) fn report_hidden_bar(bar: WeakProgressBar) {
    let watched_bar = bar.clone();
    let is_over = move |pause| {
        thread::sleep(pause);
        bars::upgrade_if_active(&bar).is_none()
    };
    spawn_reporter(REPORT_DELAY + FIRST_PROBE_TIMEOUT, is_over, move |_| {
        let Some(bar) = bars::upgrade_if_active(&watched_bar).filter(|_| !IS_BLOCKED.load(Ordering::Relaxed))
        else {
            return WaitReason::Suppressed;
        };
        let (message, position) = (bar.message(), bar.position());
        WaitReason::Cause(match bar.length() {
            Some(all) if position == all && message == UPLOAD_LABEL => {
                "the upload is complete, and the node is processing it".to_owned()
            }
            Some(all) if position == all => message,
            Some(all) => format!("{message}: {position} of {all}"),
            None => message,
        })
    });
}

/// Spawns a thread that reports a wait, starting after `first`. `is_over` blocks for at most the given time,
/// and returns whether the wait has ended.
fn spawn_reporter(
    first: Duration,
    is_over: impl Fn(Duration) -> bool + Send + 'static,
    mut reason: impl FnMut(Duration) -> WaitReason + Send + 'static,
) {
    let report = move || {
        let (started, mut pause, mut probe_timeout) = (Instant::now(), first, FIRST_PROBE_TIMEOUT);
        let mut interval = REPEAT_INTERVAL_MIN;
        while !is_over(pause) {
            let reason = reason(probe_timeout);
            // The wait may have ended during the diagnosis.
            if is_over(Duration::ZERO) {
                return;
            }
            pause = match &reason {
                WaitReason::Guess(_) if probe_timeout == FIRST_PROBE_TIMEOUT => REPORT_DELAY,
                _ => {
                    let pause = interval;
                    interval = (2 * interval).min(REPEAT_INTERVAL_MAX);
                    pause
                }
            };
            probe_timeout = PROBE_TIMEOUT;
            if let WaitReason::Cause(message)
            | WaitReason::ClusterProblem(message)
            | WaitReason::Guess(message) = reason
            {
                let seconds = started.elapsed().as_secs_f64().ceil();
                bars::print_above(format!("shardloom: waiting for {seconds} s: {message}"));
            }
        }
    };
    // If the thread cannot be spawned, the wait is merely not reported.
    let _ = thread::Builder::new().name("waiting".into()).spawn(report);
}
