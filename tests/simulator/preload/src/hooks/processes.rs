//! Child processes and signals.

use std::ffi::{CStr, CString};
use std::{io, ptr};

use libc::{c_char, c_int, pid_t};

use crate::scheduler;
use crate::system::{self, check};
use crate::world::{Effect, Event, NEVER, world};

/// Passes the slot of its first thread to a new process.
pub(crate) const SLOT_VARIABLE: &str = "SIMULATOR_SLOT";
/// The path from which child processes load this library.
pub const LIBRARY_PATH: &str = "/dev/shm/preload.so";
/// The first argument of a node's compiler process. The simulator's own program runs in its place, and
/// answers from a cache.
pub const COMPILE_ARGUMENT: &str = "__compile";
const SIMULATOR_PROGRAM: &CStr = c"/proc/1/exe";

hooks! {
    fn posix_spawnp(
        _turn,
        child: *mut pid_t,
        program: *const c_char,
        actions: *const libc::posix_spawn_file_actions_t,
        attributes: *const libc::posix_spawnattr_t,
        arguments: *const *mut c_char,
        environment: *const *mut c_char,
    ) -> c_int {
        let command = strings(arguments).nth(1).map(CStr::to_bytes);
        let (program, library) = match command == Some(COMPILE_ARGUMENT.as_bytes()) {
            true => (SIMULATOR_PROGRAM.as_ptr(), ""),
            false => (program, LIBRARY_PATH),
        };
        let slot = scheduler::free_slot();
        let variables = child_environment(strings(environment), slot, library)?;
        let pointers = variables.iter().map(|variable| variable.as_ptr().cast_mut());
        let environment = Vec::from_iter(pointers.chain([ptr::null_mut()]));
        let error = libc::posix_spawnp(child, program, actions, attributes, arguments, environment.as_ptr());
        if error == 0 {
            // Until its program is loaded, the child may hold this process's descriptors open.
            system::take_flag(&scheduler::add_thread(slot, *child).attached);
        }
        Ok(error)
    }

    fn fork(_turn) -> pid_t {
        // Both processes would have the turn.
        system::fail(libc::ENOSYS)
    }

    fn waitpid(turn, child: pid_t, status: *mut c_int, options: c_int) -> pid_t {
        loop {
            let result = check(libc::waitpid(child, status, options | libc::WNOHANG))?;
            if result != 0 || options & libc::WNOHANG != 0 {
                return Ok(result);
            }
            turn.wait(Event::ProcessExit, NEVER);
        }
    }

    fn kill(_turn, process: pid_t, signal: c_int) -> c_int {
        send_signal(process, signal);
        Ok(0)
    }
}

/// Iterates over a list of C strings that ends with a null pointer.
unsafe fn strings<'a>(list: *const *mut c_char) -> impl Iterator<Item = &'a CStr> {
    // SAFETY: the iteration stops at the end of the list.
    (0..).map_while(move |index| unsafe { (*list.add(index)).as_ref().map(|text| CStr::from_ptr(text)) })
}

fn child_environment<'a>(
    requested: impl Iterator<Item = &'a CStr>,
    slot: usize,
    library: &str,
) -> io::Result<Vec<CString>> {
    let mut variables: Vec<CString> = requested.map(CStr::to_owned).collect();
    for (name, value) in [(SLOT_VARIABLE, slot.to_string().as_str()), ("LD_PRELOAD", library)] {
        variables.retain(|variable| !variable.as_bytes().starts_with(name.as_bytes()));
        variables.push(CString::new(format!("{name}={value}"))?);
    }
    Ok(variables)
}

/// Sends a signal to a simulated process. Does nothing if there is no such process.
pub fn send_signal(process: pid_t, signal: c_int) {
    let world = world();
    let Some(first_thread) = world.threads_of(process).next().filter(|_| process > 0) else { return };
    match signal {
        libc::SIGKILL => scheduler::unsimulated(|| {
            // SAFETY: this call takes no pointers.
            unsafe { libc::kill(process, signal) };
            while !system::has_exited(process, -1) {}
            scheduler::remove_process(process);
        }),
        libc::SIGSTOP => world.threads_of(process).for_each(|thread| thread.paused.set(true)),
        libc::SIGCONT => {
            for thread in world.threads_of(process) {
                if thread.paused.take() && thread.deadline.get() < world.now.get() {
                    world.count(Effect::DeadlineMissed);
                }
            }
        }
        // A handler may run only in a turn of its own process.
        _ => {
            first_thread.signal.set(signal);
            first_thread.deadline.set(0);
        }
    }
}
