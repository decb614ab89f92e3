//! Wrappers for the real system calls that the simulation itself needs.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddrV4;
use std::sync::atomic::{AtomicU32, Ordering};

use libc::{c_int, c_short, pid_t};

// Every process inherits these descriptors. They are above those that a simulated node opens.
/// The shared memory.
pub(crate) const WORLD_FD: c_int = 900;
/// An epoll instance with the descriptors for which any thread waits.
pub(crate) const EPOLL_FD: c_int = 901;
/// The raw socket that delivers datagrams inside the run's network namespace.
pub(crate) const PACKET_FD: c_int = 902;
/// The merged log.
pub(crate) const LOG_FD: c_int = 903;

/// Converts the result of a function that reports failure with a negative number and `errno`.
pub(crate) fn check<T: PartialOrd + Default>(result: T) -> io::Result<T> {
    if result < T::default() { Err(io::Error::last_os_error()) } else { Ok(result) }
}

pub(crate) fn fail<T>(code: c_int) -> io::Result<T> {
    Err(io::Error::from_raw_os_error(code))
}

/// Sets a flag in shared memory, and wakes the thread that waits for it.
pub(crate) fn set_flag(flag: &AtomicU32) {
    flag.store(1, Ordering::SeqCst);
    // SAFETY: the address is that of a live atomic.
    unsafe { libc::syscall(libc::SYS_futex, flag.as_ptr(), libc::FUTEX_WAKE, 1) };
}

/// Waits until a flag in shared memory is set, and clears it.
pub(crate) fn take_flag(flag: &AtomicU32) {
    while flag.swap(0, Ordering::SeqCst) == 0 {
        // SAFETY: the address is that of a live atomic, and the timeout is null.
        unsafe { libc::syscall(libc::SYS_futex, flag.as_ptr(), libc::FUTEX_WAIT, 0, 0usize) };
    }
}

/// Waits in real time until a descriptor is ready. A negative timeout is infinite.
pub(crate) fn is_ready(fd: c_int, events: c_short, timeout_ms: c_int) -> bool {
    // SAFETY: the list has one element.
    unsafe { libc::poll(&mut libc::pollfd { fd, events, revents: 0 }, 1, timeout_ms) > 0 }
}

/// Waits in real time until all threads of a process have exited and its descriptors are closed.
pub(crate) fn has_exited(process: pid_t, timeout_ms: c_int) -> bool {
    // SAFETY: these calls take no pointers, and the descriptor is our own.
    unsafe {
        let Ok(fd) = check(libc::syscall(libc::SYS_pidfd_open, process, 0) as c_int) else { return true };
        let has_exited = is_ready(fd, libc::POLLIN, timeout_ms);
        libc::close(fd);
        has_exited
    }
}

pub(crate) fn status(fd: c_int) -> io::Result<libc::stat> {
    let mut status = MaybeUninit::uninit();
    // SAFETY: a successful call fills the structure.
    unsafe { check(libc::fstat(fd, status.as_mut_ptr())).map(|_| status.assume_init()) }
}

pub(crate) fn has_flag(fd: c_int, flag: c_int) -> bool {
    // SAFETY: this command takes no argument.
    unsafe { libc::fcntl(fd, libc::F_GETFL) & flag != 0 }
}

pub(crate) fn to_sockaddr(address: SocketAddrV4) -> libc::sockaddr_in {
    libc::sockaddr_in {
        sin_family: libc::AF_INET as _,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    }
}

/// Returns `None` for a null pointer, and for other families than IPv4.
///
/// # Safety
/// The pointer must be null, or refer to a socket address.
pub(crate) unsafe fn from_sockaddr(address: *const libc::sockaddr) -> Option<SocketAddrV4> {
    // SAFETY: the family determines the type of the address.
    let address = unsafe {
        address.as_ref().filter(|address| c_int::from(address.sa_family) == libc::AF_INET)?;
        address.cast::<libc::sockaddr_in>().read_unaligned()
    };
    Some(SocketAddrV4::new(u32::from_be(address.sin_addr.s_addr).into(), u16::from_be(address.sin_port)))
}
