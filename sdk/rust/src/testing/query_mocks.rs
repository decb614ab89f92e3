//! Query handling in tests. The handler serves its own workload, and mocks serve the others.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

use crate::query_error::AskError;
use crate::{Failure, Reply};

/// Maximum size of a query reply, as on a node.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// A mock for the queries to a workload. It takes the key, method and body.
pub(super) type QueryMock = Box<dyn FnMut(&str, &str, &[u8]) -> Result<Vec<u8>, AskError>>;

/// Mocks of other workloads, by name.
#[derive(Default)]
pub(super) struct QueryMocks(BTreeMap<String, QueryMock>);

impl QueryMocks {
    pub(super) fn insert(&mut self, workload: &str, mock: QueryMock) {
        self.0.insert(workload.to_owned(), mock);
    }

    /// Runs the workload's mock. Panics if there is none, because the handler could mistake an error for the
    /// workload's own.
    pub(super) fn query(
        &mut self,
        workload: &str,
        key: &str,
        method: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, AskError> {
        let Some(mock) = self.0.get_mut(workload) else {
            panic!(
                "no mock reply for the query to key {key:?} of {workload}, method {method:?}: add \
                 Shard::with_answers({workload:?}, ...)"
            )
        };
        mock(key, method, body).and_then(check_reply_size)
    }
}

impl fmt::Debug for QueryMocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Converts the handler's outcome to the result of the query.
pub(super) fn to_query_result(
    outcome: std::thread::Result<Result<Reply, Failure>>,
) -> Result<Vec<u8>, AskError> {
    match outcome {
        Ok(Ok(reply)) => check_reply_size(reply.body),
        Ok(Err(failure)) => Err(AskError::Declined(failure.text().to_owned())),
        Err(panic) => Err(AskError::Failed(format!("the handler trapped: {}", panic_message(&*panic)))),
    }
}

fn check_reply_size(reply: Vec<u8>) -> Result<Vec<u8>, AskError> {
    match reply.len() {
        ..=REPLY_BYTES_MAX => Ok(reply),
        bytes => {
            Err(AskError::Failed(format!("the query reply is {bytes} bytes; the limit is {REPLY_BYTES_MAX}")))
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("panic without a message")
}
