//! Keeps reads that wait for the disk from blocking other calls.
//!
//! Most reads are served by the page cache, and handing them to another thread would take longer than they
//! do. A read therefore runs in place, until one has waited for the disk. Calls then move to the pool, where
//! a thread passes its other tasks on before each of the next reads.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::meter;
use crate::runtime::{DiskReads, RuntimePair};
use crate::thread_kind::ThreadKind;

/// A faster read has not waited for any disk.
const DISK_WAIT_MIN: Duration = Duration::from_micros(40);
/// The number of reads that are expected to wait after one that did.
const COLD_READS: u32 = 32;
/// The most threads that wait for the disk without their tasks. More would not make a disk faster.
const WAITING_THREADS_MAX: u32 = 128;
/// The I/O counters of the thread that opens the file.
const IO_PATH: &str = "/proc/thread-self/io";

thread_local! {
    /// The bytes that this thread had read from disks at its last slow read.
    static DISK_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// Runs a read that may wait for the disk. Outside a [`CallRuntime`](crate::CallRuntime), it just runs.
pub fn read_disk<T>(read: impl FnOnce() -> T) -> T {
    let Some(runtimes) = RuntimePair::current() else { return read() };
    let timed_read = || {
        let started = Instant::now();
        let output = read();
        if started.elapsed() >= DISK_WAIT_MIN && has_read_from_disk() {
            record_wait(&runtimes);
        }
        output
    };
    let DiskReads { cold_reads_left, waiting_threads } = &runtimes.disk_reads;
    let update = |counter: &AtomicU32, change: fn(u32) -> Option<u32>| {
        counter.try_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok()
    };
    let can_hand_over = update(cold_reads_left, |left| left.checked_sub(1))
        && Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
        && update(waiting_threads, |count| (count < WAITING_THREADS_MAX).then_some(count + 1));
    if !can_hand_over {
        return timed_read();
    }
    // Another thread takes over as the worker, so this one may never park again.
    meter::on_park();
    let output = tokio::task::block_in_place(timed_read);
    waiting_threads.fetch_sub(1, Ordering::Relaxed);
    output
}

/// Returns whether the next reads are likely to block their task.
pub fn expects_disk_waits() -> bool {
    ThreadKind::current() == ThreadKind::Pool
        && RuntimePair::current()
            .is_some_and(|runtimes| runtimes.disk_reads.cold_reads_left.load(Ordering::Relaxed) > 0)
}

fn record_wait(runtimes: &RuntimePair) {
    runtimes.disk_reads.cold_reads_left.store(COLD_READS, Ordering::Relaxed);
    runtimes.require_pool();
}

/// Distinguishes a wait for the disk from a long scan or a wait for a CPU. Returns true if the kernel keeps
/// no I/O counters.
fn has_read_from_disk() -> bool {
    let counters = std::fs::read_to_string(IO_PATH).unwrap_or_default();
    let bytes = counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok());
    bytes.is_none_or(|bytes| DISK_BYTES.replace(bytes) != bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::{CallRuntime, run_on_call_threads};

    /// Each read blocks until a later task has run, which one thread could not do.
    #[test]
    fn cold_reads_do_not_block_other_tasks() {
        let runtime = CallRuntime::start(1).unwrap();
        let mut reads = tokio::task::JoinSet::new();
        let mut releases = Vec::new();
        for _ in 0..8 {
            let ((release, released), (start, started)) = (mpsc::sync_channel(1), mpsc::sync_channel(1));
            let read = async move {
                record_wait(&RuntimePair::current().unwrap());
                // A task migrates when it is woken.
                while Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
                    record_wait(&RuntimePair::current().unwrap());
                    tokio::task::yield_now().await;
                }
                read_disk(|| start.send(()).map(|()| released.recv()))
            };
            reads.spawn_on(run_on_call_threads(read), runtime.handle());
            started.recv_timeout(Duration::from_secs(60)).expect("a blocked read has stalled this task");
            releases.push(release);
        }
        releases.into_iter().for_each(|release| release.send(()).unwrap());
        assert!(runtime.block_on(reads.join_all()).into_iter().all(|result| result == Ok(Ok(()))));
    }
}
