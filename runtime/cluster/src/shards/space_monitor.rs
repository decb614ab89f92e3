//! Monitors the free space on the data directory's disk.

use std::time::Duration;

use shardloom_store::{DiskSpace, LogSpace, Wal};
use tokio::time::MissedTickBehavior;

use crate::blocking::blocking;

/// Short enough that a fast disk cannot use up the space below the low watermark between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Updates `space` periodically until the node stops. Other components read it and act on it.
///
/// # Cancel safety
///
/// Cancellation stops the monitoring.
pub(crate) async fn watch(space: DiskSpace, wal: Wal) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut was_full = false;
    loop {
        tick.tick().await;
        let (monitor, log) = (space.clone(), wal.clone());
        let check = blocking(move || {
            monitor.set_log_space(match (log.is_disk_full(), log.leaves_wal_reserve(0)) {
                (false, _) => LogSpace::Enough,
                (true, true) => LogSpace::Scarce,
                (true, false) => LogSpace::Exhausted,
            });
            monitor.refresh()
        });
        let report = match check.await {
            Ok(report) => report,
            Err(error) => {
                tracing::debug!(%error, "cannot check free disk space");
                continue;
            }
        };
        if report.full == was_full {
            continue;
        }
        was_full = report.full;
        let (dir, free_bytes, marks) = (space.dir().display(), report.free_bytes, space.marks());
        if report.full {
            tracing::error!(%dir, free_bytes, low_bytes = marks.low_bytes, high_bytes = marks.high_bytes,
                "the disk is full: rejecting new data until space is available");
        } else {
            tracing::info!(%dir, free_bytes, "the disk is no longer full");
        }
    }
}
