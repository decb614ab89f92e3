//! Tests a class or a handler without a cluster. The test host, `shardloom test-host`, simulates one shard
//! with the same rules as a node.
//!
//! In reading order: [`World`] tests a class, with a [`TestSocket`] for each WebSocket, and `session` runs
//! its requests. [`Shard`] tests a handler, [`Bounds`] holds a call's limits, and [`Told`] is a notification
//! to subscribers. `host` forwards the handler's imports to the test host process, `sql` does the same
//! for statements, and `pipe` is the connection to that process. `query_mocks` mocks other workloads, and
//! `http_mocks` mocks servers.

mod host;
mod http_mocks;
mod limits;
mod notification;
mod pipe;
mod query_mocks;
mod session;
mod sql;
mod test_socket;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

pub use http_mocks::{MockResponse, SentRequest};
pub use limits::Bounds;
pub use notification::{Told, ToldKind};
pub use test_socket::TestSocket;
#[doc(hidden)]
pub use world::ObjectHandle;
pub use world::{Object, Testable, World};

use crate::call::{QUERY_HEADER, Request};
use crate::class::RESIDENT_HEADER;
use crate::host::{Host, Level, Place, Row};
use crate::sender::{HEADER, Sender};
use crate::sql::host::with_host;
use crate::timer::Timer;
use crate::{AskError, Failure, Handler, Reply};
use host::TestHost;
use pipe::{ResponseValues, text};

/// A line that a handler logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The severity.
    pub level: Level,
    /// Free text for grouping lines.
    pub context: String,
    /// The log message.
    pub message: String,
}

/// A message that a call sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The sending object.
    pub from: Sender,
    /// The target workload.
    pub workload: String,
    /// The target key.
    pub key: String,
    /// The method to call.
    pub method: String,
    /// The body of the call.
    pub body: Vec<u8>,
}

/// A simulated shard that runs one handler.
///
/// As on a node, each call is a transaction, scans are ordered and paged, and writes and replies have limits.
/// The name, scope, limits, grants and settings come from the project's `shardloom.toml`. Unlike on a node,
/// run time, memory and log rate are unlimited.
///
/// ```
/// use shardloom_guest::testing::Shard;
/// use shardloom_guest::{Call, Failure, Reply, State};
///
/// fn greet(call: &Call, state: &mut State) -> Result<Reply, Failure> {
///     state.set(call.key(), "greeted")?;
///     let greeting = call.config("greeting").ok_or_else(|| Failure::failed("no greeting is set"))?;
///     Ok(Reply::text(format!("{greeting}, {}", call.key())))
/// }
///
/// let mut shard = Shard::new(greet);
/// assert_eq!(shard.call("Ada", "", ""), Err(Failure::failed("no greeting is set")));
/// assert_eq!(shard.value("Ada"), None); // a failed call's writes are rolled back
///
/// let mut shard = Shard::new(greet).with_config("greeting", "Hello");
/// assert_eq!(shard.call("Ada", "", "").unwrap().body, b"Hello, Ada");
/// assert_eq!(shard.value("Ada").as_deref(), Some(&b"greeted"[..]));
/// ```
#[derive(Debug)]
pub struct Shard {
    host: Rc<TestHost>,
    /// Limits set by the test. If `None`, writes use the project's limits.
    limits: Option<Bounds>,
    /// Set for a resident class.
    is_resident: bool,
}

impl Shard {
    /// Creates an empty shard.
    pub fn new(handler: Handler) -> Shard {
        Shard { host: Rc::new(TestHost::start(handler)), limits: None, is_resident: false }
    }

    /// Adds a setting, like `shardloom deploy --config`.
    #[must_use]
    pub fn with_config(self, key: &str, value: &str) -> Shard {
        self.host.config.borrow_mut().insert(key.to_owned(), value.to_owned());
        self
    }

    /// Changes the [`Place`] that the handler sees.
    #[must_use]
    pub fn at(self, change: impl FnOnce(&mut Place)) -> Shard {
        change(&mut self.host.place.borrow_mut());
        self.host.command("name", &[&self.host.place().workload]);
        self
    }

    /// Overrides the limits.
    #[must_use]
    pub fn with_bounds(mut self, limits: Bounds) -> Shard {
        self.limits = Some(limits);
        self.set_write_limits(self.limits);
        self
    }

    /// Mocks the queries to another workload with a function of key, method and body. Queries to the
    /// handler's own workload run the handler.
    #[must_use]
    pub fn with_answers(
        self,
        workload: &str,
        mock: impl FnMut(&str, &str, &[u8]) -> Result<Vec<u8>, AskError> + 'static,
    ) -> Shard {
        self.host.query_mocks.borrow_mut().insert(workload, Box::new(mock));
        self
    }

    /// Mocks the response to the requests for a URL, including its query. A request without a mock panics.
    #[must_use]
    pub fn with_response(self, url: &str, response: MockResponse) -> Shard {
        self.host.http_mocks.borrow_mut().responses.insert(url.to_owned(), response);
        self
    }

    /// Adds a row to the state. In object scope, use [`Shard::with_row_of`] to choose the object.
    ///
    /// # Panics
    /// Panics if the row exceeds the default limits.
    #[must_use]
    pub fn with_row(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Shard {
        self.with_row_of("", key, value)
    }

    /// Adds a row as if a call to `object` had written it.
    ///
    /// # Panics
    /// Panics if the row exceeds the default limits.
    #[must_use]
    pub fn with_row_of(self, object: &str, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Shard {
        // Use the default limits, since the row may predate the current ones.
        self.set_write_limits(Some(Bounds::default()));
        self.host.command("begin", &[object, ""]);
        self.host.set(key.as_ref(), value.as_ref()).expect("failed to write the test row");
        self.host.command("end", &["done"]);
        self.set_write_limits(self.limits);
        self
    }

    /// Calls the handler.
    ///
    /// # Errors
    /// Returns the handler's failure. The call's writes are rolled back.
    ///
    /// # Panics
    /// Panics if the handler panics (a guest would trap), or if the reply exceeds a limit (a node would
    /// return `guest-limit`). The call's writes are rolled back in both cases. Also panics if the handler
    /// queries a workload that has no [mock](Shard::with_answers).
    pub fn call(&mut self, key: &str, method: &str, body: impl AsRef<[u8]>) -> Result<Reply, Failure> {
        self.call_with(key, method, &[], body)
    }

    /// Calls the handler with headers, whose names must be lowercase.
    ///
    /// # Errors
    /// Same as [`Shard::call`].
    ///
    /// # Panics
    /// Same as [`Shard::call`].
    pub fn call_with(
        &mut self,
        key: &str,
        method: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> Result<Reply, Failure> {
        self.host.command("begin", &[key, method]);
        self.run_call(request(key, method, headers, body.as_ref()))
    }

    /// Queries the handler, like a client's `GET`.
    ///
    /// # Errors
    /// Returns the handler's failure.
    ///
    /// # Panics
    /// Same as [`Shard::call`]. Also panics if the handler writes, sets a timer or sends a message.
    pub fn ask(&mut self, key: &str, method: &str, body: impl AsRef<[u8]>) -> Result<Reply, Failure> {
        self.ask_with(key, method, &[], body)
    }

    /// Queries the handler with headers, whose names must be lowercase.
    ///
    /// # Errors
    /// Same as [`Shard::ask`].
    ///
    /// # Panics
    /// Same as [`Shard::ask`].
    pub fn ask_with(
        &mut self,
        key: &str,
        method: &str,
        headers: &[(&str, &str)],
        body: impl AsRef<[u8]>,
    ) -> Result<Reply, Failure> {
        self.run_query(request(key, method, headers, body.as_ref()))
    }

    /// Runs a function as a call to `key`, so that it can fill or inspect that object's
    /// [`Database`](crate::sql::Database). The call commits, whatever the function returns.
    ///
    /// # Panics
    /// Panics if the function panics, or leaves an SQL transaction open. The call is then rolled back.
    pub fn in_call<T>(&mut self, key: &str, run: impl FnOnce() -> T) -> T {
        self.host.command("begin", &[key, ""]);
        let outcome = catch_unwind(AssertUnwindSafe(|| with_host(self.host.clone(), run)));
        self.host.command("end", &[if outcome.is_ok() { "done" } else { "raised" }]);
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Starts and runs a client's query.
    fn run_query(&mut self, mut request: Request) -> Result<Reply, Failure> {
        self.host.command("question", &[&request.key, &request.method]);
        request.headers.push((QUERY_HEADER.to_owned(), "true".to_owned()));
        self.run(request)
    }

    /// Like [`Shard::run`], for a request that is not a query. It keeps a resident object as a node would.
    fn run_call(&mut self, mut request: Request) -> Result<Reply, Failure> {
        request.headers.extend(self.is_resident.then(|| (RESIDENT_HEADER.to_owned(), "true".to_owned())));
        let key = request.key.clone();
        self.host.is_resident_stale.set(false);
        let result = self.run(request);
        if self.host.is_resident_stale.get() {
            self.host.swap_resident(&key, None);
        }
        result
    }

    /// Runs the handler for a call or query that the test host has started.
    fn run(&mut self, request: Request) -> Result<Reply, Failure> {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.host.handle(request).inspect(|reply| self.limits.unwrap_or_default().check_reply(reply))
        }));
        self.host.finish(&outcome).expect("only a question within a call fails at its end");
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Runs the handler for a timer or message, if the test host has started one.
    fn run_timer_or_message(&mut self, response: ResponseValues) -> Option<Result<Reply, Failure>> {
        let [key, method, body, sender] = response.try_into().ok()?;
        let headers = vec![(HEADER.to_owned(), text(&sender))];
        Some(self.run_call(Request { key: text(&key), method: text(&method), headers, body: body? }))
    }

    /// Sets the test host's write limits. `None` restores the project's limits.
    fn set_write_limits(&self, limits: Option<Bounds>) {
        let numbers =
            limits.map(|max| [max.key_bytes, max.value_bytes, max.changes, max.batch_bytes, max.state_bytes]);
        let args: Vec<String> = numbers.iter().flatten().map(usize::to_string).collect();
        self.host.command("bounds", &args.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Advances the clock, and calls the handler for each timer that becomes due, in order. Returns the
    /// results of those calls. As on a node, a timer whose call returns a failure is dead-lettered, unless it
    /// repeats.
    ///
    /// # Panics
    /// Same as [`Shard::call`].
    pub fn advance(&mut self, duration: Duration) -> Vec<Result<Reply, Failure>> {
        let until = self.now().saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        std::iter::from_fn(|| {
            self.run_timer_or_message(self.host.command("next-timer", &[&until.to_string()]))
        })
        .collect()
    }

    /// Delivers each pending message for this workload in order, including the messages that those calls
    /// send. Returns the results of the calls. A message whose call returns a failure is not retried.
    ///
    /// # Panics
    /// Same as [`Shard::call`].
    pub fn deliver(&mut self) -> Vec<Result<Reply, Failure>> {
        std::iter::from_fn(|| self.run_timer_or_message(self.host.command("next-message", &[]))).collect()
    }

    /// Returns the messages that [`Shard::deliver`] has not delivered, in order. Messages for other workloads
    /// are never delivered, and stay in this list.
    pub fn messages(&self) -> Vec<Message> {
        let message = |row: &[Option<Vec<u8>>]| Message {
            from: Sender { workload: self.host.place().workload, key: text(&row[4]) },
            workload: text(&row[0]),
            key: text(&row[1]),
            method: text(&row[2]),
            body: row[3].clone().unwrap_or_default(),
        };
        self.host.command("messages", &[]).chunks(5).map(message).collect()
    }

    /// Returns the notifications sent to subscribers since this method was last called, in order. A failed
    /// call contributes only its ephemeral events.
    pub fn told(&mut self) -> Vec<Told> {
        self.host.command("told", &[]).chunks(4).map(Told::from_row).collect()
    }

    /// Returns the HTTP requests that the handler has sent, in order, including those of failed calls.
    pub fn fetched(&self) -> Vec<SentRequest> {
        self.host.http_mocks.borrow().sent.clone()
    }

    /// Returns the total time that the handler has passed to [`Call::sleep`](crate::Call::sleep).
    pub fn slept(&self) -> Duration {
        self.host.slept.get()
    }

    /// Returns the test clock, in milliseconds since the Unix epoch. Only [`Shard::advance`] moves it.
    pub fn now(&self) -> u64 {
        text(&self.host.command("now", &[])[0]).parse().unwrap_or_default()
    }

    /// Returns the timers of `key`, ordered by name.
    pub fn timers(&self, key: &str) -> Vec<Timer> {
        let mut timers: Vec<Timer> = Vec::new();
        loop {
            let page = self.host.timer_page(Some(key), timers.last().map(|last| &*last.name), u32::MAX);
            if page.is_empty() {
                return timers;
            }
            timers.extend(page);
        }
    }

    /// Returns the value of a row in the state that the last call used.
    pub fn value(&self, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
        self.host.get(key.as_ref())
    }

    /// Returns all rows of the state that the last call used, in key order.
    pub fn rows(&self) -> impl Iterator<Item = Row> + use<> {
        // Each row is (bucket, key, value). This SDK never sets a bucket, so flattening leaves key-value
        // pairs.
        let mut values = self.host.command("values", &[]).into_iter().flatten();
        std::iter::from_fn(move || values.next().zip(values.next()))
    }

    /// Returns all lines logged so far, including those of failed calls.
    pub fn lines(&self) -> Vec<Line> {
        self.host.log_lines.borrow().clone()
    }
}

fn request(key: &str, method: &str, headers: &[(&str, &str)], body: &[u8]) -> Request {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Request { key: key.to_owned(), method: method.to_owned(), headers, body: body.to_vec() }
}

impl Bounds {
    fn check_reply(&self, reply: &Reply) {
        let header_bytes: usize = reply.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        for (unit, found, name, max) in [
            ("bytes", reply.body.len(), "reply_bytes", self.reply_bytes),
            ("headers", reply.headers.len(), "reply_headers", self.reply_headers),
            ("bytes of headers", header_bytes, "reply_header_bytes", self.reply_header_bytes),
        ] {
            assert!(found <= max, "the reply has {found} {unit}; {name} allows {max}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::{Call, State};

    /// Writes the body, then acts according to the method.
    fn write_then_dispatch(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        state.set(call.key(), call.body())?;
        assert_eq!(state.get(call.key()).as_deref(), Some(call.body()), "a call reads its own writes");
        call.warn("written");
        match call.method() {
            "fail" => Err(Failure::failed("as asked")),
            "panic" => panic!("as asked"),
            "delete" => state.delete(call.key()).map(|()| Reply::empty()).map_err(Failure::from),
            "text" => Ok(Reply::text(state.text(call.key())?.unwrap_or_default())),
            "headers" => Ok(Reply::empty().header("x-a", "1").header("x-b", "2")),
            _ => Ok(Reply::bytes(state.scan("", None).count().to_string())),
        }
    }

    #[test]
    fn failed_call_keeps_only_its_log() {
        let mut shard = Shard::new(write_then_dispatch).with_row("k", "before");
        assert_eq!(shard.call("k", "fail", "after"), Err(Failure::failed("as asked")));
        assert_eq!(shard.value("k").as_deref(), Some(&b"before"[..]));
        assert_eq!(shard.lines()[0].message, "written");
        assert_eq!((shard.lines()[0].level, shard.lines()[0].context.as_str()), (Level::Warn, "fail"));
    }

    #[test]
    fn panic_rolls_back_and_shard_recovers() {
        let mut shard = Shard::new(write_then_dispatch);
        assert!(catch_unwind(AssertUnwindSafe(|| shard.call("k", "panic", "v"))).is_err());
        assert_eq!(shard.rows().count(), 0);
        assert_eq!(shard.call("other", "", "v").unwrap().body, b"1");
    }

    #[test]
    fn oversized_reply_rolls_back() {
        let mut shard =
            Shard::new(write_then_dispatch).with_bounds(Bounds { reply_headers: 1, ..Bounds::default() });
        assert!(catch_unwind(AssertUnwindSafe(|| shard.call("k", "headers", "v"))).is_err());
        assert_eq!(shard.value("k"), None);
    }

    /// Forwards the body from `a` to `b` to `c`, and from `c` to another workload.
    fn forward(call: &Call, state: &mut State) -> Result<Reply, Failure> {
        let from = call.sender().map_or_else(String::new, |sender| sender.key);
        state.set(call.key(), from)?;
        match call.key() {
            "c" => state.messages().send_to("other", "d", "end", call.body())?,
            "a" | "b" => {
                let next = if call.key() == "a" { "b" } else { "c" };
                state.messages().send(next, "", call.body())?;
            }
            _ => return Err(Failure::conflict("as asked")),
        }
        if call.method() == "fail" { Err(Failure::failed("as asked")) } else { Ok(Reply::empty()) }
    }

    #[test]
    fn delivers_own_messages_and_retains_others() {
        let mut shard = Shard::new(forward);
        assert!(shard.call("a", "fail", "1").is_err() && shard.messages().is_empty());
        shard.call("a", "", "1").unwrap();
        assert_eq!(shard.deliver().len(), 2);
        assert_eq!([shard.value("b"), shard.value("c")], [Some(b"a".to_vec()), Some(b"b".to_vec())]);
        let undelivered = shard.messages();
        assert_eq!(
            (undelivered.len(), &*undelivered[0].workload, &*undelivered[0].key, &*undelivered[0].body),
            (1, "other", "d", &b"1"[..])
        );
        let long = "k".repeat(513);
        let mut shard = Shard::new(|call, state| {
            state.messages().send(call.text()?, "", "").map(|()| Reply::empty()).map_err(Failure::from)
        });
        assert_matches!(
            shard.call("a", "", long),
            Err(Failure::Failed(message)) if message.contains("at most 512")
        );
    }

    #[test]
    fn rows_are_ordered_and_exclude_deleted() {
        let mut shard = Shard::new(write_then_dispatch).with_row("c", "3").with_row("a", "1");
        shard.call("c", "delete", "").unwrap();
        shard.call("b", "", "2").unwrap();
        let keys: Vec<Vec<u8>> = shard.rows().map(|(key, _)| key).collect();
        assert_eq!(keys, [b"a", b"b"]);
    }

    #[test]
    fn scan_continues_across_byte_limited_pages() {
        let mut shard = Shard::new(write_then_dispatch);
        for number in 0..60 {
            shard = shard.with_row(format!("row {number:02}"), [0; 48 << 10]);
        }
        assert_eq!(shard.call("k", "", "").unwrap().body, b"61");
    }

    #[test]
    fn text_rejects_invalid_utf8() {
        let mut shard = Shard::new(write_then_dispatch);
        assert_eq!(shard.call("k", "text", "grün").unwrap().body, "grün".as_bytes());
        assert_eq!(shard.call("k", "text", [255]), Err(Failure::failed("a value is not UTF-8")));
    }
}
