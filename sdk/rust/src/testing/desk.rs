//! The host implementation for tests. Each import sends one line to `shardloom world`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use super::Line;
use super::answers::{Others, heard};
use super::pipe::{Pipe, Said, Value, text};
use crate::call::Request;
use crate::host::{Host, Level, Place, Row};
use crate::sender::HEADER;
use crate::state_error::StateError;
use crate::timer::{Dates, Due, Timer};
use crate::{AskError, Call, Failure, Handler, Reply, State};

/// The [`Host`] of a handler under test.
#[derive(Debug)]
pub(super) struct Desk {
    pipe: RefCell<Pipe>,
    handler: Handler,
    pub(super) others: RefCell<Others>,
    pub(super) config: RefCell<BTreeMap<String, String>>,
    pub(super) place: RefCell<Place>,
    pub(super) lines: RefCell<Vec<Line>>,
}

impl Desk {
    /// Starts the test host, and loads the project's name and settings.
    pub(super) fn open(handler: Handler) -> Desk {
        let (others, config, place, lines) = Default::default();
        let desk = Desk { pipe: RefCell::new(Pipe::open()), handler, others, config, place, lines };
        let project = desk.tell("reset", &[]);
        desk.place.borrow_mut().workload = text(&project[0]);
        desk.config.borrow_mut().extend(project[1..].chunks(2).map(|pair| (text(&pair[0]), text(&pair[1]))));
        desk
    }

    /// Runs the handler for a call or query that the test host has started.
    pub(super) fn handle(self: &Rc<Self>, request: Request) -> Result<Reply, Failure> {
        let host: Rc<dyn Host> = self.clone();
        (self.handler)(&Call::new(request, Rc::clone(&host)), &mut State::new(host))
    }

    /// Finishes the call or query with the handler's outcome. A query within a call fails if it wrote.
    pub(super) fn end(&self, ended: &std::thread::Result<Result<Reply, Failure>>) -> Result<(), AskError> {
        let how = match ended {
            Ok(Ok(_)) => "done",
            Ok(Err(_)) => "refused",
            Err(_) => "raised",
        };
        self.pipe.borrow_mut().question("end", &[of(how)]).map(drop)
    }

    fn ask(&self, word: &str, values: &[Value<'_>]) -> Result<Said, StateError> {
        self.pipe.borrow_mut().ask(word, values)
    }

    /// Sends a command with text arguments that cannot be rejected.
    pub(super) fn tell(&self, word: &str, texts: &[&str]) -> Said {
        let values: Vec<Value<'_>> = texts.iter().map(|text| of(text)).collect();
        self.read(word, &values)
    }

    fn read(&self, word: &str, values: &[Value<'_>]) -> Said {
        self.ask(word, values).expect("only writes are refused")
    }

    /// Returns one page of the timers of `key`, which defaults to the current call's key.
    pub(super) fn timers_of(&self, key: Option<&str>, after: Option<&str>, timers_max: u32) -> Vec<Timer> {
        let said = self.read("timers", &[key.and_then(of), after.and_then(of), of(&timers_max.to_string())]);
        let timer = |row: &[Option<Vec<u8>>]| Timer {
            name: text(&row[0]),
            due_at: text(&row[1]).parse().ok(),
            every: text(&row[2]).parse().ok().map(Duration::from_millis),
            method: text(&row[3]),
            body: row[4].clone().unwrap_or_default(),
        };
        said.chunks(5).map(timer).collect()
    }
}

fn of(text: &str) -> Value<'_> {
    Some(text.as_bytes())
}

fn milliseconds(span: Duration) -> String {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX).to_string()
}

impl Host for Desk {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.read("get", &[None, Some(key)]).remove(0)
    }

    fn set(&self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.ask("set", &[None, Some(key), Some(value)]).map(drop)
    }

    fn set_for(&self, key: &[u8], value: &[u8], after: Duration) -> Result<(), StateError> {
        self.ask("set-for", &[None, Some(key), Some(value), of(&milliseconds(after))]).map(drop)
    }

    fn erase(&self) -> Result<(), StateError> {
        match self.ask("erase", &[]) {
            Err(StateError::TooLarge(words)) => Err(StateError::Invalid(words)),
            said => said.map(drop),
        }
    }

    fn delete(&self, key: &[u8]) -> Result<(), StateError> {
        self.ask("delete", &[None, Some(key)]).map(drop)
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, rows_max: u32) -> Vec<Row> {
        let mut said =
            self.read("scan", &[Some(start), end, of(&rows_max.to_string())]).into_iter().flatten();
        std::iter::from_fn(|| said.next().zip(said.next())).collect()
    }

    fn set_timer(&self, name: &str, due: Due, method: &str, body: &[u8]) -> Result<(), StateError> {
        let (kind, time) = match due {
            Due::After(after) => ("after", milliseconds(after)),
            Due::At(time) => ("at", time.to_string()),
            Due::Every(every) => ("every", milliseconds(every)),
        };
        self.ask("set-timer", &[of(name), of(kind), of(&time), of(method), Some(body)]).map(drop)
    }

    fn repeat_timer(
        &self,
        name: &str,
        dates: Dates<'_>,
        method: &str,
        body: &[u8],
    ) -> Result<(), StateError> {
        let Dates { every, first, zone } = dates;
        self.ask("repeat-timer", &[of(name), of(every), of(first), of(zone), of(method), Some(body)])
            .map(drop)
    }

    fn cancel_timer(&self, name: &str) -> Result<bool, StateError> {
        Ok(text(&self.ask("cancel-timer", &[of(name)])?[0]) == "true")
    }

    fn timers(&self, after: Option<&str>, timers_max: u32) -> Vec<Timer> {
        self.timers_of(None, after, timers_max)
    }

    fn send(&self, workload: Option<&str>, key: &str, method: &str, body: &[u8]) -> Result<(), StateError> {
        self.ask("send", &[workload.and_then(of), of(key), of(method), Some(body)]).map(drop)
    }

    fn question(
        self: Rc<Self>,
        workload: Option<&str>,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, AskError> {
        let line = [workload.and_then(of), of(key), of(method), Some(body)];
        let said = self.pipe.borrow_mut().question("ask", &line)?;
        let Some(asker @ Some(_)) = said.first() else {
            return self.others.borrow_mut().ask(workload.unwrap_or_default(), key, method, body);
        };
        let headers = vec![(HEADER.to_owned(), text(asker))];
        let request =
            Request { key: key.to_owned(), method: method.to_owned(), headers, body: body.to_vec() };
        let ended = catch_unwind(AssertUnwindSafe(|| self.handle(request)));
        self.end(&ended)?;
        heard(ended)
    }

    fn publish(&self, topic: &str, data: &str) -> Result<(), StateError> {
        self.ask("publish", &[of(topic), of(data)]).map(drop)
    }

    fn hint(&self, topic: &str, data: &str) -> Result<(), StateError> {
        self.ask("hint", &[of(topic), of(data)]).map(drop)
    }

    fn recheck(&self, topic: &str) -> Result<(), StateError> {
        self.ask("recheck", &[of(topic)]).map(drop)
    }

    fn place(&self) -> Place {
        self.place.borrow().clone()
    }

    fn config(&self, key: &str) -> Option<String> {
        self.config.borrow().get(key).cloned()
    }

    fn log(&self, level: Level, context: &str, message: &str) {
        let line = Line { level, context: context.to_owned(), message: message.to_owned() };
        self.lines.borrow_mut().push(line);
    }
}
