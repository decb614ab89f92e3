//! The latency of cold reads, and their effect on warm calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use shardloom_harness::clients::run_clients_during;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::random::Random;

use super::rows::{ROWS_PER_OBJECT, Reader};
use super::{Column, files};
use crate::bench::samples::Samples;

const COLD_READS: usize = 2_000;
/// The page cache is emptied after this many reads, so that readahead does not warm a small data set.
const READS_PER_EVICTION: usize = 50;
/// The number of clients that read cold rows while the warm calls are measured.
const COLD_CLIENTS: u64 = 2;
/// Warm calls read the first row of this many objects in turn.
const WARM_OBJECTS: u64 = 4;
const WARM_CALLS: u64 = 3_000;
const WARM_CALL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) fn measure(cluster: &Cluster, objects: u64, column: &mut Column) -> Result<()> {
    let cold: Samples = read_cold(cluster, objects, 0, |count| count < COLD_READS)?.into_iter().collect();
    let (p50, p99) = (cold.quantile_ms(0.5), cold.quantile_ms(0.99));
    column.add("Cold read: p50, p99", format_args!("{p50:.2} ms, {p99:.2} ms"));

    let quiet = read_warm(cluster)?;
    let (p50, p99) = (quiet.quantile_ms(0.5), quiet.quantile_ms(0.99));
    column.add("Warm read: p50, p99", format_args!("{p50:.2} ms, {p99:.2} ms"));

    let cold_client =
        |stream, stop: &AtomicBool| read_cold(cluster, objects, stream, |_| !stop.load(Ordering::Relaxed));
    let (busy, _) = run_clients_during(1..=COLD_CLIENTS, cold_client, || read_warm(cluster))?;
    column.add("Warm read beside cold reads: p99", format_args!("{:.2} ms", busy.quantile_ms(0.99)));
    Ok(())
}

/// Reads random rows while `should_continue` accepts the number of reads so far.
fn read_cold(
    cluster: &Cluster,
    objects: u64,
    stream: u64,
    should_continue: impl Fn(usize) -> bool,
) -> Result<Vec<Duration>> {
    let state = files::state_directory(&cluster.node(0).data_directory());
    let (mut reader, mut random) = (Reader::connect(cluster)?, Random::new(objects, stream));
    let mut latencies = Vec::new();
    while should_continue(latencies.len()) {
        if latencies.len() % READS_PER_EVICTION == 0 {
            files::evict(&state)?;
        }
        latencies.push(reader.read(random.next_u64() % objects, random.next_u64() % ROWS_PER_OBJECT)?);
    }
    Ok(latencies)
}

fn read_warm(cluster: &Cluster) -> Result<Samples> {
    let mut reader = Reader::connect(cluster)?;
    (0..WARM_OBJECTS).try_for_each(|object| reader.read(object, 0).map(drop))?;
    let call = |number| {
        thread::sleep(WARM_CALL_INTERVAL);
        reader.read(number % WARM_OBJECTS, 0)
    };
    (0..WARM_CALLS).map(call).collect()
}
