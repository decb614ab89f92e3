//! Guest imports other than plain reads and writes, one function per import. The caller, either a node or the
//! [test host](crate::test_host), only converts types.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use shardloom_protocol::batch::{LARGE_ROWS_BYTES_MAX, ROW_BYTES_MAX};
use shardloom_sharding::timers::{EVERY_MS_MIN, Schedule};

use crate::calendar::{Calendar, CalendarSpec};
use crate::key_layout::{BUCKET_NAME_BYTES_MAX, KeySpace};
use crate::limits::{BODY_BYTES_MAX, MessageSize, Rejection};
use crate::messages::{SentMessage, encode};
use crate::rows::next_key;
use crate::scan::SCAN_ROWS_MAX;
use crate::sql_pages;
use crate::state::StateError;
use crate::timers::{KEY_BYTES_MAX, METHOD_BYTES_MAX, NAME_BYTES_MAX, Timer, TimerName};
use crate::transaction::Transaction;

/// The result of an import. The inner error is returned to the guest. The outer error aborts the call.
pub type ImportResult<T> = Result<Result<T, Rejection>, StateError>;

/// The schedule that a guest requests for a timer. All numbers are milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum TimerSpec<'a> {
    /// Once, after this delay.
    After(u64),
    /// Once, at this Unix time.
    At(u64),
    /// Repeatedly, at this interval.
    Every(u64),
    /// Repeatedly, on a calendar schedule.
    Calendar(CalendarSpec<'a>),
}

/// One page of a bucket's keys.
#[derive(Debug)]
pub struct KeyPage {
    /// The keys, in order.
    pub keys: Vec<String>,
    /// Whether there may be more.
    pub more: bool,
}

/// Returns the key space of a bucket. Fails if the name is too long or reserved.
pub fn bucket(name: &str) -> Result<KeySpace, Rejection> {
    if name == sql_pages::BUCKET {
        return Err(Rejection::Invalid(format!("the bucket {name} is reserved for the SQL database")));
    }
    KeySpace::bucket(name).ok_or_else(|| {
        let bytes = name.len();
        Rejection::TooLarge(format!("the bucket name is {bytes} bytes; the limit is {BUCKET_NAME_BYTES_MAX}"))
    })
}

/// Returns the key space of a bucket, or the plain key space for `None`.
pub fn key_space(bucket_name: Option<&str>) -> Result<KeySpace, Rejection> {
    bucket_name.map_or_else(|| Ok(KeySpace::plain()), bucket)
}

impl Transaction {
    /// Writes a value that expires at `time`, into a bucket or into the plain state.
    pub fn set_expiring(
        &mut self,
        into: Option<&str>,
        key: &[u8],
        value: Vec<u8>,
        time: u64,
    ) -> ImportResult<()> {
        if into.is_some() && str::from_utf8(key).is_err() {
            return Ok(Err(Rejection::Invalid("a key in a bucket must be valid UTF-8".into())));
        }
        match key_space(into) {
            Ok(space) => self.set_until(&space, key, value, time),
            Err(rejection) => Ok(Err(rejection)),
        }
    }

    /// Returns one page of a bucket's keys after `last`.
    pub fn keys(&self, bucket: &KeySpace, last: Option<&str>) -> Result<KeyPage, StateError> {
        let start = last.map(|last| next_key(last.as_bytes())).unwrap_or_default();
        let page = self.scan_keys(bucket, &start, SCAN_ROWS_MAX)?;
        let keys = page.rows.into_iter().map(|(key, _)| decode_utf8(key, "a key in a bucket"));
        Ok(KeyPage { keys: keys.collect::<Result<_, _>>()?, more: !page.complete })
    }

    /// Adds to a number that is stored as decimal text.
    pub fn add<N: Default + Display + FromStr>(
        &mut self,
        bucket: &KeySpace,
        key: &str,
        add: impl FnOnce(N) -> Option<N>,
    ) -> ImportResult<N> {
        let invalid = |message: &str| Ok(Err(Rejection::Invalid(message.to_owned())));
        let number = match self.get(bucket, key.as_bytes())? {
            None => Some(N::default()),
            Some(value) => str::from_utf8(&value).ok().and_then(|text| text.parse().ok()),
        };
        let Some(number) = number else {
            return invalid("the stored value is not a decimal integer in the supported range");
        };
        let Some(sum) = add(number) else { return invalid("the sum would overflow 64 bits") };
        Ok(self.set(bucket, key.as_bytes(), sum.to_string().into_bytes())?.map(|()| sum))
    }

    /// Sets a timer of the call's key, replacing any timer of the same name.
    pub fn set_timer(
        &mut self,
        TimerName { key, name }: TimerName<'_>,
        due: TimerSpec<'_>,
        now: u64,
        method: String,
        body: Bytes,
    ) -> ImportResult<()> {
        let validation = check_timer_key(key).and(check_name(name)).and(check_method("timer", &method));
        let timer = match validation.and_then(|()| build_timer(due, now, method, body)) {
            Ok(timer) => timer,
            Err(message) => return Ok(Err(Rejection::Invalid(message))),
        };
        if timer.body.len() > BODY_BYTES_MAX as usize {
            let bytes = timer.body.len();
            let message = format!("the body is {bytes} bytes; the limit for a timer is {BODY_BYTES_MAX}");
            return Ok(Err(Rejection::TooLarge(message)));
        }
        self.set_record(&KeySpace::timers(key), name.as_bytes(), timer.encode()?, &timer.body)
    }

    /// Removes a timer of the call's key. Returns whether it existed.
    pub fn cancel_timer(&mut self, TimerName { key, name }: TimerName<'_>) -> ImportResult<bool> {
        let space = KeySpace::timers(key);
        if check_timer_key(key).and(check_name(name)).is_err() || self.get(&space, name.as_bytes())?.is_none()
        {
            return Ok(Ok(false));
        }
        Ok(self.delete(&space, name.as_bytes())?.map(|()| true))
    }

    /// Returns one page of the timers of the call's key, with their names, starting after `last`.
    pub fn timers(
        &self,
        key: &str,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Vec<(String, Timer)>, StateError> {
        if check_timer_key(key).is_err() {
            return Ok(Vec::new());
        }
        // Skip internal timers, whose names start with a control character.
        let first = Bytes::from_static(b" ");
        let start = last.map_or_else(Bytes::new, |last| next_key(last.as_bytes())).max(first);
        let page = self.scan(&KeySpace::timers(key), &start, None, limit)?;
        page.rows
            .into_iter()
            .map(|(name, row)| Ok((decode_utf8(name, "a timer name")?, Timer::decode(&row)?)))
            .collect()
    }

    /// Requests the [erasure](crate::erasure) of the call's object once the call has replied.
    pub fn erase(&mut self, key: &str) -> ImportResult<()> {
        if !self.view.is_object() {
            let message = "erasing requires --state-scope object, but this workload uses shard scope: \
                         delete the key's rows individually";
            // This is the only case of `store-error` that carries a message.
            return Ok(Err(Rejection::TooLarge(message.into())));
        }
        self.set_record(&KeySpace::erased(), key.as_bytes(), Vec::new(), &[])
    }

    /// Sends a message to a workload. `known` is the control log index as of which sending is permitted, or
    /// the reason why it is not.
    pub fn send(
        &mut self,
        workload: &str,
        mut sent_message: SentMessage,
        known: Result<u64, String>,
    ) -> ImportResult<()> {
        let keys = check_key("the message's key", &sent_message.to, "messages");
        let keys = keys.and(check_key("the call's key", &sent_message.from, "messages"));
        let validation = keys.and(check_method("message", &sent_message.method)).map_err(Rejection::Invalid);
        sent_message.known = match validation.and(known.map_err(Rejection::NotGranted)) {
            Ok(known) => known,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let SentMessage { to, method, body, .. } = &sent_message;
        let size = MessageSize { workload, key: to, method, body_bytes: body.len() };
        if let Err(rejection) = size.check() {
            return Ok(Err(rejection));
        }
        let row = encode(&sent_message)?;
        let large_rows_bytes = self.large_rows_bytes + if row.len() > ROW_BYTES_MAX { row.len() } else { 0 };
        if large_rows_bytes > LARGE_ROWS_BYTES_MAX {
            return Ok(Err(size.rejection(&format!(
                "one call's messages of over {ROW_BYTES_MAX} bytes may total {LARGE_ROWS_BYTES_MAX}: send \
                 them from several calls"
            ))));
        }
        let result = self.set_record(&KeySpace::outbox(workload), &self.sent.to_be_bytes(), row, body)?;
        if result.is_ok() {
            self.sent += 1;
            self.large_rows_bytes = large_rows_bytes;
        }
        Ok(result)
    }
}

fn decode_utf8(bytes: Bytes, label: &str) -> Result<String, StateError> {
    String::from_utf8(bytes.into())
        .map_err(|_| StateError::new(format!("corrupt state: {label} is not valid UTF-8")))
}

fn build_timer(due: TimerSpec<'_>, now: u64, method: String, body: Bytes) -> Result<Timer, String> {
    let schedule = match due {
        TimerSpec::After(ms) => Schedule::once(now.saturating_add(ms)),
        TimerSpec::At(time) => Schedule::once(time),
        TimerSpec::Every(ms) if ms < EVERY_MS_MIN => {
            return Err(format!("a timer interval must be at least {EVERY_MS_MIN} ms, got {ms} ms"));
        }
        TimerSpec::Every(ms) => Schedule::repeated(now, ms),
        TimerSpec::Calendar(dates) => {
            let timer = Timer::with_calendar(Calendar::new(dates, now)?, now, method, body);
            return timer.ok_or_else(|| "the schedule has no due time before the year 10000".into());
        }
    };
    Ok(Timer::new(schedule, method, body))
}

/// Checks that a key can have timers.
fn check_timer_key(key: &str) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!(
            "the call's key is {} bytes; timers require a key of at most {KEY_BYTES_MAX} bytes",
            key.len()
        ));
    }
    if key.contains('\0') {
        return Err("the call's key contains a zero byte; timers do not support such keys".into());
    }
    Ok(())
}

/// Checks that a key can have messages, queries or subscribers.
pub(crate) fn check_key(label: &str, key: &str, feature: &str) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        let bytes = key.len();
        return Err(format!(
            "{label} is {bytes} bytes; {feature} require a key of at most {KEY_BYTES_MAX} bytes"
        ));
    }
    if key.contains('\0') {
        return Err(format!("{label} contains a zero byte; {feature} do not support such keys"));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), String> {
    match name.len() {
        // The name is passed in a header.
        1..=NAME_BYTES_MAX if !name.contains(char::is_control) => Ok(()),
        1..=NAME_BYTES_MAX => Err("a timer name must not contain control characters".into()),
        bytes => Err(format!("a timer name must be 1 to {NAME_BYTES_MAX} bytes, got {bytes}")),
    }
}

pub(crate) fn check_method(subject: &str, method: &str) -> Result<(), String> {
    match method.len() {
        0..=METHOD_BYTES_MAX => Ok(()),
        bytes => {
            Err(format!("the method of a {subject} must be at most {METHOD_BYTES_MAX} bytes, got {bytes}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_names_and_keys() {
        assert!(check_name("tea").is_ok() && check_name(&"n".repeat(NAME_BYTES_MAX)).is_ok());
        assert!(["", "a\0b", &"n".repeat(NAME_BYTES_MAX + 1)].map(check_name).iter().all(Result::is_err));
        assert!(check_timer_key("").is_ok() && check_timer_key(&"k".repeat(KEY_BYTES_MAX)).is_ok());
        assert!(["a\0b", &"k".repeat(KEY_BYTES_MAX + 1)].map(check_timer_key).iter().all(Result::is_err));
    }
}
