//! Diverts the UDP datagrams of nodes to the simulated network.

use std::net::SocketAddrV4;
use std::{io, slice};

use libc::{c_int, c_void, msghdr, sockaddr};

use super::machine::LocalMachine;
use crate::network;
use crate::system::{check, from_sockaddr, to_sockaddr};

hooks! {
    fn sendto(
        _turn,
        fd: c_int,
        buffer: *const c_void,
        length: usize,
        flags: c_int,
        name: *const sockaddr,
        size: libc::socklen_t,
    ) -> isize {
        let Some((machine, destination)) = LocalMachine::get().zip(from_sockaddr(name)) else {
            return check(libc::sendto(fd, buffer, length, flags, name, size));
        };
        send(machine, fd, destination, slice::from_raw_parts(buffer.cast(), length), usize::MAX)
    }

    fn sendmsg(_turn, fd: c_int, message: &msghdr, flags: c_int) -> isize {
        let destination = from_sockaddr(message.msg_name.cast());
        let Some((machine, destination)) = LocalMachine::get().zip(destination) else {
            return check(libc::sendmsg(fd, message, flags));
        };
        assert!(message.msg_iovlen == 1, "datagrams in several buffers are not simulated");
        let payload = slice::from_raw_parts((*message.msg_iov).iov_base.cast(), (*message.msg_iov).iov_len);
        send(machine, fd, destination, payload, segment_bytes(message))
    }
}

fn send(
    machine: &LocalMachine,
    fd: c_int,
    destination: SocketAddrV4,
    payload: &[u8],
    segment_bytes: usize,
) -> io::Result<isize> {
    let mut name = to_sockaddr(destination);
    let mut size = size_of_val(&name) as libc::socklen_t;
    // SAFETY: the buffer has the given size.
    let mut source = unsafe {
        check(libc::getsockname(fd, (&raw mut name).cast(), &mut size))?;
        from_sockaddr((&raw const name).cast()).expect("only IPv4 is simulated")
    };
    if source.ip().is_unspecified() {
        source.set_ip([127, 0, 0, machine.index as u8 + 1].into());
    }
    for segment in payload.chunks(segment_bytes) {
        network::send(machine.index, source, destination, segment);
    }
    Ok(payload.len() as isize)
}

/// Returns the size of the datagrams into which the kernel would split a message.
unsafe fn segment_bytes(message: &msghdr) -> usize {
    // SAFETY: the caller's message has valid control data.
    unsafe {
        let next = |header: &&libc::cmsghdr| libc::CMSG_NXTHDR(message, *header).as_ref();
        std::iter::successors(libc::CMSG_FIRSTHDR(message).as_ref(), next)
            .find(|header| (header.cmsg_level, header.cmsg_type) == (libc::SOL_UDP, libc::UDP_SEGMENT))
            .map_or(usize::MAX, |header| libc::CMSG_DATA(header).cast::<u16>().read_unaligned().into())
    }
}
