//! The resident memory of processes, which is what exhausts a machine or cgroup.

use std::fs;
use std::time::Duration;

/// The interval for polling the compiler process's memory. It grows by a few tens of MiB between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Completes when the combined resident memory of this process and `child` exceeds `bytes_max`. Never
/// completes if the system does not report memory usage.
///
/// # Cancel safety
///
/// This function is cancel safe.
pub(crate) async fn memory_exceeded(child: Option<u32>, bytes_max: u64) {
    let child = child.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let total_bytes = resident_bytes("self").unwrap_or(0) + resident_bytes(&child).unwrap_or(0);
        if total_bytes > bytes_max {
            return;
        }
    }
}

fn resident_bytes(process: &str) -> Option<u64> {
    statm_bytes(process).map(|[_, resident, _]| resident)
}

/// Returns the resident memory of this process that no file backs.
pub(crate) fn private_bytes() -> Option<u64> {
    statm_bytes("self").map(|[_, resident, shared]| resident.saturating_sub(shared))
}

/// Returns the size of a process, its resident part, and the shared part of that.
fn statm_bytes(process: &str) -> Option<[u64; 3]> {
    let pages = fs::read_to_string(format!("/proc/{process}/statm")).ok()?;
    let mut bytes =
        pages.split(' ').map(|pages| Some(pages.parse::<u64>().ok()? * rustix::param::page_size() as u64));
    Some([bytes.next()??, bytes.next()??, bytes.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_only_existing_processes() {
        assert!(resident_bytes("self").unwrap() > 1 << 20);
        assert_eq!(resident_bytes("0"), None);
    }
}
