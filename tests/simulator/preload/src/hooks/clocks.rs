//! Clocks, file times and sleeps.

use libc::{c_char, c_int, c_uint, clockid_t, timespec};

use super::machine::LocalMachine;
use crate::scheduler::Turn;
use crate::system::check;
use crate::world::{Effect, Event, SECOND, world};

/// The wall clock at the start of a run, 2026-01-01.
const START_TIME: u64 = 1_767_225_600 * SECOND;
/// The modification time of every file. No run lasts until then, so no file is deleted for its age.
const FILE_TIME: u64 = START_TIME + 86_400 * SECOND;
/// The monotonic clock of machine 0 after its boot. Other machines have multiples of it.
const INITIAL_UPTIME: u64 = 100 * SECOND;
/// The time that a clock read takes, so that no two reads are equal.
const READ_TIME: u64 = 200;

hooks! {
    fn clock_gettime(turn, clock: clockid_t, time: *mut timespec) -> c_int {
        time.write(read(&turn, clock));
        Ok(0)
    }

    fn statx(_turn, fd: c_int, path: *const c_char, flags: c_int, mask: c_uint, status: *mut libc::statx) -> c_int {
        check(libc::statx(fd, path, flags, mask, status))?;
        (*status).stx_mtime.tv_sec = (FILE_TIME / SECOND) as _;
        (*status).stx_mtime.tv_nsec = 0;
        Ok(0)
    }

    fn clock_nanosleep(turn, _clock: clockid_t, flags: c_int, time: &timespec, _left: usize) -> c_int {
        turn.wait(Event::None, deadline(time, flags & libc::TIMER_ABSTIME != 0));
        Ok(0)
    }

    fn nanosleep(turn, time: &timespec, _left: usize) -> c_int {
        turn.wait(Event::None, deadline(time, false));
        Ok(0)
    }
}

fn read(turn: &Turn, clock: clockid_t) -> timespec {
    let now = world().advance(READ_TIME);
    turn.thread().cpu_time.update(|time| time + READ_TIME);
    let time = match clock {
        libc::CLOCK_THREAD_CPUTIME_ID => turn.thread().cpu_time.get(),
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            let offset = LocalMachine::get().map_or(0, |machine| machine.state().wall_clock_offset.get());
            if offset != 0 {
                world().count(Effect::WrongTimeRead);
            }
            (START_TIME + now).saturating_add_signed(offset)
        }
        _ => monotonic(),
    };
    timespec { tv_sec: (time / SECOND) as _, tv_nsec: (time % SECOND) as _ }
}

fn monotonic() -> u64 {
    let (index, booted_at) =
        LocalMachine::get().map_or((0, 0), |machine| (machine.index, machine.state().booted_at.get()));
    INITIAL_UPTIME * (index as u64 + 1) + world().now.get() - booted_at
}

/// Converts a duration, or a time on this machine's monotonic clock, to a time of the run.
pub(super) fn deadline(time: &timespec, is_absolute: bool) -> u64 {
    let time = (time.tv_sec as u64).saturating_mul(SECOND).saturating_add(time.tv_nsec as u64);
    world().now.get().saturating_add(if is_absolute { time.saturating_sub(monotonic()) } else { time })
}
