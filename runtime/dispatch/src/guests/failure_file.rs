//! Persists failure log lines across node restarts, in a file with one JSON object per line.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shardloom_api::calendar::now_unix_ms;

use super::log_lines::GuestLog;

/// Minimum interval between writes. A crash loses the lines since the last write.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Retention time of a line. Longer than a weekend, but limited because a line contains a key, which may have
/// to be erased.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Only the node's user may read it.
const FILE_MODE: u32 = 0o600;

/// The failure file and the log that it mirrors. Cheap to clone.
#[derive(Clone, Debug)]
pub struct FailureFile {
    /// Locked while the file is being written.
    path: Arc<Mutex<PathBuf>>,
    lines: Arc<GuestLog>,
}

impl FailureFile {
    /// Loads the file's lines into `lines`, skipping any that cannot be parsed.
    pub fn open(path: PathBuf, lines: Arc<GuestLog>) -> FailureFile {
        let contents = fs::read(&path).unwrap_or_default();
        let records =
            contents.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        records.for_each(|line| lines.push(line));
        FailureFile { path: Arc::new(Mutex::new(path)), lines }
    }

    /// Periodically writes the file if the failures have changed. Never returns.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(WRITE_INTERVAL).await;
            self.write().await;
        }
    }

    /// Writes the file if the failures have changed.
    pub async fn write(&self) {
        self.lines.forget_failures_before(now_unix_ms().saturating_sub(RETENTION.as_millis() as u64));
        if !self.lines.take_failures_changed() {
            return;
        }
        let file = self.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || file.replace()).await {
            tracing::debug!(%error, "failed to save recent failures; a restart will lose them");
        }
    }

    fn replace(&self) -> io::Result<()> {
        let path = self.path.lock();
        let mut text = Vec::new();
        for line in self.lines.subscribe(usize::MAX, |line| line.failure.is_some()).0 {
            serde_json::to_writer(&mut text, &*line)?;
            text.push(b'\n');
        }
        let temporary = path.with_extension("new");
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(FILE_MODE)
            .open(&temporary)?
            .write_all(&text)?;
        fs::rename(temporary, &*path)
    }
}
