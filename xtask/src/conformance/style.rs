//! The two styles of workload, and how the suite calls each.

use anyhow::{Result, ensure};
use serde_json::Value;
use shardloom_harness::http::call_path;
use shardloom_harness::http::{Reply, encode_segment};

/// The interface that a workload implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkloadStyle {
    /// A shard handler, which is called by key and method.
    ShardHandler,
    /// A `wasi:http` component, which is called at `/KEY/METHOD`.
    Http,
}

impl WorkloadStyle {
    pub(super) const ALL: [WorkloadStyle; 2] = [WorkloadStyle::ShardHandler, WorkloadStyle::Http];

    /// Returns the name used in the results table.
    pub(super) fn name(self) -> &'static str {
        match self {
            WorkloadStyle::ShardHandler => "handler",
            WorkloadStyle::Http => "wasi:http",
        }
    }

    /// Returns the workload name of a language's guest.
    pub(super) fn workload(self, language: &str) -> String {
        match self {
            WorkloadStyle::ShardHandler => format!("conformance-{language}"),
            WorkloadStyle::Http => format!("conformance-http-{language}"),
        }
    }

    /// Returns the additional deploy flags.
    pub(super) fn deploy_flags(self) -> &'static [&'static str] {
        match self {
            WorkloadStyle::ShardHandler => &[],
            WorkloadStyle::Http => &["--key-from", "path:1"],
        }
    }

    /// Returns the additional deploy flags of the object-scoped workload: a grant for the mock server, or
    /// the flag that makes a client's `GET` a query.
    pub(super) fn object_scope_flags(self) -> &'static [&'static str] {
        match self {
            WorkloadStyle::ShardHandler => &["--grant", super::upstream::GRANT],
            WorkloadStyle::Http => &["--read-only", "GET"],
        }
    }

    pub(super) fn path(self, workload: &str, key: &str, method: &str) -> String {
        match self {
            WorkloadStyle::ShardHandler => call_path(workload, key, method),
            WorkloadStyle::Http => {
                format!("/w/{}/{}/{}", encode_segment(workload), encode_segment(key), encode_segment(method))
            }
        }
    }

    /// Checks the kind and the message prefix of a rejection by the guest.
    pub(super) fn check_rejection(self, reply: &Reply, kind: Rejection, message: &str) -> Result<()> {
        let (is_expected, actual) = match self {
            WorkloadStyle::ShardHandler => {
                let problem: Value = reply.json()?;
                let is_expected = problem["code"] == kind.code() && problem["executed"] == "rolled-back";
                (is_expected, problem["detail"].as_str().unwrap_or_default().to_owned())
            }
            WorkloadStyle::Http => (reply.status == kind.status(), reply.text()),
        };
        ensure!(is_expected, "answered {} {actual:?} instead of {kind:?}", reply.status);
        ensure!(actual.starts_with(message), "got the message {actual:?} instead of {message:?}");
        Ok(())
    }
}

/// The ways in which a guest rejects a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rejection {
    Invalid,
    NotFound,
    Conflict,
    Failed,
    /// A failure after a write, which must be rolled back.
    RolledBack,
    /// A write that the host rejects.
    TooLarge,
}

impl Rejection {
    fn code(self) -> &'static str {
        match self {
            Rejection::Invalid | Rejection::TooLarge => "invalid",
            Rejection::NotFound => "not-found",
            Rejection::Conflict => "conflict",
            Rejection::Failed | Rejection::RolledBack => "failed",
        }
    }

    /// Returns the HTTP status. A `wasi:http` request's writes are committed if the status is below 500.
    fn status(self) -> u16 {
        match self {
            Rejection::Invalid => 400,
            Rejection::NotFound => 404,
            Rejection::Conflict => 409,
            Rejection::Failed => 422,
            Rejection::RolledBack | Rejection::TooLarge => 500,
        }
    }
}
