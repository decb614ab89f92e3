//! The RFC 9457 error response.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::code::Code;
use crate::string_enum::string_enum;

/// The media type of an error response.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// An error response (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// The error code. `docs/reference/errors.md` explains how to handle each one.
    #[schemars(schema_with = "codes")]
    pub code: String,
    /// A short description of the error code.
    pub title: String,
    /// A description of this particular failure.
    pub detail: String,
    /// Whether the request was executed.
    #[schemars(schema_with = "executed")]
    pub executed: String,
    /// Whether retrying the same request is safe and likely to succeed.
    pub retryable: bool,
    /// The shard's epoch, if the node knows it.
    pub epoch: u64,
    /// Present if a class rejected the call before any method ran.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<RejectionReason>,
}

string_enum! {
    /// The reason why a class rejected a call before any method ran.
    RejectionReason {
        /// The class's `authorize` returned false.
        Denied = "denied",
        /// The class has no such public method.
        UnknownMethod = "unknown-method",
    }
}

impl Problem {
    /// Returns whether the error has this code.
    pub fn is(&self, code: Code) -> bool {
        self.code == code.name()
    }
}

fn codes(_: &mut SchemaGenerator) -> Schema {
    let mut names: Vec<&str> = Code::ALL.iter().map(|code| code.name()).collect();
    names.dedup();
    json_schema!({ "type": "string", "enum": names })
}

fn executed(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "enum": ["no", "rolled-back", "unknown"] })
}
