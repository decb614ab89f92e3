//! Retries opening a file while the process or machine is temporarily out of file descriptors.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::Errno;

/// How long to retry. Connections use most descriptors, and some will have closed by then.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `open`, and retries while no file descriptor is available. Blocks between attempts.
pub(crate) fn open_with_retry<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let started = Instant::now();
    loop {
        match open() {
            Err(error) if is_out_of_files(&error) && started.elapsed() < WAIT_TIMEOUT => {
                thread::sleep(RETRY_INTERVAL)
            }
            result => return result,
        }
    }
}

fn is_out_of_files(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| matches!(errno, Errno::MFILE | Errno::NFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_only_when_out_of_descriptors() {
        let mut errors = vec![Errno::MFILE, Errno::NFILE];
        let open_result = open_with_retry(|| errors.pop().map_or(Ok(7), |errno| Err(errno.into())));
        assert_eq!(open_result.unwrap(), 7);
        assert!(
            open_with_retry(|| Err::<(), _>(Errno::NOENT.into())).is_err(),
            "other errors must not be retried"
        );
    }
}
