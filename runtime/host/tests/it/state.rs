//! An in-memory stand-in for a replica's state. Calls read from it, and their writes are applied to it.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use shardloom_host::{
    CallError, CallOutput, Failure, HandlerInstance, Reply, Request, StateError, StateView, Write,
};
use shardloom_objects::memory::MemoryState;

use crate::fixture::{far_deadline, request, text};

/// One workload's state on one shard.
#[derive(Clone, Default)]
pub(crate) struct TestState(Arc<Mutex<Arc<MemoryState>>>);

/// A state view whose reads always fail, as on a broken disk.
pub(crate) struct FailingState;

impl TestState {
    pub(crate) fn view(&self) -> Arc<dyn StateView> {
        Arc::<MemoryState>::clone(&self.0.lock().unwrap())
    }

    pub(crate) fn apply(&self, writes: &[Write]) {
        assert!(writes.is_sorted_by(|a, b| a.key < b.key), "sorted, each key once");
        Arc::make_mut(&mut *self.0.lock().unwrap()).apply(writes.iter().cloned());
    }

    /// Inserts rows. The keys are as the guest's `store` sees them.
    pub(crate) fn fill(&self, rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) {
        let write = |(key, value): (Vec<u8>, Vec<u8>)| Write {
            key: [&[0], &key[..]].concat().into(),
            value: Some(value.into()),
        };
        let mut writes: Vec<Write> = rows.into_iter().map(write).collect();
        writes.sort_by(|a, b| a.key.cmp(&b.key));
        self.apply(&writes);
    }

    pub(crate) fn rows(&self) -> Vec<(Bytes, Bytes)> {
        let rows = self.0.lock().unwrap();
        rows.0.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows().is_empty()
    }

    /// Runs a call and applies its writes. Asserts that a call without a reply has no writes.
    pub(crate) async fn run(
        &self,
        instance: &mut HandlerInstance,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, CallError> {
        let CallOutput { result, writes } = instance.call(request, deadline, self.view()).await;
        assert!(result.is_ok() || writes.is_empty(), "{result:?} leaves {writes:?}");
        self.apply(&writes);
        result
    }

    pub(crate) async fn call(
        &self,
        instance: &mut HandlerInstance,
        key: &str,
        method: &str,
        body: &str,
    ) -> Result<Reply, CallError> {
        self.run(instance, request(key, method, body), far_deadline()).await
    }

    /// Runs a call that the guest must reject, and returns the failure.
    pub(crate) async fn call_err(
        &self,
        instance: &mut HandlerInstance,
        key: &str,
        method: &str,
        body: &str,
    ) -> Failure {
        match self.call(instance, key, method, body).await {
            Err(CallError::Failure(failure)) => failure,
            other => panic!("{method} {body}: {other:?}"),
        }
    }

    /// Runs a call that must succeed, and returns the reply as text.
    pub(crate) async fn call_ok(
        &self,
        instance: &mut HandlerInstance,
        key: &str,
        method: &str,
        body: &str,
    ) -> String {
        text(self.call(instance, key, method, body).await)
    }
}

impl StateView for FailingState {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, StateError> {
        Err(StateError::new("input/output error"))
    }

    fn scan(
        &self,
        _: &[u8],
        _: Option<&[u8]>,
        _: usize,
        _: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        Err(StateError::new("input/output error"))
    }

    fn scan_reverse(
        &self,
        _: &[u8],
        _: Option<&[u8]>,
        _: usize,
        _: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        Err(StateError::new("input/output error"))
    }

    fn bytes(&self) -> u64 {
        0
    }
}
