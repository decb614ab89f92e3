//! A timer with microsecond precision. Tokio's timer has millisecond resolution, so at 10,000 calls per
//! second ten calls would start together and queue behind each other.

use std::fs::File;
use std::io;
use std::time::Instant;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::net::unix::pipe::Receiver;

/// A timer for one sleeper at a time. It wraps a timerfd, which is polled like a pipe and becomes readable on
/// expiry.
#[derive(Debug)]
pub(super) struct Alarm {
    timer: File,
    expirations: Receiver,
}

impl Alarm {
    /// Creates an unarmed timer. Fails if no file descriptor is available.
    pub(super) fn new() -> io::Result<Alarm> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = File::from(timerfd_create(TimerfdClockId::Monotonic, flags)?);
        let expirations = Receiver::from_file_unchecked(timer.try_clone()?)?;
        Ok(Alarm { timer, expirations })
    }

    /// Sleeps until `deadline`. Returns immediately if it has passed.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the timer armed. The next sleeper rearms it.
    pub(super) async fn sleep_until(&self, deadline: Instant) -> io::Result<()> {
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Ok(());
            }
            let remaining =
                Timespec::try_from(remaining).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
            let timer_spec =
                Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: remaining };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &timer_spec)?;
            self.expirations.readable().await?;
            // This may be a stale expiration from the previous sleeper, so the loop checks the time again.
            // Drain the descriptor, or this expiration would wake the next sleeper.
            while self.expirations.try_read(&mut [0; 8]).is_ok() {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn never_wakes_early() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let alarm = Alarm::new().unwrap();
            let start = Instant::now();
            alarm.sleep_until(start).await.unwrap();
            for step in 1..=20 {
                let deadline = start + Duration::from_micros(300) * step;
                alarm.sleep_until(deadline).await.unwrap();
                assert!(Instant::now() >= deadline);
            }
        });
    }
}
