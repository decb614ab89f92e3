//! Low-priority threads for CPU-bound calls, so that all other work comes first on a busy machine.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;

use rustix::process::setpriority_process;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

use crate::cpu_time::{CpuClock, charge_delegated, meter_cpu};
use crate::scheduler::parallelism;

/// The nice value of the threads. Under contention they get a tenth of a CPU, which is enough to release
/// promptly anything that other threads are waiting for.
const NICE: i32 = 10;

/// The process-wide background runtime, or `None` if its threads could not be started.
static THREADS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let lower_priority = || {
        if let Err(error) = setpriority_process(None, NICE) {
            tracing::warn!(%error, "failed to lower the thread priority of CPU-bound calls");
        }
    };
    let mut builder = Builder::new_multi_thread();
    let builder =
        builder.worker_threads(parallelism()).thread_name("computing").on_thread_start(lower_priority);
    builder
        .enable_all()
        .build()
        .inspect_err(|error| tracing::warn!(%error, "failed to start threads for CPU-bound calls"))
        .ok()
});

/// Runs a call on the caller's thread, and moves it to the background threads if it becomes CPU-bound.
///
/// # Cancel safety
/// Dropping the future drops the call.
pub(crate) async fn run<T: Send + 'static>(
    clock: CpuClock,
    mut call: Pin<Box<impl Future<Output = T> + Send + 'static>>,
) -> T {
    let output = poll_fn(|context| match call.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if clock.is_cpu_bound() => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    if let Some(output) = output.await {
        return output;
    }
    let Some(threads) = &*THREADS else { return call.await };
    let metered_call = async move {
        let mut cpu = Duration::ZERO;
        let output = meter_cpu(call.as_mut(), |used| cpu += used).await;
        (output, cpu)
    };
    match AbortOnDropHandle::new(threads.spawn(metered_call)).await {
        Ok((output, cpu)) => {
            charge_delegated(cpu);
            output
        }
        // The runtime is never shut down, so the task must have panicked.
        Err(error) => resume_unwind(error.into_panic()),
    }
}
