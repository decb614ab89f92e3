//! The benchmark load: 256-byte appends to 1,000 logs, round-robin. Each append waits until it is durable.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use shardloom_store::{LogId, Record, Wal, WalOptions};

pub(crate) const LOGS: u64 = 1000;
pub(crate) const PAYLOAD_BYTES: usize = 256;
/// The number of appends to a log between purges.
const PURGE_INTERVAL: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadResult {
    pub(crate) appends_per_s: f64,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
}

fn summarize(appends: u64, elapsed: Duration, mut latencies: Vec<Duration>) -> LoadResult {
    latencies.sort_unstable();
    let percentile =
        |percent: usize| latencies.get(latencies.len() * percent / 100).copied().unwrap_or_default();
    LoadResult {
        appends_per_s: appends as f64 / elapsed.as_secs_f64(),
        p50: percentile(50),
        p99: percentile(99),
    }
}

/// Runs the load against the write-ahead log with `writers` concurrent writers. Each writer has its own logs.
pub(crate) fn run(dir: &Path, writers: u64, duration: Duration) -> LoadResult {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("the runtime starts");
    let (wal, _) = Wal::open(dir, WalOptions::default()).expect("the log opens");
    let appends = Arc::new(AtomicU64::new(0));
    let started = Instant::now();
    let latencies = runtime.block_on(async {
        let mut tasks = tokio::task::JoinSet::new();
        for writer in 0..writers {
            let (wal, appends) = (wal.clone(), appends.clone());
            tasks.spawn(async move {
                let payload = Bytes::from(vec![writer as u8; PAYLOAD_BYTES]);
                let (mut log, mut latencies) = (writer, Vec::new());
                while started.elapsed() < duration {
                    let (id, submitted_at) = (LogId(16 + log), Instant::now());
                    let index = wal.last_index(id).unwrap_or(0) + 1;
                    let mut records = vec![Record::Append { log: id, index, payload: payload.clone() }];
                    if index.is_multiple_of(PURGE_INTERVAL) {
                        records.push(Record::Purge { log: id, upto: index - PURGE_INTERVAL / 2 });
                    }
                    let ticket = wal.submit(records).await.expect("the log accepts the records");
                    ticket.durable().await.expect("the write succeeds");
                    latencies.push(submitted_at.elapsed());
                    appends.fetch_add(1, Ordering::Relaxed);
                    log += writers;
                    if log >= LOGS {
                        log = writer;
                    }
                }
                latencies
            });
        }
        tasks.join_all().await.concat()
    });
    let elapsed = started.elapsed();
    wal.close().expect("the log closes");
    summarize(appends.load(Ordering::Relaxed), elapsed, latencies)
}
