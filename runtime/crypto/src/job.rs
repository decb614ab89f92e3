//! Operations that run in steps.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// The most input that a first step processes. The slowest algorithm takes a few milliseconds for it.
const SHORT_INPUT_BYTES_MAX: usize = 512 << 10;

/// An operation that has not finished yet. Dropping it cancels the operation.
///
/// The first step takes a few milliseconds at most, and most operations finish in it. An operation that needs
/// more steps is CPU-bound. A later step is at most one RSA private-key operation, one primality test, or one
/// pass of an algorithm over the input.
#[must_use = "a job does nothing unless it is run"]
pub struct Job<T>(Pin<Box<dyn Future<Output = T> + Send>>);

impl<T> Job<T> {
    /// Creates a job whose steps are separated by the calls of [`end_step`] in `work`.
    pub(crate) fn new(work: impl Future<Output = T> + Send + 'static) -> Job<T> {
        Job(Box::pin(work))
    }

    /// Creates a job that cannot be divided, and whose time is proportional to `input_bytes`.
    pub(crate) fn linear(input_bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Job<T> {
        Job::new(async move {
            end_step_if_large(input_bytes).await;
            work()
        })
    }

    /// Creates a job that always finishes in its first step.
    pub(crate) fn short(work: impl FnOnce() -> T + Send + 'static) -> Job<T> {
        Job::linear(0, work)
    }

    /// Runs one step. Returns the output, or the job if it needs another step.
    pub fn step(mut self) -> Result<T, Job<T>> {
        match self.0.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Ok(output),
            Poll::Pending => Err(self),
        }
    }

    /// Runs all remaining steps on this thread.
    pub fn finish(mut self) -> T {
        loop {
            match self.step() {
                Ok(output) => return output,
                Err(rest) => self = rest,
            }
        }
    }
}

/// Returns control to the caller of [`Job::step`].
pub(crate) async fn end_step() {
    let mut has_paused = false;
    poll_fn(|_| if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Ends the step if `input_bytes` is too much for a first step.
pub(crate) async fn end_step_if_large(input_bytes: usize) {
    if input_bytes > SHORT_INPUT_BYTES_MAX {
        end_step().await;
    }
}
