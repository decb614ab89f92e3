//! The closed set of error codes, each with its HTTP status and default `executed` value.
//!
//! To add a code, declare its variant here and document it in `docs/reference/errors.md`.

use shardloom_protocol::call::Executed;

/// Declares `Code` from a table with one row per code.
macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = ($name:literal, $status:literal, $title:literal, $executed:ident),)+) => {
        /// An error code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Code {
            $($(#[$doc])* $code,)+
        }

        impl Code {
            /// All codes.
            pub const ALL: &[Code] = &[$(Code::$code),+];

            /// Returns the code's name, HTTP status, title and default `executed` value.
            const fn row(self) -> (&'static str, u16, &'static str, Executed) {
                match self {
                    $(Code::$code => ($name, $status, $title, Executed::$executed),)+
                }
            }
        }
    };
}

codes! {
    /// Returned by the guest: the request is invalid.
    Invalid = ("invalid", 400, "The workload rejected the request as invalid", RolledBack),
    /// Returned by the guest: the item does not exist.
    NotFound = ("not-found", 404, "The requested item was not found", RolledBack),
    /// Returned by the guest: the request conflicts with the state.
    Conflict = ("conflict", 409, "The request conflicts with the workload's state", RolledBack),
    /// Returned by the guest: any other failure.
    Failed = ("failed", 422, "The workload failed", RolledBack),
    /// A key that is not UTF-8, a bad header, or an invalid manifest or component.
    BadRequest = ("bad-request", 400, "Bad request", No),
    /// The idempotency key belongs to another request.
    KeyReused = ("key-reused", 422, "The idempotency key was used for a different request", No),
    /// The token is missing or invalid.
    Unauthenticated = ("unauthenticated", 401, "A valid token is required", No),
    /// The token does not allow this operation.
    Forbidden = ("forbidden", 403, "Permission denied", No),
    /// No workload has that name.
    UnknownWorkload = ("unknown-workload", 404, "Workload not found", No),
    /// The request names another cluster.
    WrongCluster = ("wrong-cluster", 421, "This node belongs to another cluster", No),
    /// No such path.
    UnknownRoute = ("unknown-route", 404, "Path not found", No),
    /// The path exists, but does not support the method.
    MethodNotAllowed = ("method-not-allowed", 405, "Method not allowed", No),
    /// Another deploy of the workload is in progress or finished first.
    DeployConflict = ("deploy-conflict", 409, "Conflict with another deploy of this workload", No),
    /// The body exceeds its size limit.
    BodyTooLarge = ("too-large", 413, "The body is too large", No),
    /// The key exceeds its size limit.
    KeyTooLarge = ("too-large", 414, "The key is too large", No),
    /// The headers exceed their size limit.
    HeadTooLarge = ("too-large", 431, "The headers are too large", No),
    /// The request uses an HTTP feature that nodes do not support.
    NotImplemented = ("not-implemented", 501, "Not implemented", No),
    /// The guest trapped.
    GuestTrap = ("guest-trap", 500, "The component trapped", RolledBack),
    /// The guest exceeded one of its limits.
    GuestLimit = ("guest-limit", 500, "The component exceeded a limit", RolledBack),
    /// A `wasi:http` component did not return a complete response.
    NoResponse = ("no-response", 502, "The component did not return a complete response", RolledBack),
    /// The workload's shard function did not return a shard.
    ShardFunctionFailed = ("shard-function-failed", 500, "The shard function failed", No),
    /// There is no leader, so leases expire.
    NoLeader = ("no-leader", 503, "The cluster has no leader", No),
    /// The shard is being handed over.
    Resharding = ("resharding", 503, "The shard is moving to another node", No),
    /// The shard has no owner.
    ShardUnavailable = ("shard-unavailable", 503, "The shard is unavailable", No),
    /// An operator has made the workload or the cluster read-only.
    Fenced = ("fenced", 503, "Writes are fenced", RolledBack),
    /// A queue is full.
    Overloaded = ("overloaded", 503, "The node is overloaded", No),
    /// The call exceeds a limit that applies to its key.
    TooManyCalls = ("too-many-calls", 429, "Rate or concurrency limit exceeded", No),
    /// The issuer of the callers' tokens is unreachable, so callers cannot be authenticated.
    IssuerUnavailable = ("issuer-unavailable", 503, "The token issuer is unavailable", No),
    /// The call was forwarded between nodes too many times.
    TooManyHops = ("too-many-hops", 503, "The call was forwarded too many times", No),
    /// The guest ran too long.
    GuestTimeout = ("guest-timeout", 504, "The component exceeded its CPU time limit", RolledBack),
    /// The caller's deadline passed.
    DeadlineExceeded = ("deadline-exceeded", 504, "Deadline exceeded", Unknown),
    /// The owner was lost while the call was in flight.
    OwnerLost = ("owner-lost", 502, "The shard's owner was lost during the call", Unknown),
    /// The disk is full.
    DiskFull = ("disk-full", 507, "The disk is full", No),
    /// A live node did not confirm a component; nothing changed.
    NotConfirmed = ("not-confirmed", 503, "A live node did not confirm the change", No),
    /// The cluster's state does not allow the operation; nothing changed.
    Refused = ("refused", 409, "The cluster's current state does not allow this operation", No),
    /// The change would destroy data or break an application; nothing changed.
    NeedsForce = ("needs-force", 409, "The change has consequences: to accept them, repeat it with force=true", No),
    /// This node failed in a way that no other code covers.
    Internal = ("internal", 500, "Internal error", Unknown),
}

impl Code {
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    pub const fn status(self) -> u16 {
        self.row().1
    }

    /// Returns a one-line description that is the same for every error with this code.
    pub const fn title(self) -> &'static str {
        self.row().2
    }

    /// Returns the `executed` value to report if nothing more specific is known.
    pub const fn executed(self) -> Executed {
        self.row().3
    }

    /// Returns whether the same request is likely to succeed a little later.
    pub fn is_transient(self) -> bool {
        self.status() == 503 || matches!(self, Code::DeadlineExceeded | Code::DeployConflict)
    }

    /// Parses a code name sent by a peer. A name that this version does not know becomes `Internal`.
    pub fn from_name(name: &str) -> Code {
        Code::ALL.iter().copied().find(|code| code.name() == name).unwrap_or(Code::Internal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_round_trip_with_error_status() {
        for code in Code::ALL {
            assert!((400..600).contains(&code.status()), "{code:?}");
            assert_eq!(Code::from_name(code.name()).name(), code.name());
        }
    }
}
