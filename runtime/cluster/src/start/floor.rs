//! The upgrade point: a node serves nothing until the control state is at [`LEVEL_FLOOR`] or above.

use std::time::Duration;

use shardloom_control::level::LEVEL_FLOOR;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::raft_group::RaftGroup;
use crate::ClusterError;
use crate::shards::shell::ShellMessage;

/// The wait is logged at this interval, which is longer than an election.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until this node has applied the entry with which a leader raises the level.
///
/// The shell is not running yet, so its inputs are discarded. It starts from the whole state, and peers
/// resend the messages that they depend on.
pub(super) async fn wait_for_floor(
    group: &mut RaftGroup,
    incoming: &mut mpsc::Receiver<ShellMessage>,
) -> Result<(), ClusterError> {
    let mut log_at = Instant::now() + LOG_INTERVAL;
    while group.applied.level() < LEVEL_FLOOR {
        tokio::select! {
            event = group.events.recv() => {
                event.ok_or_else(|| group.stop_reason())?;
            }
            Some(_) = incoming.recv() => {}
            () = sleep_until(log_at) => {
                log_at += LOG_INTERVAL;
                tracing::warn!(
                    "waiting for a leader to raise the format to {LEVEL_FLOOR}; start the other nodes with this \
                     release too"
                );
            }
        }
    }
    Ok(())
}
