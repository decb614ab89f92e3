//! Prometheus metrics for the layers below the server: the write-ahead log, state flushes and peer traffic.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use shardloom_cluster::ClusterHandle;

/// Collector that reads the cluster's statistics on every scrape.
pub struct DiskAndNetCollector {
    cluster: ClusterHandle,
}

impl DiskAndNetCollector {
    pub fn new(cluster: ClusterHandle) -> DiskAndNetCollector {
        DiskAndNetCollector { cluster }
    }
}

impl fmt::Debug for DiskAndNetCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskAndNet").finish_non_exhaustive()
    }
}

impl Collector for DiskAndNetCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = self.cluster.stats();
        let (wal, flushes, traffic) = (stats.wal, stats.flushes, stats.traffic);
        let (backlog, store, control) = (stats.backlog, stats.store, stats.control);
        let damaged_shards = self.cluster.log_ends().damaged().len() as u64;
        let mut counter = |name, help, unit: Option<Unit>, value: u64| {
            let metric = ConstCounter::new(value);
            let encoder = encoder.encode_descriptor(name, help, unit.as_ref(), metric.metric_type())?;
            metric.encode(encoder)
        };
        let bytes = || Some(Unit::Bytes);
        counter(
            "wal_commits",
            "Group commits of the write-ahead log, one fdatasync each",
            None,
            wal.commits,
        )?;
        counter("wal_records", "Records written by WAL group commits", None, wal.records)?;
        counter("wal_records_carried", "Records rewritten to free old WAL segments", None, wal.relocated)?;
        counter("wal_written", "Bytes written to the write-ahead log", bytes(), wal.written_bytes)?;
        counter("state_flushes", "Checkpoints of the state database", None, flushes.rounds)?;
        counter("state_flushed_shards", "Shards flushed by checkpoints", None, flushes.shards)?;
        counter("state_writes_delayed", "Writes that had to wait for a flush", None, backlog.delayed)?;
        counter(
            "state_writes_rejected",
            "Writes that timed out waiting for a flush",
            None,
            backlog.rejected,
        )?;
        counter("state_compacted", "State that compaction has processed", bytes(), store.compacted_bytes)?;
        counter(
            "state_scrubbed",
            "State that was verified in the background",
            bytes(),
            store.scrubbed_bytes,
        )?;
        counter("state_damaged_tables", "Table files that failed verification", None, store.damaged_tables)?;
        counter("peer_sent", "Bytes sent to other nodes", bytes(), traffic.sent_bytes)?;
        counter("peer_received", "Bytes received from other nodes", bytes(), traffic.received_bytes)?;
        for (name, help, micros) in [
            ("wal_sync", "Time that the write-ahead log has spent in fdatasync", wal.sync_us),
            ("state_flush", "Time spent in checkpoints of the state database", flushes.micros),
        ] {
            let metric = ConstCounter::new(micros as f64 / 1e6);
            let encoder =
                encoder.encode_descriptor(name, help, Some(&Unit::Seconds), metric.metric_type())?;
            metric.encode(encoder)?;
        }
        for (name, help, unit, value) in [
            ("wal_segments", "Segment files of the write-ahead log", None, wal.segments),
            ("wal_live", "WAL data that is still needed", Some(Unit::Bytes), wal.live_bytes),
            ("state_unflushed", "Memory of writes not yet flushed", Some(Unit::Bytes), backlog.bytes),
            ("state_disk", "Size of the table files of shard state", Some(Unit::Bytes), store.disk_bytes),
            ("state_damaged_shards", "Shards whose state on this node is damaged", None, damaged_shards),
            ("state_cache", "Shard state in the cache", Some(Unit::Bytes), store.cache_bytes),
            (
                "state_compaction_backlog",
                "State that is due for compaction",
                Some(Unit::Bytes),
                store.backlog_bytes,
            ),
            ("control_state", "Size of the control state", Some(Unit::Bytes), control.state_bytes),
            (
                "control_state_limit",
                "Size limit of the control state",
                Some(Unit::Bytes),
                control.limits.state_bytes_max,
            ),
        ] {
            let metric = ConstGauge::new(value);
            let encoder = encoder.encode_descriptor(name, help, unit.as_ref(), metric.metric_type())?;
            metric.encode(encoder)?;
        }
        Ok(())
    }
}
