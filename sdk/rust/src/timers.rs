//! Timers: calls that an object schedules for itself.

use std::rc::Rc;

use crate::host::Host;
use crate::state_error::StateError;
use crate::time_units;
use crate::timer::{Dates, Due, Timer};

/// Timers requested per page. This is the host's maximum.
const PAGE_TIMERS: u32 = 1_000;

/// The timers of the call's key. Each has a name that is unique for that key.
///
/// When a timer is due, the handler is called for the same key with the timer's method and body. The call
/// takes effect exactly once, despite failures, and has the header `shardloom-from`. Like writes to the
/// state, timers are set and cancelled only if the call returns a reply.
///
/// ```
/// use std::time::Duration;
///
/// use shardloom_guest::testing::Shard;
/// use shardloom_guest::{Call, Due, Failure, Reply, State};
///
/// fn seat(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     match call.method() {
///         "hold" => {
///             state.set(call.key(), call.body())?;
///             state.timers().set("release", Due::After(Duration::from_secs(600)), "release", "")?;
///         }
///         "release" => state.delete(call.key())?,
///         _ => return Err(call.no_such_method(&["hold", "release"])),
///     }
///     Ok(Reply::empty())
/// }
///
/// let mut shard = Shard::new(seat);
/// shard.call("12A", "hold", "Ada").unwrap();
/// shard.advance(Duration::from_secs(599));
/// assert_eq!(shard.value("12A").as_deref(), Some(&b"Ada"[..]));
/// shard.advance(Duration::from_secs(1));
/// assert_eq!(shard.value("12A"), None);
/// ```
pub struct Timers<'a> {
    host: &'a Rc<dyn Host>,
}

impl<'a> Timers<'a> {
    pub(crate) fn new(host: &'a Rc<dyn Host>) -> Timers<'a> {
        Timers { host }
    }

    /// Sets a timer, replacing any existing timer with this name.
    ///
    /// # Errors
    /// Fails if the name, due time or key is invalid, or if a limit or the quota is exceeded. The timers are
    /// unchanged on error.
    pub fn set(
        &mut self,
        name: &str,
        due: Due,
        method: &str,
        body: impl AsRef<[u8]>,
    ) -> Result<(), StateError> {
        match due {
            Due::After(duration) | Due::Every(duration) => time_units::check_duration(duration)?,
            Due::At(time_ms) => time_units::check_time_ms(time_ms)?,
        }
        self.host.set_timer(name, due, method, body.as_ref())
    }

    /// Sets a calendar timer, replacing any existing timer with this name.
    ///
    /// # Errors
    /// Same as [`Timers::set`]. Returns [`StateError::Invalid`] for a malformed schedule or an unknown time
    /// zone.
    pub fn repeat(
        &mut self,
        name: &str,
        dates: Dates<'_>,
        method: &str,
        body: impl AsRef<[u8]>,
    ) -> Result<(), StateError> {
        #[cfg(target_arch = "wasm32")]
        return crate::imports::repeat_timer(name, dates, method, body.as_ref());
        #[cfg(not(target_arch = "wasm32"))]
        self.host.repeat_timer(name, dates, method, body.as_ref())
    }

    /// Cancels a timer. Returns false if there is no timer with this name.
    ///
    /// # Errors
    /// Fails if a limit is exceeded. The timers are unchanged on error.
    pub fn cancel(&mut self, name: &str) -> Result<bool, StateError> {
        self.host.cancel_timer(name)
    }

    /// Returns the key's timers, ordered by name.
    pub fn all(&self) -> Vec<Timer> {
        let mut all: Vec<Timer> = Vec::new();
        loop {
            let page = self.host.timers(all.last().map(|last| last.name.as_str()), PAGE_TIMERS);
            if page.is_empty() {
                return all;
            }
            all.extend(page);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::testing::Shard;
    use crate::{Call, Dates, Failure, Reply, State};

    fn nightly(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        if call.method() == "start" {
            let dates = Dates { every: "1 day", first: "2030-03-30 03:00", zone: call.text()? };
            state.timers().repeat("nightly", dates, "report", "due")?;
        }
        Ok(Reply::bytes(call.body().to_vec()))
    }

    #[test]
    fn nightly_timer_follows_daylight_saving() {
        let mut shard = Shard::new(nightly);
        let error = shard.call("k", "start", "Europe/Nowhere").expect_err("there is no such zone");
        assert!(error.text().contains("Europe/Nowhere"), "{error}");
        shard.call("k", "start", "Europe/Berlin").expect("it is set");
        // 2030-03-30 02:00 UTC. The following night is one hour shorter.
        let first = 1_901_066_400_000;
        assert_eq!(shard.timers("k")[0].due_at, Some(first));
        assert_eq!(
            shard.advance(Duration::from_millis(first - shard.now())),
            [Ok(Reply::bytes(b"due".to_vec()))]
        );
        assert_eq!(shard.timers("k")[0].due_at, Some(first + 23 * 3_600_000));
    }
}
