//! Calls that a workload makes to itself, later.

use std::rc::Rc;

use crate::host::Host;
use crate::state_error::StateError;
use crate::timer::{Dates, Due, Timer};

/// Timers that one page is asked for: as many as a host gives.
const PAGE_TIMERS: u32 = 1_000;

/// The timers of the call's key. Each has a name there.
///
/// When a timer is due, the handler is called with its method and body, for the same key: once in effect, whatever fails
/// meanwhile. Such a call has the header `shardloom-from`. Like what is written to the state, timers are set and cancelled only
/// if the call answers with a reply.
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

    /// Sets a timer, in place of the one that the key may have under this name.
    ///
    /// # Errors
    /// The name, the date or the key cannot be, or something is over a bound or the quota; the timers are as before then.
    pub fn set(
        &mut self,
        name: &str,
        due: Due,
        method: &str,
        body: impl AsRef<[u8]>,
    ) -> Result<(), StateError> {
        self.host.set_timer(name, due, method, body.as_ref())
    }

    /// Sets a timer that goes by the calendar, in place of the one that the key may have under this name.
    ///
    /// # Errors
    /// As [`Timers::set`]; dates that cannot be read and an unknown zone are [`StateError::Invalid`].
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

    /// Removes a timer; false where there is none of this name.
    ///
    /// # Errors
    /// Over a bound; the timers are as before then.
    pub fn cancel(&mut self, name: &str) -> Result<bool, StateError> {
        self.host.cancel_timer(name)
    }

    /// The key's timers, by name.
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
    fn a_nightly_timer_keeps_its_hour_through_daylight_saving() {
        let mut shard = Shard::new(nightly);
        let refused = shard.call("k", "start", "Europe/Nowhere").expect_err("there is no such zone");
        assert!(refused.text().contains("Europe/Nowhere"), "{refused}");
        shard.call("k", "start", "Europe/Berlin").expect("it is set");
        // 2030-03-30 02:00 UTC. The night after it is an hour short.
        let first = 1_901_066_400_000;
        assert_eq!(shard.timers("k")[0].due_at, Some(first));
        assert_eq!(
            shard.advance(Duration::from_millis(first - shard.now())),
            [Ok(Reply::bytes(b"due".to_vec()))]
        );
        assert_eq!(shard.timers("k")[0].due_at, Some(first + 23 * 3_600_000));
    }
}
