//! `shardloom:shard/timers` and `calendar`: manages the [timers](shardloom_objects::timers) of the current
//! call's key.

use shardloom_objects::calendar::CalendarSpec;
use shardloom_objects::call::TimerSpec;
use shardloom_objects::limits::Rejection;
use shardloom_objects::timers::{Timer, TimerName};

use crate::bindings::shard_handler::shardloom::shard::{calendar, timers as wit};
use crate::guest::Guest;
use crate::transaction_slot::TransactionClosed;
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
            wit::Due::After(ms) => TimerSpec::After(ms),
            wit::Due::At(time) => TimerSpec::At(time),
            wit::Due::Every(ms) => TimerSpec::Every(ms),
        };
        let (name, now) = (TimerName { key: &self.key, name: &name }, self.clock.now());
        Ok(to_timer_result(
            self.transaction.with(|call| call.set_timer(name, due, now, method, body.into()))?,
        ))
    }

    fn cancel(&mut self, name: String) -> wasmtime::Result<Result<bool, TimerError>> {
        Ok(to_timer_result(
            self.transaction.with(|call| call.cancel_timer(TimerName { key: &self.key, name: &name }))?,
        ))
    }

    fn list(&mut self, last: Option<String>, limit: u32) -> wasmtime::Result<Vec<wit::Timer>> {
        let page =
            self.transaction.with(|call| call.timers(&self.key, last.as_deref(), limit as usize))??;
        let to_wit = |(name, Timer { schedule, method, body, .. })| wit::Timer {
            name,
            due_at: schedule.due,
            every: schedule.every,
            method,
            body: body.into(),
        };
        Ok(page.into_iter().map(to_wit).collect())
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
        let due =
            TimerSpec::Calendar(CalendarSpec { every: &dates.every, first: &dates.first, zone: &dates.zone });
        let (name, now) = (TimerName { key: &self.key, name: &name }, self.clock.now());
        Ok(to_timer_result(
            self.transaction.with(|call| call.set_timer(name, due, now, method, body.into()))?,
        ))
    }
}

fn to_timer_result<T>(result: Result<Result<T, Rejection>, TransactionClosed>) -> Result<T, TimerError> {
    result.map_err(|TransactionClosed| TimerError::Closed)?.map_err(|rejection| match rejection {
        Rejection::Invalid(message) | Rejection::NotGranted(message) => TimerError::Invalid(message),
        Rejection::TooLarge(message) => TimerError::TooLarge(message),
        Rejection::Quota(_) | Rejection::ObjectQuota(_) => TimerError::QuotaExceeded,
    })
}
