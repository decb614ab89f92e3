//! Creates the world in the first process, and attaches each later process to it.

use std::ffi::CStr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{io, ptr, thread};

use libc::{c_char, c_int};

use crate::hooks::{self, SLOT_VARIABLE};
use crate::scheduler::{self, Turn};
use crate::system::{self, EPOLL_FD, LOG_FD, PACKET_FD, WORLD_FD, check};
use crate::world::{WORLD, World, world};

/// Starts a simulation of the current thread, and of all threads and processes that it creates. The merged
/// log goes to stderr. The process must be the first of new network and PID namespaces.
pub fn start(seed: u64) -> io::Result<()> {
    static WATCHER_STARTED: AtomicU32 = AtomicU32::new(0);
    // SAFETY: the name is a C string, and nothing else uses the target descriptors.
    unsafe {
        let raw_socket = libc::socket(libc::AF_INET, libc::SOCK_RAW | libc::SOCK_CLOEXEC, libc::IPPROTO_RAW);
        check(libc::dup2(check(raw_socket)?, PACKET_FD))?;
        check(libc::dup2(check(libc::memfd_create(c"world".as_ptr(), libc::MFD_CLOEXEC))?, WORLD_FD))?;
        check(libc::dup2(check(libc::epoll_create1(libc::EPOLL_CLOEXEC))?, EPOLL_FD))?;
        check(libc::dup2(libc::STDERR_FILENO, LOG_FD))?;
        check(libc::ftruncate(WORLD_FD, size_of::<World>() as _))?;
    }
    enable_loopback()?;
    map_world()?;
    world().random.reseed(seed);
    world().entropy.reseed(world().random.next_u64());
    scheduler::add_thread(0, std::process::id() as _);
    scheduler::give_turn(0);
    // This thread ends with the process.
    thread::spawn(|| {
        // SAFETY: the thread uses only the descriptors above, and its own. In a shared table, its own would
        // change the numbers that simulated threads get.
        unsafe { libc::unshare(libc::CLONE_FILES) };
        system::set_flag(&WATCHER_STARTED);
        scheduler::watch_exits()
    });
    system::take_flag(&WATCHER_STARTED);
    drop(Turn::first(0));
    Ok(())
}

fn enable_loopback() -> io::Result<()> {
    // SAFETY: zeros are a valid request, and the ioctl takes a pointer to one.
    unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as c_char));
        request.ifr_ifru.ifru_flags = libc::IFF_UP as _;
        check(libc::ioctl(PACKET_FD, libc::SIOCSIFFLAGS as _, &request)).map(drop)
    }
}

fn map_world() -> io::Result<()> {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: this creates a new mapping.
    let address =
        unsafe { libc::mmap(ptr::null_mut(), size_of::<World>(), access, libc::MAP_SHARED, WORLD_FD, 0) };
    check(address as isize)?;
    WORLD.store(address.cast(), Ordering::SeqCst);
    Ok(())
}

#[used]
#[unsafe(link_section = ".init_array")]
static ATTACH: extern "C" fn(c_int, *const *const c_char) = attach;

/// Runs before `main` in every process that has this library.
extern "C" fn attach(argument_count: c_int, arguments: *const *const c_char) {
    let Some(slot) = std::env::var(SLOT_VARIABLE).ok().and_then(|slot| slot.parse::<usize>().ok()) else {
        return;
    };
    map_world().expect("cannot map the simulation's memory");
    system::set_flag(&world().threads[slot].attached);
    let _turn = Turn::first(slot);
    // SAFETY: glibc passes the arguments of `main` to initializers.
    let argument = |index| unsafe { CStr::from_ptr(*arguments.add(index)) }.to_string_lossy();
    let mut data_option =
        (0..argument_count as usize).map(argument).skip_while(|argument| argument != "--data");
    if let Some(directory) = data_option.nth(1) {
        hooks::assign_machine(directory.as_ref().as_ref());
    }
}
