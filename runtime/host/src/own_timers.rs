//! `shardloom:shard/timers` and `calendar`: the [timers](shardloom_objects::timers) of the call's key, as the guest has them.

use shardloom_objects::bounds::Refused;
use shardloom_objects::calendar::Dates;
use shardloom_objects::call::Due;
use shardloom_objects::timers::{Timer, TimerName};

use crate::bindings::shard_handler::shardloom::shard::{calendar, timers as wit};
use crate::guest::Guest;
use crate::stage::Closed;
use wit::TimerError;

impl wit::Host for Guest {
    fn set(
        &mut self,
        name: String,
        due: wit::Due,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<(), TimerError>> {
        let due = match due {
            wit::Due::After(ms) => Due::After(ms),
            wit::Due::At(time) => Due::At(time),
            wit::Due::Every(ms) => Due::Every(ms),
        };
        let (name, when) = (TimerName { key: &self.key, name: &name }, (due, self.clock.now()));
        Ok(taken(self.stage.within(|call| call.set_timer(name, when, method, body.into()))?))
    }

    fn cancel(&mut self, name: String) -> wasmtime::Result<Result<bool, TimerError>> {
        Ok(taken(self.stage.within(|call| call.cancel_timer(TimerName { key: &self.key, name: &name }))?))
    }

    fn list(&mut self, last: Option<String>, limit: u32) -> wasmtime::Result<Vec<wit::Timer>> {
        let page = self.stage.within(|call| call.timers(&self.key, last.as_deref(), limit as usize))??;
        let shown = |(name, Timer { schedule, method, body, .. })| wit::Timer {
            name,
            due_at: schedule.due,
            every: schedule.every,
            method,
            body: body.into(),
        };
        Ok(page.into_iter().map(shown).collect())
    }
}

impl calendar::Host for Guest {
    fn repeat(
        &mut self,
        name: String,
        dates: calendar::Dates,
        method: String,
        body: Vec<u8>,
    ) -> wasmtime::Result<Result<(), TimerError>> {
        let due = Due::Dates(Dates { every: &dates.every, first: &dates.first, zone: &dates.zone });
        let (name, when) = (TimerName { key: &self.key, name: &name }, (due, self.clock.now()));
        Ok(taken(self.stage.within(|call| call.set_timer(name, when, method, body.into()))?))
    }
}

fn taken<T>(result: Result<Result<T, Refused>, Closed>) -> Result<T, TimerError> {
    result.map_err(|Closed| TimerError::Closed)?.map_err(|refused| match refused {
        Refused::Invalid(words) | Refused::NotGranted(words) => TimerError::Invalid(words),
        Refused::TooLarge(words) => TimerError::TooLarge(words),
        Refused::Quota(_) => TimerError::QuotaExceeded,
    })
}
