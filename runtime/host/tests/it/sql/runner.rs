//! Runs the `sql` guest as a node does in object scope, but with a single instance for all objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use shardloom_host::{
    CallError, CallOutput, HandlerInstance, InstanceContext, InvocationKind, Limits, PreparedHandler, Reply,
    Request,
};
use shardloom_objects::object::{self, ObjectState};
use shardloom_protocol::workload::StateScope;

use crate::fixture::{Fixture, far_deadline, relaxed_limits, request};
use crate::state::TestState;

pub(super) struct SqlRunner {
    fixture: Fixture,
    handler: PreparedHandler,
    limits: Limits,
    config: BTreeMap<String, String>,
    instance: Option<HandlerInstance>,
    pub(super) state: TestState,
}

impl SqlRunner {
    pub(super) async fn new(migrations: &[&str]) -> SqlRunner {
        let fixture = Fixture::new();
        let handler = fixture.handler("sql").await;
        let (limits, config, state) = (relaxed_limits(), BTreeMap::new(), TestState::default());
        let mut runner = SqlRunner { fixture, handler, limits, config, instance: None, state };
        runner.deploy(migrations);
        runner
    }

    /// Replaces the instance with one that has these migrations, named `step-1` and up.
    pub(super) fn deploy(&mut self, migrations: &[&str]) {
        let entry =
            |(number, script): (usize, &&str)| (format!("migration.step-{number}"), (*script).to_owned());
        self.config = (1..).zip(migrations).map(entry).collect();
        self.restart();
    }

    /// Replaces the instance with one that has these limits.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.restart();
    }

    /// Drops the instance, so that the next call reads only stored pages.
    pub(super) fn restart(&mut self) {
        self.instance = None;
    }

    /// Sets the instance aside, or resumes one. Without an instance, the next call creates one.
    pub(super) fn swap_instance(&mut self, instance: Option<HandlerInstance>) -> Option<HandlerInstance> {
        std::mem::replace(&mut self.instance, instance)
    }

    /// Runs a call or query, and applies its writes.
    pub(super) async fn invoke(
        &mut self,
        key: &str,
        purpose: InvocationKind,
        body: &str,
    ) -> Result<Reply, CallError> {
        let mut instance = match self.instance.take().filter(|instance| !instance.is_dead()) {
            Some(instance) => instance,
            None => {
                let config = Arc::new(self.config.clone());
                let context = InstanceContext { config, ..self.fixture.context(&self.limits) };
                HandlerInstance::instantiate(&self.handler, &self.limits, context).await.unwrap()
            }
        };
        let view = Arc::new(ObjectState::new(self.state.view(), key));
        let request = Request { purpose, ..request(key, "", body) };
        let CallOutput { result, writes } = instance.call(request, far_deadline(), view).await;
        self.instance = Some(instance);
        assert!(writes.is_empty() || result.is_ok() && purpose == InvocationKind::Call, "{body} wrote");
        self.state.apply(&object::scope_writes(StateScope::Object, key, writes));
        result
    }

    /// Runs a call that must succeed, and returns the result of each step.
    pub(super) async fn call(&mut self, key: &str, steps: Value) -> Vec<Value> {
        self.results(key, InvocationKind::Call, steps).await
    }

    /// Runs a query that must succeed, and returns the result of each step.
    pub(super) async fn query(&mut self, key: &str, steps: Value) -> Vec<Value> {
        self.results(key, InvocationKind::ClientQuery, steps).await
    }

    /// Runs a call that must fail, and returns its error.
    pub(super) async fn call_err(&mut self, key: &str, steps: Value) -> String {
        let result = self.invoke(key, InvocationKind::Call, &steps.to_string()).await;
        result.expect_err("the call must fail").to_string()
    }

    /// Returns the rows of a statement, which runs as a query.
    pub(super) async fn rows(&mut self, key: &str, sql: &str) -> Value {
        self.query(key, json!([sql])).await[0]["rows"].take()
    }

    /// Checks the rows of a statement and the database's integrity, on this instance and on a new one.
    pub(super) async fn assert_stored(&mut self, key: &str, sql: &str, expected: Value) {
        for instance in ["same", "new"] {
            assert_eq!(self.rows(key, sql).await, expected, "on the {instance} instance");
            assert_eq!(self.rows(key, "PRAGMA integrity_check").await, json!([["ok"]]));
            self.restart();
        }
    }

    async fn results(&mut self, key: &str, purpose: InvocationKind, steps: Value) -> Vec<Value> {
        let reply = self.invoke(key, purpose, &steps.to_string()).await;
        serde_json::from_slice(&reply.unwrap_or_else(|error| panic!("{steps}: {error}")).body).unwrap()
    }
}

/// Returns a step whose SQL error does not fail the call.
pub(super) fn attempt(sql: &str) -> Value {
    json!({ "sql": sql, "try": true })
}

/// Returns a table expression with one column `i`, which counts from 1 to `count`.
pub(super) fn series(count: usize) -> String {
    format!("(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count}) SELECT i FROM n)")
}
