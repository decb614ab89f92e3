//! An in-memory stand-in for a replica's state. Calls read from it, and their writes are applied to it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use shardloom_host::{
    CallError, CallOutput, Failure, HandlerInstance, Reply, Request, StateError, StateView, Write,
};

use crate::fixture::{far_deadline, request, text};

type Rows = BTreeMap<Bytes, Bytes>;

/// One workload's state on one shard.
#[derive(Clone, Default)]
pub(crate) struct TestState(Arc<Mutex<Arc<Rows>>>);

/// The state as of the start of a call.
struct Snapshot(Arc<Rows>);

/// A state view whose reads always fail, as on a broken disk.
pub(crate) struct FailingState;

impl TestState {
    pub(crate) fn view(&self) -> Arc<dyn StateView> {
        Arc::new(Snapshot(Arc::clone(&self.0.lock().unwrap())))
    }

    pub(crate) fn apply(&self, writes: &[Write]) {
        assert!(writes.is_sorted_by(|a, b| a.key < b.key), "sorted, each key once");
        let mut rows = self.0.lock().unwrap();
        let rows = Arc::make_mut(&mut rows);
        for Write { key, value } in writes {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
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
        rows.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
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

impl StateView for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StateError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StateError> {
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut found_bytes) = (Vec::new(), 0);
        for (key, value) in self.0.range::<[u8], _>((Bound::Included(start), end)) {
            if page.len() >= rows || found_bytes >= bytes {
                break;
            }
            found_bytes += key.len() + value.len();
            page.push((key.clone(), value.clone()));
        }
        Ok(page)
    }

    fn bytes(&self) -> u64 {
        self.0.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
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

    fn bytes(&self) -> u64 {
        0
    }
}
