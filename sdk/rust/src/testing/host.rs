//! The host implementation for tests. Each import sends one line to `shardloom test-host`.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use super::Line;
use super::http_mocks::HttpMocks;
use super::pipe::{Argument, Pipe, ResponseValues, text};
use super::query_mocks::{QueryMocks, to_query_result};
use crate::call::{QUERY_HEADER, Request};
use crate::host::{Host, Level, Place, Row, SocketHost};
use crate::http::{FetchError, PreparedRequest, Response};
use crate::sender::HEADER;
use crate::sql::Migration;
use crate::sql::host::with_host;
use crate::state_error::StateError;
use crate::timer::{Dates, Due, Timer};
use crate::{AskError, Call, Failure, Handler, Payload, Reply, State};

/// The [`Host`] of a handler under test.
#[derive(Debug)]
pub(super) struct TestHost {
    pub(super) pipe: RefCell<Pipe>,
    handler: Handler,
    pub(super) query_mocks: RefCell<QueryMocks>,
    pub(super) http_mocks: RefCell<HttpMocks>,
    pub(super) slept: Cell<Duration>,
    pub(super) config: RefCell<BTreeMap<String, String>>,
    pub(super) place: RefCell<Place>,
    pub(super) log_lines: RefCell<Vec<Line>>,
    /// The resident objects, by key.
    pub(super) residents: RefCell<BTreeMap<String, Box<dyn Any>>>,
    /// Set if the current call has erased its object or discarded changes.
    pub(super) is_resident_stale: Cell<bool>,
    /// The migrations that were last sent to the test host.
    pub(super) migrations: Cell<&'static [Migration]>,
}

impl TestHost {
    /// Starts the test host, and loads the project's name and settings.
    pub(super) fn start(handler: Handler) -> TestHost {
        let (query_mocks, http_mocks, slept, config, place, log_lines) = Default::default();
        let pipe = RefCell::new(Pipe::open());
        let (residents, is_resident_stale, migrations) = Default::default();
        let host = TestHost {
            pipe,
            handler,
            query_mocks,
            http_mocks,
            slept,
            config,
            place,
            log_lines,
            residents,
            is_resident_stale,
            migrations,
        };
        let project = host.command("reset", &[]);
        host.place.borrow_mut().workload = text(&project[0]);
        host.config.borrow_mut().extend(project[1..].chunks(2).map(|pair| (text(&pair[0]), text(&pair[1]))));
        host
    }

    /// Runs the handler for a call or query that the test host has started.
    pub(super) fn handle(self: &Rc<Self>, request: Request) -> Result<Reply, Failure> {
        let host: Rc<dyn Host> = self.clone();
        with_host(self.clone(), || {
            (self.handler)(&Call::new(request, Rc::clone(&host)), &mut State::new(host))
        })
    }

    /// Finishes the call or query with the handler's outcome. A query within a call fails if it wrote.
    pub(super) fn finish(
        &self,
        outcome: &std::thread::Result<Result<Reply, Failure>>,
    ) -> Result<(), AskError> {
        let status = match outcome {
            Ok(Ok(_)) => "done",
            Ok(Err(_)) => "refused",
            Err(_) => "raised",
        };
        self.pipe.borrow_mut().query_command("end", &[text_arg(status)]).map(drop)
    }

    /// Sends a command that the test host may reject, such as a write.
    fn try_command(&self, name: &str, args: &[Argument<'_>]) -> Result<ResponseValues, StateError> {
        self.pipe.borrow_mut().try_command(name, args)
    }

    /// Like [`TestHost::infallible_command`], with text arguments.
    pub(super) fn command(&self, name: &str, texts: &[&str]) -> ResponseValues {
        let args: Vec<Argument<'_>> = texts.iter().map(|text| text_arg(text)).collect();
        self.infallible_command(name, &args)
    }

    /// Sends a command that the test host never rejects.
    fn infallible_command(&self, name: &str, args: &[Argument<'_>]) -> ResponseValues {
        self.try_command(name, args).expect("only writes are refused")
    }

    /// Returns one page of the timers of `key`, which defaults to the current call's key.
    pub(super) fn timer_page(&self, key: Option<&str>, after: Option<&str>, timers_max: u32) -> Vec<Timer> {
        let response = self.infallible_command(
            "timers",
            &[key.and_then(text_arg), after.and_then(text_arg), text_arg(&timers_max.to_string())],
        );
        let timer = |row: &[Option<Vec<u8>>]| Timer {
            name: text(&row[0]),
            due_at: text(&row[1]).parse().ok(),
            every: text(&row[2]).parse().ok().map(Duration::from_millis),
            method: text(&row[3]),
            body: row[4].clone().unwrap_or_default(),
        };
        response.chunks(5).map(timer).collect()
    }
}

fn text_arg(text: &str) -> Argument<'_> {
    Some(text.as_bytes())
}

fn to_rows(response: ResponseValues) -> Vec<Row> {
    let mut fields = response.into_iter().flatten();
    std::iter::from_fn(|| fields.next().zip(fields.next())).collect()
}

fn milliseconds(duration: Duration) -> String {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).to_string()
}

impl Host for TestHost {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.infallible_command("get", &[None, Some(key)]).remove(0)
    }

    fn set(&self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.try_command("set", &[None, Some(key), Some(value)]).map(drop)
    }

    fn set_for(&self, key: &[u8], value: &[u8], ttl: Duration) -> Result<(), StateError> {
        self.try_command("set-for", &[None, Some(key), Some(value), text_arg(&milliseconds(ttl))]).map(drop)
    }

    fn erase(&self) -> Result<(), StateError> {
        self.is_resident_stale.set(true);
        match self.try_command("erase", &[]) {
            Err(StateError::TooLarge(message)) => Err(StateError::Invalid(message)),
            result => result.map(drop),
        }
    }

    fn delete(&self, key: &[u8]) -> Result<(), StateError> {
        self.try_command("delete", &[None, Some(key)]).map(drop)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row> {
        to_rows(self.infallible_command("scan", &[Some(start), end, text_arg(&rows_max.to_string())]))
    }

    fn scan_reverse(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row> {
        let limit = rows_max.to_string();
        to_rows(
            self.infallible_command(
                "scan-range",
                &[None, Some(start), end, text_arg(&limit), text_arg("true")],
            ),
        )
    }

    fn set_timer(&self, name: &str, due: Due, method: &str, body: &[u8]) -> Result<(), StateError> {
        let (kind, time) = match due {
            Due::After(after) => ("after", milliseconds(after)),
            Due::At(time) => ("at", time.to_string()),
            Due::Every(every) => ("every", milliseconds(every)),
        };
        self.try_command(
            "set-timer",
            &[text_arg(name), text_arg(kind), text_arg(&time), text_arg(method), Some(body)],
        )
        .map(drop)
    }

    fn repeat_timer(
        &self,
        name: &str,
        dates: Dates<'_>,
        method: &str,
        body: &[u8],
    ) -> Result<(), StateError> {
        let Dates { every, first, zone } = dates;
        self.try_command(
            "repeat-timer",
            &[text_arg(name), text_arg(every), text_arg(first), text_arg(zone), text_arg(method), Some(body)],
        )
        .map(drop)
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, StateError> {
        Ok(text(&self.try_command("cancel-timer", &[text_arg(name)])?[0]) == "true")
    }

    fn timers(&self, after: Option<&str>, timers_max: u32) -> Vec<Timer> {
        self.timer_page(None, after, timers_max)
    }

    fn send(&self, workload: Option<&str>, key: &str, method: &str, body: &[u8]) -> Result<(), StateError> {
        self.try_command("send", &[workload.and_then(text_arg), text_arg(key), text_arg(method), Some(body)])
            .map(drop)
    }

    fn query(
        self: Rc<Self>,
        workload: Option<&str>,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, AskError> {
        let args = [workload.and_then(text_arg), text_arg(key), text_arg(method), Some(body)];
        let response = self.pipe.borrow_mut().query_command("ask", &args)?;
        // The response has an origin only if the query targets the handler's own workload.
        let Some(origin @ Some(_)) = response.first() else {
            return self.query_mocks.borrow_mut().query(workload.unwrap_or_default(), key, method, body);
        };
        let headers = vec![(HEADER.to_owned(), text(origin)), (QUERY_HEADER.to_owned(), "true".to_owned())];
        let request =
            Request { key: key.to_owned(), method: method.to_owned(), headers, body: body.to_vec() };
        self.http_mocks.borrow_mut().is_denied = true;
        let outcome = catch_unwind(AssertUnwindSafe(|| self.handle(request)));
        self.http_mocks.borrow_mut().is_denied = false;
        self.finish(&outcome)?;
        to_query_result(outcome)
    }

    fn publish(&self, topic: &str, data: &str) -> Result<(), StateError> {
        self.try_command("publish", &[text_arg(topic), text_arg(data)]).map(drop)
    }

    fn hint(&self, topic: &str, data: &str) -> Result<(), StateError> {
        self.try_command("hint", &[text_arg(topic), text_arg(data)]).map(drop)
    }

    fn recheck(&self, topic: &str) -> Result<(), StateError> {
        self.try_command("recheck", &[text_arg(topic)]).map(drop)
    }

    fn publish_binary(&self, topic: &str, data: &[u8]) -> Result<(), StateError> {
        self.try_command("publish-binary", &[text_arg(topic), Some(data)]).map(drop)
    }

    fn hint_binary(&self, topic: &str, data: &[u8]) -> Result<(), StateError> {
        self.try_command("hint-binary", &[text_arg(topic), Some(data)]).map(drop)
    }

    fn fetch(&self, request: PreparedRequest) -> Result<Response, FetchError> {
        self.http_mocks.borrow_mut().send(request)
    }

    fn sleep(&self, duration: Duration) {
        self.slept.set(self.slept.get().saturating_add(duration));
    }

    fn discard(&self) {
        self.is_resident_stale.set(true);
        self.command("discard", &[]);
    }

    fn sockets(&self) -> &dyn SocketHost {
        self
    }

    fn swap_resident(&self, key: &str, object: Option<Box<dyn Any>>) -> Option<Box<dyn Any>> {
        let mut residents = self.residents.borrow_mut();
        match object {
            Some(object) => residents.insert(key.to_owned(), object),
            None => residents.remove(key),
        }
    }

    fn place(&self) -> Place {
        self.place.borrow().clone()
    }

    fn config(&self, key: &str) -> Option<String> {
        self.config.borrow().get(key).cloned()
    }

    fn log(&self, level: Level, context: &str, message: &str) {
        let line = Line { level, context: context.to_owned(), message: message.to_owned() };
        self.log_lines.borrow_mut().push(line);
    }
}

impl SocketHost for TestHost {
    fn send_frame(&self, id: &str, payload: Payload) -> Result<(), StateError> {
        let args = [text_arg(id), text_arg(payload.frame().name()), Some(payload.as_bytes())];
        self.try_command("socket-send", &args).map(drop)
    }

    fn broadcast(&self, payload: Payload, except: &[String]) -> Result<(), StateError> {
        let mut args = vec![text_arg(payload.frame().name()), Some(payload.as_bytes())];
        args.extend(except.iter().map(|id| text_arg(id)));
        self.try_command("socket-broadcast", &args).map(drop)
    }

    fn close(&self, id: &str, code: u16, reason: &str) -> Result<(), StateError> {
        self.try_command("socket-close", &[text_arg(id), text_arg(&code.to_string()), text_arg(reason)])
            .map(drop)
    }

    fn attach(&self, id: &str, data: &[u8]) -> Result<(), StateError> {
        self.try_command("socket-attach", &[text_arg(id), Some(data)]).map(drop)
    }

    fn attachment(&self, id: &str) -> Option<Vec<u8>> {
        self.command("socket-attachment", &[id]).pop().flatten()
    }

    fn list(&self, after: Option<&str>, sockets_max: u32) -> Vec<(String, Vec<u8>)> {
        let limit = sockets_max.to_string();
        let response = self.infallible_command("sockets", &[after.and_then(text_arg), text_arg(&limit)]);
        response.chunks(2).map(|row| (text(&row[0]), row[1].clone().unwrap_or_default())).collect()
    }
}
