//! Records event timestamps in the background, and looks them up.

use std::sync::Arc;
use std::time::Duration;

use shardloom_api::calendar;
use shardloom_api::entry_time::EntryTime;
use tokio::time::timeout;

use super::NodeServer;

/// Interval at which a node records that it is up to date.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Records events as they happen, until the server stops.
pub async fn run(server: Arc<NodeServer>) {
    let close_token = server.close_token().clone();
    let record = async {
        let (mut view_changes, mut was_failing) = (server.cluster.changed(), false);
        loop {
            server.event_times.poll(&server.cluster);
            let task_server = server.clone();
            let save_result = tokio::task::spawn_blocking(move || task_server.event_times.save()).await;
            let save_error = save_result.ok().and_then(Result::err);
            if let Some(error) = save_error.as_ref().filter(|_| !was_failing) {
                tracing::info!(%error, "cannot save event timestamps until disk space is available");
            }
            was_failing = save_error.is_some();
            if let Ok(Err(_)) = timeout(POLL_INTERVAL, view_changes.changed()).await {
                return;
            }
        }
    };
    let _ = close_token.run_until_cancelled(record).await;
}

impl NodeServer {
    /// Returns when a control log entry was written, as far as this node knows.
    pub fn entry_time(&self, index: u64) -> Option<EntryTime> {
        self.event_times.poll(&self.cluster);
        let (unix_ms, is_latest) = self.event_times.time_of(index, self.cluster.entry_time_range(index))?;
        Some(EntryTime { unix_ms, text: calendar::format_utc(unix_ms), is_upper_bound: is_latest })
    }
}
