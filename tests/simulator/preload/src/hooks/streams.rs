//! Replaces TCP with Unix sockets, because TCP has timers and port numbers that no seed controls.
//!
//! The abstract name of such a socket contains its IPv4 address.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{c_int, c_short, c_void, sockaddr, sockaddr_in, socklen_t};

use super::polling::wait_if_blocking;
use crate::scheduler::Turn;
use crate::system::{check, from_sockaddr, to_sockaddr};
use crate::world::{Effect, world};

/// The port that all clients appear to have. Sockets that bind port 0 get the following ones.
const CLIENT_PORT: u16 = 30_000;

/// A `sockaddr_un` with an abstract name.
#[repr(C)]
struct UnixName {
    family: libc::sa_family_t,
    zeros: u16,
    address: sockaddr_in,
}

impl UnixName {
    const SIZE: socklen_t = size_of::<Self>() as _;

    fn new(address: SocketAddrV4) -> Self {
        Self { family: libc::AF_UNIX as _, zeros: 0, address: to_sockaddr(address) }
    }
}

hooks! {
    fn socket(_turn, domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        let is_stream = kind & !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK) == libc::SOCK_STREAM;
        match domain {
            libc::AF_INET if is_stream => check(libc::socket(libc::AF_UNIX, kind, 0)),
            _ => check(libc::socket(domain, kind, protocol)),
        }
    }

    fn setsockopt(_turn, fd: c_int, level: c_int, name: c_int, value: *const c_void, size: u32) -> c_int {
        if level == libc::IPPROTO_TCP { Ok(0) } else { check(libc::setsockopt(fd, level, name, value, size)) }
    }

    fn bind(_turn, fd: c_int, name: *const sockaddr, size: socklen_t) -> c_int {
        let Some(mut address) = from_sockaddr(name) else { return check(libc::bind(fd, name, size)) };
        if address.port() == 0 {
            world().ports_used.update(|used| used + 1);
            address.set_port(CLIENT_PORT + world().ports_used.get());
        }
        let name = UnixName::new(address);
        match is_unix(fd) {
            true => check(libc::bind(fd, (&raw const name).cast(), UnixName::SIZE)),
            false => check(libc::bind(fd, (&raw const name.address).cast(), size_of::<sockaddr_in>() as _)),
        }
    }

    fn connect(_turn, fd: c_int, name: *const sockaddr, size: socklen_t) -> c_int {
        match from_sockaddr(name).filter(|_| is_unix(fd)).map(UnixName::new) {
            Some(name) => check(libc::connect(fd, (&raw const name).cast(), UnixName::SIZE))
                .inspect_err(|_| world().count(Effect::ConnectionRefused)),
            None => check(libc::connect(fd, name, size)),
        }
    }

    fn accept4(turn, fd: c_int, name: *mut sockaddr, size: *mut socklen_t, flags: c_int) -> c_int {
        wait_if_blocking(&turn, fd, libc::POLLIN)?;
        check(libc::accept4(fd, name, size, flags)).inspect(|_| restore_address(name, size))
    }

    fn getsockname(_turn, fd: c_int, name: *mut sockaddr, size: *mut socklen_t) -> c_int {
        check(libc::getsockname(fd, name, size)).inspect(|_| restore_address(name, size))
    }

    fn getpeername(_turn, fd: c_int, name: *mut sockaddr, size: *mut socklen_t) -> c_int {
        check(libc::getpeername(fd, name, size)).inspect(|_| restore_address(name, size))
    }

    fn recv(turn, fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
        let attempt = || libc::recv(fd, buffer, length, flags | libc::MSG_DONTWAIT);
        let count = transfer(&turn, fd, libc::POLLIN, flags, attempt)?;
        world().hashes.replies.add_bytes(std::slice::from_raw_parts(buffer.cast(), count as usize));
        Ok(count)
    }

    fn send(turn, fd: c_int, buffer: *const c_void, length: usize, flags: c_int) -> isize {
        let attempt = || libc::send(fd, buffer, length, flags | libc::MSG_DONTWAIT);
        transfer(&turn, fd, libc::POLLOUT, flags, attempt)
    }
}

/// Repeats a non-blocking attempt for as long as the original call would block.
fn transfer(
    turn: &Turn,
    fd: c_int,
    direction: c_short,
    flags: c_int,
    attempt: impl Fn() -> isize,
) -> io::Result<isize> {
    loop {
        let result = check(attempt());
        let would_block = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        if !would_block || flags & libc::MSG_DONTWAIT != 0 || !wait_if_blocking(turn, fd, direction)? {
            return result;
        }
    }
}

fn is_unix(fd: c_int) -> bool {
    let (mut domain, mut size) = (0, size_of::<c_int>() as socklen_t);
    // SAFETY: the option is an integer.
    unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_DOMAIN, (&raw mut domain).cast(), &mut size) };
    domain == libc::AF_UNIX
}

/// Replaces the name of a Unix socket with the address that it stands for.
unsafe fn restore_address(name: *mut sockaddr, size: *mut socklen_t) {
    // SAFETY: Rust programs pass null, or a buffer that fits an IPv6 address and therefore a `UnixName`.
    unsafe {
        if name.is_null() || c_int::from((*name).sa_family) != libc::AF_UNIX {
            return;
        }
        let address = match *size {
            UnixName::SIZE => name.cast::<UnixName>().read_unaligned().address,
            _ => to_sockaddr(SocketAddrV4::new(Ipv4Addr::LOCALHOST, CLIENT_PORT)),
        };
        name.cast::<sockaddr_in>().write_unaligned(address);
        *size = size_of_val(&address) as _;
    }
}
