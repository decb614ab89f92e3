//! Waits for descriptors in simulated time.

use std::io;

use libc::{c_int, c_short, epoll_event, pollfd};

use crate::scheduler::Turn;
use crate::system::{self, check};
use crate::world::{Event, MICROSECOND, MILLISECOND, NEVER, SECOND, world};

hooks! {
    fn epoll_wait(turn, fd: c_int, events: *mut epoll_event, capacity: c_int, timeout_ms: c_int) -> c_int {
        let deadline = deadline_after(timeout_ms);
        loop {
            if timeout_ms != 0 {
                turn.watch(fd, libc::EPOLLIN);
            }
            turn.wait(Event::Io, deadline);
            let count = check(libc::epoll_wait(fd, events, capacity, 0))?;
            if count > 0 || world().now.get() >= deadline {
                return Ok(count);
            }
        }
    }

    fn poll(turn, entries: *mut pollfd, length: libc::nfds_t, timeout_ms: c_int) -> c_int {
        let deadline = deadline_after(timeout_ms);
        loop {
            let count = check(libc::poll(entries, length, 0))?;
            if count > 0 || world().now.get() >= deadline {
                return Ok(count);
            }
            for entry in (0..length as usize).map(|index| *entries.add(index)) {
                turn.watch(entry.fd, entry.events.into());
            }
            turn.wait(Event::Io, deadline);
        }
    }
}

fn deadline_after(timeout_ms: c_int) -> u64 {
    u64::try_from(timeout_ms).map_or(NEVER, |timeout_ms| world().now.get() + timeout_ms * MILLISECOND)
}

/// Waits until a blocking descriptor is ready for `POLLIN` or `POLLOUT`. Returns false at once for a
/// non-blocking one, and fails if a socket's timeout expires.
pub(super) fn wait_if_blocking(turn: &Turn, fd: c_int, direction: c_short) -> io::Result<bool> {
    if system::has_flag(fd, libc::O_NONBLOCK) {
        return Ok(false);
    }
    let deadline = socket_deadline(fd, direction);
    while !system::is_ready(fd, direction, 0) {
        if world().now.get() >= deadline {
            return system::fail(libc::EAGAIN);
        }
        turn.watch(fd, direction.into());
        turn.wait(Event::Io, deadline);
    }
    Ok(true)
}

fn socket_deadline(fd: c_int, direction: c_short) -> u64 {
    let option = if direction == libc::POLLIN { libc::SO_RCVTIMEO } else { libc::SO_SNDTIMEO };
    let mut timeout = libc::timeval { tv_sec: 0, tv_usec: 0 };
    let mut size = size_of_val(&timeout) as libc::socklen_t;
    // SAFETY: both options are a `timeval`. The call fails for a pipe, which has no timeout.
    unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, option, (&raw mut timeout).cast(), &mut size) };
    match timeout.tv_sec as u64 * SECOND + timeout.tv_usec as u64 * MICROSECOND {
        0 => NEVER,
        timeout => world().now.get() + timeout,
    }
}
