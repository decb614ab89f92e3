//! API tokens and join tokens.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardloom_control::TokenRole::{Admin, Reader};
use shardloom_control::{TokenLimits, WorkloadPattern};

use crate::calendar::format_utc;
use crate::endpoint::EndpointScope::{Cluster, Shared};
use crate::endpoint::{Endpoint, Verb};
use crate::entry_time::Since;
use crate::string_enum::{string_enum, string_newtype};

/// Returns the token that authenticated the request.
pub const ME: Endpoint<(), (), Holder> =
    Endpoint::new(Verb::Get, "/v1/me", Reader, Shared, "Get the current token's name and permissions");
/// Lists API tokens.
pub const LIST: Endpoint<(), (), Vec<AccessToken>> =
    Endpoint::new(Verb::Get, "/v1/admin/access", Admin, Cluster, "List API tokens, without their secrets");
/// Creates an API token.
pub const CREATE: Endpoint<(), NewAccessToken, AccessSecret> = Endpoint::new(
    Verb::Post,
    "/v1/admin/access",
    Admin,
    Cluster,
    "Create an API token with a role, and an optional workload scope and expiry",
)
.creates();
/// Revokes an API token.
pub const REVOKE: Endpoint<(), (), Revoked> =
    Endpoint::new(Verb::Delete, "/v1/admin/access/{name}", Admin, Cluster, "Revoke an API token");
/// Creates a join token.
pub const JOIN_TOKEN: Endpoint<(), NewJoinToken, JoinToken> =
    Endpoint::new(Verb::Post, "/v1/admin/tokens", Admin, Cluster, "Create a join token");

string_newtype! {
    /// A token's role. Each role includes the permissions of the roles before it.
    TokenRole, shardloom_control::TokenRole::ALL.map(shardloom_control::TokenRole::name)
}

/// The token that authenticated the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Holder {
    /// The token name.
    pub name: String,
    /// The token's role.
    pub role: TokenRole,
    /// The token's workload scope and expiry.
    #[serde(flatten)]
    pub bounds: Bounds,
}

/// The token's workload scope and expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Bounds {
    /// The workloads that the token is restricted to, such as `shop` or `preview-*`. Omitted for a
    /// cluster-wide token.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub workloads: BTreeSet<String>,
    /// The expiry time, in RFC 3339 format. Omitted if the token never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The expiry time, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_unix_ms: Option<u64>,
}

impl Bounds {
    pub fn from_limits(limits: &TokenLimits) -> Bounds {
        Bounds {
            workloads: limits.workloads.iter().map(ToString::to_string).collect(),
            expires_at: limits.ends_at_unix_ms.map(format_utc),
            expires_at_unix_ms: limits.ends_at_unix_ms,
        }
    }
}

/// An API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccessToken {
    /// The token name.
    pub name: String,
    /// The token's role.
    pub role: TokenRole,
    /// The token's workload scope and expiry.
    #[serde(flatten)]
    pub bounds: Bounds,
    /// The creation time.
    #[serde(flatten)]
    pub since: Since,
}

/// A request to create an API token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAccessToken {
    /// The token name, shown in token lists and the audit log.
    pub name: String,
    /// The token's role.
    pub role: TokenRole,
    /// Restrict the token to these workloads. A trailing `*` matches all names with that prefix. If omitted,
    /// the token is cluster-wide.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub workloads: BTreeSet<WorkloadPattern>,
    /// The token's lifetime, in seconds. If omitted, the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
}

/// A newly created API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccessSecret {
    /// The token name.
    pub name: String,
    /// The token's role.
    pub role: TokenRole,
    /// The token's workload scope and expiry.
    #[serde(flatten)]
    pub bounds: Bounds,
    /// The token secret. It cannot be retrieved again.
    pub token: String,
}

string_enum! {
    /// The state of a token.
    TokenState {
        /// The token is no longer valid.
        Revoked = "revoked",
    }
}

/// A revoked API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revoked {
    /// The token name.
    pub name: String,
    /// The token's new state.
    pub state: TokenState,
}

/// A request to create a join token.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewJoinToken {
    /// The token's lifetime, in seconds. Defaults to the node's `timings.token_ms`, or to 900 if that is not
    /// set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
}

/// A single-use token that allows one node to join the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JoinToken {
    /// The token secret.
    pub token: String,
    /// The token's lifetime, in seconds.
    pub expires_in_s: u64,
}
