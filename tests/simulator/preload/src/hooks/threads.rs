//! Threads, futexes and random bytes.

use std::sync::LazyLock;
use std::{io, ptr};

use libc::{c_int, c_long, c_uint, c_void, pthread_attr_t, pthread_t, timespec};

use super::clocks;
use crate::scheduler::{self, Turn};
use crate::system::{check, fail};
use crate::world::{Event, NEVER, world};

/// The number of CPUs that every process sees.
const CPUS: usize = 2;
/// The number of rounds in which glibc runs the destructors of thread-specific data.
const DESTRUCTOR_ROUNDS: usize = 4;

type ThreadMain = extern "C" fn(*mut c_void) -> *mut c_void;

/// Its destructor ends a thread's last turn.
static EXIT_KEY: LazyLock<libc::pthread_key_t> = LazyLock::new(|| {
    let mut key = 0;
    // SAFETY: the pointer refers to a key.
    unsafe { libc::pthread_key_create(&mut key, Some(exit_thread)) };
    key
});

struct ThreadStart {
    main: ThreadMain,
    argument: *mut c_void,
    slot: usize,
}

hooks! {
    fn pthread_create(
        turn,
        handle: *mut pthread_t,
        attributes: *const pthread_attr_t,
        main: ThreadMain,
        argument: *mut c_void,
    ) -> c_int {
        let slot = scheduler::free_slot();
        let start = Box::into_raw(Box::new(ThreadStart { main, argument, slot }));
        let error = libc::pthread_create(handle, attributes, run_thread, start.cast());
        if error == 0 {
            scheduler::add_thread(slot, turn.process()).handle.set(*handle as usize);
        }
        Ok(error)
    }

    fn pthread_join(turn, handle: pthread_t, result: *mut *mut c_void) -> c_int {
        if world().threads_of(turn.process()).any(|thread| thread.handle.get() == handle as usize) {
            turn.wait(Event::ThreadExit(handle as usize), NEVER);
        }
        Ok(libc::pthread_join(handle, result))
    }

    fn sched_yield(turn) -> c_int {
        turn.sleep(0);
        Ok(0)
    }

    fn sched_getaffinity(_turn, _process: c_int, size: usize, set: *mut u8) -> c_int {
        set.write_bytes(0, size);
        set.write((1 << CPUS) - 1);
        Ok(0)
    }

    fn getrandom(_turn, buffer: *mut u8, length: usize, _flags: c_uint) -> isize {
        Ok(fill_random(buffer, length))
    }

    // Linux passes variadic integer arguments like ordinary ones.
    fn syscall(turn, number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        match number {
            libc::SYS_getrandom => Ok(fill_random(a as _, b) as c_long),
            libc::SYS_futex => futex(&turn, a as _, b as c_int, c as u32, d as _),
            _ => check(libc::syscall(number, a, b, c, d, e, f)),
        }
    }
}

unsafe fn fill_random(buffer: *mut u8, length: usize) -> isize {
    // SAFETY: the caller's buffer has this length.
    (0..length).for_each(|index| unsafe { buffer.add(index).write(world().entropy.next_u64() as u8) });
    length as isize
}

unsafe fn futex(
    turn: &Turn,
    word: *const u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> io::Result<c_long> {
    let event = Event::Futex(word as usize);
    match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => {
            let count = turn.notify(event, value as usize);
            turn.maybe_preempt();
            Ok(count as c_long)
        }
        operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
            // SAFETY: a wait takes a valid word, and a timeout or null.
            let (current, timeout) = unsafe { (word.read_volatile(), timeout.as_ref()) };
            if current != value {
                return fail(libc::EAGAIN);
            }
            let deadline =
                timeout.map_or(NEVER, |time| clocks::deadline(time, operation != libc::FUTEX_WAIT));
            if turn.wait(event, deadline) { Ok(0) } else { fail(libc::ETIMEDOUT) }
        }
        other => panic!("futex operation {other} is not simulated"),
    }
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has passed this box. It is freed during the thread's turn.
    let start = unsafe { Box::from_raw(start.cast::<ThreadStart>()) };
    drop(Turn::first(start.slot));
    set_exit_round(1);
    (start.main)(start.argument)
}

/// Postpones itself to the last round, so that the program's destructors are still simulated.
extern "C" fn exit_thread(round: *mut c_void) {
    if round.addr() < DESTRUCTOR_ROUNDS {
        set_exit_round(round.addr() + 1);
    } else if let Some(turn) = Turn::enter() {
        turn.exit();
    }
}

fn set_exit_round(round: usize) {
    // SAFETY: the key exists, and its value is never dereferenced.
    unsafe { libc::pthread_setspecific(*EXIT_KEY, ptr::without_provenance(round)) };
}
