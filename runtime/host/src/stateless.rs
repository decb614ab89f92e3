//! The state of an instance that has none, such as a gateway's.

use bytes::Bytes;
use shardloom_objects::{StateError, StateView};

/// The trap of a stateless guest that uses a transactional import.
#[derive(Debug, thiserror::Error)]
#[error("a gateway has no state, timers, messages or events: call an object instead")]
pub(crate) struct StatelessAccess;

/// The view for the calls of a [stateless](crate::InstanceContext::is_stateless) instance. Every read fails.
#[derive(Debug)]
pub(crate) struct NoState;

type Rows = Vec<(Bytes, Bytes)>;

fn reject<T>() -> Result<T, StateError> {
    Err(StateError::new(StatelessAccess.to_string()))
}

impl StateView for NoState {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, StateError> {
        reject()
    }

    fn scan(&self, _: &[u8], _: Option<&[u8]>, _: usize, _: usize) -> Result<Rows, StateError> {
        reject()
    }

    fn scan_reverse(&self, _: &[u8], _: Option<&[u8]>, _: usize, _: usize) -> Result<Rows, StateError> {
        reject()
    }

    fn bytes(&self) -> u64 {
        0
    }
}
