//! `shardloom:shard/timers`: the [timers](shardloom_objects::timers) of the call's key, as the guest has them.

use bytes::Bytes;
use shardloom_objects::StateError;
use shardloom_objects::key_layout::Space;
use shardloom_objects::timers::{KEY_BYTES_MAX, METHOD_BYTES_MAX, NAME_BYTES_MAX, Timer};
use shardloom_sharding::timers::{EVERY_MS_MIN, Schedule};

use crate::bindings::shard_handler::shardloom::shard::timers as wit;
use crate::guest::Guest;
use crate::stage::Closed;
use crate::transaction::{Refused, after};
use wit::{Due, TimerError};

/// Whether the key can have timers.
fn check_key(key: &str) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!(
            "the call's key has {} bytes; one with timers has at most {KEY_BYTES_MAX}",
            key.len()
        ));
    }
    if key.contains('\0') {
        return Err("the call's key has a zero byte: it can have no timers".into());
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), String> {
    match name.len() {
        // It is told in a header.
        1..=NAME_BYTES_MAX if !name.contains(char::is_control) => Ok(()),
        1..=NAME_BYTES_MAX => Err("the name of a timer has no control characters".into()),
        bytes => Err(format!("the name of a timer has 1 to {NAME_BYTES_MAX} bytes, and this one {bytes}")),
    }
}

fn check_method(method: &str) -> Result<(), String> {
    match method.len() {
        0..=METHOD_BYTES_MAX => Ok(()),
        bytes => {
            Err(format!("the method of a timer has at most {METHOD_BYTES_MAX} bytes, and this one {bytes}"))
        }
    }
}

fn schedule(due: &Due, now: u64) -> Result<Schedule, String> {
    match due {
        Due::After(ms) => Ok(Schedule::once(now.saturating_add(*ms))),
        Due::At(time) => Ok(Schedule::once(*time)),
        Due::Every(ms) if *ms < EVERY_MS_MIN => {
            Err(format!("a timer runs every {EVERY_MS_MIN} ms at most, and not every {ms}"))
        }
        Due::Every(ms) => Ok(Schedule::repeated(now, *ms)),
    }
}

impl wit::Host for Guest {
    fn set(
        &mut self,
        name: String,
        due: Due,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<(), TimerError>> {
        let checked =
            check_key(&self.key).and_then(|()| check_name(&name)).and_then(|()| check_method(&method));
        let schedule = checked.and_then(|()| {
            // A clock that nobody asks is not read.
            schedule(&due, if matches!(due, Due::At(_)) { 0 } else { self.clock.now() })
        });
        let schedule = match schedule {
            Ok(schedule) => schedule,
            Err(words) => return Ok(Err(TimerError::Invalid(words))),
        };
        let timer = Timer::new(schedule, method, body.into());
        let (row, space) = (timer.encode()?, Space::timers(&self.key));
        let set = self
            .stage
            .within(|transaction| transaction.set_around(&space, name.as_bytes(), row, &timer.body))?;
        Ok(match set {
            Ok(taken) => taken.map_err(TimerError::from),
            Err(Closed) => Err(TimerError::Closed),
        })
    }

    fn cancel(&mut self, name: String) -> wasmtime::Result<Result<bool, TimerError>> {
        if check_key(&self.key).is_err() || check_name(&name).is_err() {
            return Ok(Ok(false));
        }
        let space = Space::timers(&self.key);
        let cancelled = self.stage.within(|transaction| {
            if transaction.get(&space, name.as_bytes())?.is_none() {
                return Ok(Ok(false));
            }
            Ok(transaction.delete(&space, name.as_bytes())?.map(|()| true))
        })?;
        Ok(match cancelled {
            Ok(cancelled) => cancelled.map_err(TimerError::from),
            Err(Closed) => Err(TimerError::Closed),
        })
    }

    fn list(&mut self, last: Option<String>, limit: u32) -> wasmtime::Result<Vec<wit::Timer>> {
        if check_key(&self.key).is_err() {
            return Ok(Vec::new());
        }
        let space = Space::timers(&self.key);
        // Names of the host's own begin with a control character.
        let first = Bytes::from_static(b" ");
        let start = last.map_or_else(Bytes::new, |last| after(last.as_bytes())).max(first);
        let page =
            self.stage.within(|transaction| transaction.scan(&space, &start, None, limit as usize))??;
        let timers = page.rows.into_iter().map(|(name, row)| {
            let Timer { schedule, method, body, .. } = Timer::decode(&row)?;
            let name =
                String::from_utf8(name.into()).map_err(|_| StateError::new("a timer's name is not text"))?;
            Ok(wit::Timer { name, due_at: schedule.due, every: schedule.every, method, body: body.into() })
        });
        Ok(timers.collect::<Result<_, StateError>>()?)
    }
}

impl From<Refused> for TimerError {
    fn from(refused: Refused) -> TimerError {
        match refused {
            Refused::TooLarge(words) => TimerError::TooLarge(words),
            Refused::Quota(_) => TimerError::QuotaExceeded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_keys_that_cannot_be_are_refused() {
        assert!(check_name("tea").is_ok() && check_name(&"n".repeat(NAME_BYTES_MAX)).is_ok());
        assert!(["", "a\0b", &"n".repeat(NAME_BYTES_MAX + 1)].map(check_name).iter().all(Result::is_err));
        assert!(check_key("").is_ok() && check_key(&"k".repeat(KEY_BYTES_MAX)).is_ok());
        assert!(["a\0b", &"k".repeat(KEY_BYTES_MAX + 1)].map(check_key).iter().all(Result::is_err));
    }
}
