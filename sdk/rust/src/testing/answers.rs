//! Query handling in tests. The handler serves its own workload, and mocks serve the others.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use crate::ask_error::AskError;
use crate::{Failure, Reply};

/// Maximum size of a query reply, as on a node.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// A mock for the queries to a workload. It takes the key, method and body.
pub(super) type Answerer = Box<dyn FnMut(&str, &str, &[u8]) -> Result<Vec<u8>, AskError>>;

/// Mocks of other workloads, by name.
#[derive(Default)]
pub(super) struct Others(BTreeMap<String, Answerer>);

impl Others {
    pub(super) fn insert(&mut self, workload: &str, answerer: Answerer) {
        self.0.insert(workload.to_owned(), answerer);
    }

    /// Runs the workload's mock. Panics if there is none, because the handler could mistake an error for the
    /// workload's own.
    pub(super) fn ask(
        &mut self,
        workload: &str,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, AskError> {
        let Some(answerer) = self.0.get_mut(workload) else {
            panic!(
                "no mock reply for the query to key {key:?} of {workload}, method {method:?}: add \
                 Shard::with_answers({workload:?}, ...)"
            )
        };
        answerer(key, method, body).and_then(bounded)
    }
}

impl fmt::Debug for Others {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Converts the handler's outcome to the result of the query.
pub(super) fn heard(ended: std::thread::Result<Result<Reply, Failure>>) -> Result<Vec<u8>, AskError> {
    match ended {
        Ok(Ok(reply)) => bounded(reply.body),
        Ok(Err(failure)) => Err(AskError::Declined(failure.text().to_owned())),
        Err(panic) => Err(AskError::Failed(format!("the handler trapped: {}", words(&*panic)))),
    }
}

fn bounded(answer: Vec<u8>) -> Result<Vec<u8>, AskError> {
    match answer.len() {
        ..=ANSWER_BYTES_MAX => Ok(answer),
        bytes => Err(AskError::Failed(format!(
            "the query reply is {bytes} bytes; the limit is {ANSWER_BYTES_MAX}"
        ))),
    }
}

fn words(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("panic without a message")
}
