//! Writes and reads the benchmark's rows, which have a key of 8 bytes and an incompressible value of 192.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use shardloom_harness::clients::run_clients;
use shardloom_harness::cluster::Cluster;
use shardloom_harness::until;

use crate::bench::connection::{Connection, encode_call};

const WORKLOAD: &str = "rows";
/// One call writes a whole object, so that the cost of calls is small next to the cost of rows.
pub(super) const ROWS_PER_OBJECT: u64 = 1_000;
const VALUE_BYTES: u64 = 192;
pub(super) const OBJECT_BYTES: u64 = ROWS_PER_OBJECT * (8 + VALUE_BYTES);
/// Enough concurrent writers to keep the node busy while its log syncs.
const WRITERS: u64 = 4;
/// Time limit for retrying a write, for example while the node applies backpressure.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn deploy(cluster: &Cluster) -> Result<()> {
    let state_limit = format!("--limit=state_bytes={}", 64_u64 << 30);
    cluster.deploy("scripted", WORKLOAD, &["--state-scope=object", &state_limit])
}

/// Creates the objects with these numbers.
pub(super) fn fill(cluster: &Cluster, objects: Range<u64>) -> Result<()> {
    run_clients(0..WRITERS, |writer| {
        objects.clone().filter(|object| object % WRITERS == writer).try_for_each(|object| {
            let script = format!("fill {object} {ROWS_PER_OBJECT} {VALUE_BYTES}");
            let reply = until("a write", WRITE_TIMEOUT, || {
                cluster.call(0, WORKLOAD, &format!("o{object}"), "", script.as_bytes())?.ensure_ok()
            })?;
            ensure!(reply.text() == "ok\n", "writing object {object} failed: {}", reply.text());
            Ok(())
        })
    })?;
    Ok(())
}

/// A client that reads single rows from the first node.
pub(super) struct Reader(Connection);

impl Reader {
    pub(super) fn connect(cluster: &Cluster) -> Result<Reader> {
        Connection::open(cluster.node(0).addresses.http).map(Reader)
    }

    /// Reads a row, checks that it exists, and returns the latency.
    pub(super) fn read(&mut self, object: u64, row: u64) -> Result<Duration> {
        let request = encode_call(WORKLOAD, &format!("o{object}"), "get", &format!("get r{row:07}"));
        let started = Instant::now();
        self.0.exchange(&request)?;
        let latency = started.elapsed();
        let reply = String::from_utf8_lossy(self.0.body());
        ensure!(reply == format!("{VALUE_BYTES} bytes\n"), "row {row} of object {object} is {reply:?}");
        Ok(latency)
    }
}
