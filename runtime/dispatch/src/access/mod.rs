//! Authorization.
//!
//! Client calls, API operations and node-initiated actions all go through [`check_access`], which uses no
//! clock, lock or network. The caller authenticates first, and passes the tokens from a view that is no older
//! than the lease under which the node acts. Nothing else creates a [`Permitted`], and one is required to run
//! a component or write to the control log.
//!
//! `cases.md` lists the cases, and is also the input of a test.

#[cfg(test)]
mod cases;
mod token_scope;
pub mod token_secret;
mod visibility;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use shardloom_api::Code;
use shardloom_control::{AccessToken, AccessTokens, Author, TokenLimits, TokenRole};
use shardloom_protocol::admission::AuthMode;
use shardloom_protocol::credentials::Credentials;
pub use shardloom_protocol::operation::Trigger;
use shardloom_sharding::ids::NodeId;

pub use self::token_scope::OperationTarget;
use self::token_scope::{check_scope, check_workload_scope};
pub use self::visibility::{Visibility, path_segments};
use crate::view::inherited::is_unnamed;
use crate::view::{View, Workload};

/// The originator of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// A client, with the credentials that it presented.
    Client(Credentials),
    /// A node of this cluster.
    Node(NodeId),
    /// A client of a removed node, whose claims about credentials are no longer trusted.
    ViaRemovedNode,
}

/// A request to run a version of a workload.
#[derive(Debug)]
pub struct RunRequest {
    version: Arc<Workload>,
    trigger: Trigger,
    visibility: Visibility,
    /// The gateways that may call the workload.
    invokers: Option<Arc<BTreeSet<String>>>,
}

impl RunRequest {
    /// `target` is the method or, for an HTTP component, the path and query.
    pub fn new(version: Arc<Workload>, trigger: Trigger, target: &str) -> RunRequest {
        let visibility = Visibility::for_target(&version.spec, target);
        RunRequest { version, trigger, visibility, invokers: None }
    }

    /// Also admits the gateways that have a grant for the workload in `view`.
    #[must_use]
    pub fn with_grants(self, view: &View) -> RunRequest {
        RunRequest { invokers: view.invokers.get(&self.version.name).cloned(), ..self }
    }
}

/// An action that changes or reads the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterAction {
    /// An API operation that requires at least this role.
    Operation(TokenRole, OperationTarget),
    /// A node records the output of the weigher, which an operator has configured.
    RecordWeights,
    /// A node pins a workload's keys to their shards, or lets a deploy move them. The deploy was already
    /// authorized.
    PinKeys,
    /// The leader revokes an expired token. The token's creator chose the expiry time.
    ExpireToken,
    /// The leader ends a backup or a reshard whose renewal is overdue.
    ExpireOperation,
    /// A node creates the token that was requested on its disk while it was stopped. Anyone who can write to
    /// that disk already has full control.
    CreateRescueToken,
}

/// The identities that may access a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessPolicy<'a> {
    /// Anyone.
    Open,
    /// Clients on a node's own machine, and those that [`AccessPolicy::Token`] admits.
    Local(&'a str),
    /// Holders of a cluster token that covers this workload.
    Token(&'a str),
    /// Admins, and holders of a token that names this workload.
    NamedToken(&'a str),
    /// Holders of a token that has at least this role and covers this target.
    Role(TokenRole, &'a OperationTarget),
    /// Holders of a JWT with this issuer and audience.
    Issuer(&'a str, &'a str),
    /// The nodes of the cluster.
    Nodes,
    /// Only timers and workload messages, and no external caller.
    Host,
    /// The path is ambiguous, so no policy can be chosen.
    Ambiguous,
}

/// An action that requires authorization.
pub trait Protected {
    fn policy(&self) -> AccessPolicy<'_>;

    /// Checks that the gateway has a grant for this action. Returns the workload that it calls.
    fn check_gateway(&self, gateway: &str) -> Result<&str, AccessError>;
}

impl Protected for RunRequest {
    fn check_gateway(&self, gateway: &str) -> Result<&str, AccessError> {
        let workload = &self.version.name;
        let reason = if self.version.spec.is_gateway() {
            "a gateway cannot call another gateway".to_owned()
        } else if !self.invokers.as_ref().is_some_and(|invokers| invokers.contains(gateway)) {
            format!(
                "if that name is correct, list its project in `workloads` of [gateway], or deploy with \
                 --grant invoke:{workload}"
            )
        } else if matches!(self.version.spec.callers, AuthMode::Jwt { .. }) {
            // Such a handler trusts the `authorization` header, which a gateway could set to anything.
            "that workload requires a JWT: deploy it with --callers token".to_owned()
        } else {
            return Ok(workload);
        };
        Err(AccessError::GatewayDenied { gateway: gateway.to_owned(), workload: workload.clone(), reason })
    }

    fn policy(&self) -> AccessPolicy<'_> {
        match (self.trigger, self.visibility) {
            (Trigger::Stored | Trigger::Delivered | Trigger::Manual, _)
            | (Trigger::ClientMessage, Visibility::Public) => AccessPolicy::Nodes,
            (Trigger::Client | Trigger::Preflight | Trigger::ClientMessage, Visibility::HostOnly) => {
                AccessPolicy::Host
            }
            (Trigger::Client | Trigger::Preflight | Trigger::ClientMessage, Visibility::Ambiguous) => {
                AccessPolicy::Ambiguous
            }
            (Trigger::Preflight, Visibility::Public) => AccessPolicy::Open,
            (Trigger::Client, Visibility::Public) | (Trigger::MessageStatus | Trigger::KeyListing, _) => {
                match &self.version.spec.callers {
                    AuthMode::Open => AccessPolicy::Open,
                    AuthMode::Local => AccessPolicy::Local(&self.version.name),
                    AuthMode::Token if self.invokers.is_none() => AccessPolicy::Token(&self.version.name),
                    AuthMode::Token | AuthMode::NamedToken => AccessPolicy::NamedToken(&self.version.name),
                    AuthMode::Jwt { issuer, audience } => {
                        AccessPolicy::Issuer(issuer, audience.as_deref().unwrap_or(&self.version.name))
                    }
                }
            }
        }
    }
}

impl Protected for ClusterAction {
    fn check_gateway(&self, _: &str) -> Result<&str, AccessError> {
        Err(AccessError::MissingCredentials("this cluster".into()))
    }

    fn policy(&self) -> AccessPolicy<'_> {
        match self {
            ClusterAction::Operation(role, target) => AccessPolicy::Role(*role, target),
            ClusterAction::RecordWeights
            | ClusterAction::PinKeys
            | ClusterAction::ExpireToken
            | ClusterAction::ExpireOperation
            | ClusterAction::CreateRescueToken => AccessPolicy::Nodes,
        }
    }
}

/// The reason that access was denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// The credentials are missing or of the wrong kind.
    #[error("this request requires a token issued by {0}: send it as `authorization: Bearer TOKEN`")]
    MissingCredentials(String),
    #[error(
        "{0} has `callers` set to `local`, so it admits calls without a token only from a node's own machine, and \
         not through a proxy: send a token as `authorization: Bearer TOKEN`, or deploy it with --callers open"
    )]
    NotLocal(String),
    #[error(
        "{workload} admits only its gateway, admins, and tokens that name it, but the token {name} is for the whole \
         cluster: create one with `shardloom token create --role caller --workload {workload}`"
    )]
    NotNamed { name: String, workload: String },
    #[error("the token was not issued by this cluster, has expired, or was revoked")]
    UnknownToken,
    #[error("the token {name} has the role {role}, but this request requires {needs}")]
    InsufficientRole { name: String, role: TokenRole, needs: TokenRole },
    /// The token does not cover the target.
    #[error("the token {name} is limited to {workloads}, but this request applies to {target}")]
    OutOfScope {
        name: String,
        /// The workloads that the token covers.
        workloads: String,
        target: OperationTarget,
    },
    /// A deploy's options exceed the token's scope.
    #[error(
        "the token {name} is limited to {workloads}, and {flags} exceeds that scope: deploy once with a \
         cluster-wide token, after which this token can deploy with the same options"
    )]
    OptionsOutOfScope {
        name: String,
        /// The workloads that the token covers.
        workloads: String,
        /// The deploy flags that exceed the scope.
        flags: String,
    },
    #[error("the gateway {gateway} may not call {workload}: {reason}")]
    GatewayDenied { gateway: String, workload: String, reason: String },
    #[error("only cluster nodes may send this request")]
    NodesOnly,
    #[error("the node that received this call was removed from the cluster: use another node")]
    NodeRemoved,
    /// The method or path is reserved by `--host-only`.
    #[error(
        "clients cannot call this method or path: it is internal (--host-only), so only timers and messages \
         from workloads can call it"
    )]
    HostOnly,
    /// The path is not normalized, so it might resolve to a host-only path.
    #[error(
        "the path must be normalized because this workload has --host-only paths: remove empty, `.` and \
         `..` segments, and do not percent-encode slashes or unreserved characters"
    )]
    AmbiguousPath,
}

impl AccessError {
    /// Returns the error code for the client.
    pub fn code(&self) -> Code {
        match self {
            AccessError::MissingCredentials(_) | AccessError::NotLocal(_) | AccessError::UnknownToken => {
                Code::Unauthenticated
            }
            AccessError::InsufficientRole { .. }
            | AccessError::NotNamed { .. }
            | AccessError::OutOfScope { .. }
            | AccessError::OptionsOutOfScope { .. } => Code::Forbidden,
            AccessError::NodesOnly | AccessError::HostOnly | AccessError::GatewayDenied { .. } => {
                Code::Forbidden
            }
            AccessError::AmbiguousPath => Code::BadRequest,
            AccessError::NodeRemoved => Code::NoLeader,
        }
    }
}

/// Proof that an action was authorized.
#[derive(Debug)]
pub struct Permitted<T> {
    principal: Principal,
    action: T,
}

/// Authorization to run a version of a workload.
pub type AuthorizedRun = Permitted<RunRequest>;

/// Authorization to change or read the cluster.
pub type AuthorizedAction = Permitted<ClusterAction>;

#[derive(Debug)]
enum Principal {
    Anonymous,
    Token { name: String, role: TokenRole, limits: Arc<TokenLimits> },
    Subject(String),
    GatewayUser(String),
    Node(NodeId),
}

/// Checks whether `identity` may perform `action`, given the cluster's current `tokens`.
pub fn check_access<T: Protected>(
    identity: &Identity,
    action: T,
    tokens: &AccessTokens,
) -> Result<Permitted<T>, AccessError> {
    let holder = |credentials: &Credentials| match credentials {
        Credentials::Token(digest) | Credentials::Local(Some(digest)) => {
            tokens.find_by_digest(&digest.0).ok_or(AccessError::UnknownToken)
        }
        Credentials::Nothing
        | Credentials::Local(None)
        | Credentials::Issued(_)
        | Credentials::Gateway(_) => Err(AccessError::MissingCredentials("this cluster".into())),
    };
    let token_principal = |(name, token): (&str, &AccessToken)| Principal::Token {
        name: name.to_owned(),
        role: token.role,
        limits: Arc::clone(&token.limits),
    };
    let principal = match (action.policy(), identity) {
        (_, Identity::ViaRemovedNode) => return Err(AccessError::NodeRemoved),
        (AccessPolicy::Host, _) => return Err(AccessError::HostOnly),
        (AccessPolicy::Ambiguous, _) => return Err(AccessError::AmbiguousPath),
        (AccessPolicy::Nodes, Identity::Node(node)) => Principal::Node(*node),
        (AccessPolicy::Nodes, _) | (_, Identity::Node(_)) => return Err(AccessError::NodesOnly),
        (_, Identity::Client(Credentials::Gateway(caller))) => {
            let workload = action.check_gateway(&caller.gateway)?;
            caller.name(workload).map_or(Principal::Anonymous, Principal::GatewayUser)
        }
        (AccessPolicy::Open, Identity::Client(Credentials::Nothing)) => Principal::Anonymous,
        (AccessPolicy::Open, Identity::Client(credentials))
        | (AccessPolicy::Local(_), Identity::Client(credentials @ Credentials::Local(_))) => {
            let caller = holder(credentials).ok().filter(|(_, token)| token.role.may_call());
            caller.map_or(Principal::Anonymous, token_principal)
        }
        (AccessPolicy::Local(workload), Identity::Client(credentials)) if holder(credentials).is_err() => {
            return Err(AccessError::NotLocal(workload.to_owned()));
        }
        (
            policy @ (AccessPolicy::Local(workload)
            | AccessPolicy::Token(workload)
            | AccessPolicy::NamedToken(workload)),
            Identity::Client(credentials),
        ) => {
            let (name, token) = holder(credentials)?;
            if !token.role.may_call() {
                return Err(AccessError::InsufficientRole {
                    name: name.to_owned(),
                    role: token.role,
                    needs: TokenRole::Caller,
                });
            }
            check_workload_scope(name, token, workload)?;
            if matches!(policy, AccessPolicy::NamedToken(_)) && is_unnamed(token) {
                return Err(AccessError::NotNamed { name: name.to_owned(), workload: workload.to_owned() });
            }
            token_principal((name, token))
        }
        (AccessPolicy::Role(required_role, target), Identity::Client(credentials)) => {
            let (name, token) = holder(credentials)?;
            if token.role < required_role {
                return Err(AccessError::InsufficientRole {
                    name: name.to_owned(),
                    role: token.role,
                    needs: required_role,
                });
            }
            check_scope(name, token, target)?;
            token_principal((name, token))
        }
        (AccessPolicy::Issuer(issuer, audience), Identity::Client(credentials)) => match credentials {
            // Tokens without a subject belong to many different callers, so they are anonymous.
            Credentials::Issued(issued) if issued.issuer == issuer && issued.audience == audience => {
                issued.subject.clone().map_or(Principal::Anonymous, Principal::Subject)
            }
            _ => return Err(AccessError::MissingCredentials(issuer.to_owned())),
        },
    };
    Ok(Permitted { principal, action })
}

impl Permitted<RunRequest> {
    /// Returns the caller name that components see: `token:NAME`, `jwt:SUBJECT`, `gateway:NAME/SUBJECT`, or
    /// `None` if anonymous.
    pub fn caller(&self) -> Option<String> {
        match &self.principal {
            Principal::Token { name, .. } => Some(format!("token:{name}")),
            Principal::Subject(subject) => Some(format!("jwt:{subject}")),
            Principal::GatewayUser(name) => Some(name.clone()),
            Principal::Anonymous | Principal::Node(_) => None,
        }
    }

    /// Returns the version that may run.
    pub fn version(&self) -> &Arc<Workload> {
        &self.action.version
    }
}

impl Deref for Permitted<RunRequest> {
    type Target = Workload;

    fn deref(&self) -> &Workload {
        &self.action.version
    }
}

impl Permitted<ClusterAction> {
    /// Returns the author to record in the audit log.
    pub fn author(&self) -> Author {
        match &self.principal {
            Principal::Token { name, .. } => Author::Token(name.clone()),
            Principal::Node(node) => Author::Node(*node),
            Principal::Anonymous | Principal::Subject(_) | Principal::GatewayUser(_) => {
                unreachable!("only tokens and nodes can be authorized for a cluster action")
            }
        }
    }

    /// Returns the token's role, or the admin role for a node.
    pub fn role(&self) -> TokenRole {
        match &self.principal {
            Principal::Token { role, .. } => *role,
            _ => TokenRole::Admin,
        }
    }
}
