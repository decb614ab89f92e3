//! Access control for the API: tokens and their roles. Only the digest of a token's secret is stored.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use shardloom_protocol::digest::Digest;

use crate::level::FormatLevel;
use crate::token_limits::{TOKEN_WORKLOADS_MAX, TokenLimits};

/// Maximum number of tokens. A request's token is compared with every one of them.
pub const ACCESS_TOKENS_MAX: usize = 200;
/// Maximum length of a token name, which appears in tables and in the audit log.
pub const ACCESS_NAME_BYTES_MAX: usize = 64;
/// The name of the admin token that is created at bootstrap.
pub const FOUNDER: &str = "founder";

/// The permissions of a token. Roles are ordered, and each includes the management permissions of all lower
/// roles. [`TokenRole::may_call`] is independent of that order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TokenRole {
    /// Can read everything except shard state and tokens, and cannot change anything.
    Reader,
    /// Can deploy and undeploy workloads, upload components and set the weigher.
    Deployer,
    /// Can do everything.
    Admin,
    /// Can only call workloads that require a token. This is the lowest role, although it was added last.
    Caller,
}

impl TokenRole {
    /// Returns whether the role can call workloads. A call can read and change state, which a reader may not.
    pub fn may_call(self) -> bool {
        self != TokenRole::Reader
    }
}

impl Ord for TokenRole {
    fn cmp(&self, other: &TokenRole) -> Ordering {
        let rank = |role| TokenRole::ALL.iter().position(|other_role| *other_role == role);
        rank(*self).cmp(&rank(*other))
    }
}

impl PartialOrd for TokenRole {
    fn partial_cmp(&self, other: &TokenRole) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The error for an unknown role name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid role {text:?}: expected caller, reader, deployer or admin")]
pub struct ParseRoleError {
    text: String,
}

impl TokenRole {
    /// All roles, from least to most privileged.
    pub const ALL: [TokenRole; 4] =
        [TokenRole::Caller, TokenRole::Reader, TokenRole::Deployer, TokenRole::Admin];

    pub fn name(self) -> &'static str {
        match self {
            TokenRole::Caller => "caller",
            TokenRole::Reader => "reader",
            TokenRole::Deployer => "deployer",
            TokenRole::Admin => "admin",
        }
    }
}

impl TokenRole {
    /// Returns the format level that this role requires.
    pub(crate) fn level(self) -> FormatLevel {
        match self {
            TokenRole::Reader | TokenRole::Deployer | TokenRole::Admin => FormatLevel(1),
            TokenRole::Caller => FormatLevel(8),
        }
    }
}

impl fmt::Display for TokenRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for TokenRole {
    type Err = ParseRoleError;

    fn from_str(text: &str) -> Result<TokenRole, ParseRoleError> {
        let matching_role = TokenRole::ALL.into_iter().find(|role| role.name() == text);
        matching_role.ok_or_else(|| ParseRoleError { text: text.chars().take(40).collect() })
    }
}

/// An API token, as stored in the control state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessToken {
    /// The SHA-256 of the token's secret.
    pub digest: Digest,
    pub role: TokenRole,
    /// The index of the entry that created the token.
    pub since: u64,
    /// Restrictions in addition to the role. From level 9, snapshots store them after all other data.
    #[serde(skip)]
    pub limits: Arc<TokenLimits>,
}

impl AccessToken {
    /// Returns whether this is a cluster-wide admin token that does not expire.
    fn is_permanent_admin(&self) -> bool {
        self.role == TokenRole::Admin && self.limits.is_unrestricted()
    }
}

/// The reason why a token could not be created or revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccessError {
    #[error(
        "invalid token name {name:?}: use 1 to {ACCESS_NAME_BYTES_MAX} letters, digits, `-`, `_`, `.` or \
         `@`"
    )]
    BadName { name: String },
    #[error(
        "token {name:?} already exists: choose another name, or revoke it with `shardloom token revoke \
         {name}`"
    )]
    NameTaken { name: String },
    #[error("token {name:?} not found: list tokens with `shardloom token list`")]
    Unknown { name: String },
    #[error("the cluster has reached its limit of {ACCESS_TOKENS_MAX} tokens: revoke unused tokens first")]
    TooMany,
    /// Revoking the token would leave the cluster without an administrator.
    #[error("{name:?} is the last cluster-wide admin token that does not expire: create another one first")]
    LastAdmin { name: String },
    #[error(
        "a token can list at most {TOKEN_WORKLOADS_MAX} workloads: use a prefix pattern such as preview-*"
    )]
    TooManyWorkloads,
}

/// All tokens, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTokens {
    by_name: BTreeMap<String, AccessToken>,
}

impl AccessTokens {
    /// Returns the tokens of a new cluster, which are just the bootstrap admin token.
    pub fn bootstrap(digest: Digest, index: u64) -> AccessTokens {
        let founder = AccessToken { digest, role: TokenRole::Admin, since: index, limits: Arc::default() };
        AccessTokens { by_name: BTreeMap::from([(FOUNDER.to_owned(), founder)]) }
    }

    /// Returns all tokens, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AccessToken)> {
        self.by_name.iter().map(|(name, token)| (name.as_str(), token))
    }

    /// Returns the name and token whose secret has this SHA-256. Runs in constant time, regardless of which
    /// token matches and where digests differ.
    pub fn find_by_digest(&self, sha256: &[u8; 32]) -> Option<(&str, &AccessToken)> {
        let mut holder = None;
        for (name, token) in self.iter() {
            let pairs = token.digest.0.iter().zip(sha256);
            let difference = pairs.fold(0, |difference, (a, b)| difference | (a ^ b));
            if std::hint::black_box(difference) == 0 {
                holder = Some((name, token));
            }
        }
        holder
    }

    /// Adds a token.
    pub fn create(
        &mut self,
        name: String,
        role: TokenRole,
        digest: Digest,
        index: u64,
    ) -> Result<(), AccessError> {
        if !is_valid_name(&name) {
            return Err(AccessError::BadName { name: name.chars().take(ACCESS_NAME_BYTES_MAX).collect() });
        }
        if self.by_name.contains_key(&name) {
            return Err(AccessError::NameTaken { name });
        }
        if self.by_name.len() >= ACCESS_TOKENS_MAX {
            return Err(AccessError::TooMany);
        }
        self.by_name.insert(name, AccessToken { digest, role, since: index, limits: Arc::default() });
        Ok(())
    }

    /// Returns the limits of all tokens that have any.
    pub fn limits(&self) -> BTreeMap<String, TokenLimits> {
        let limited_tokens = self.by_name.iter().filter(|(_, token)| !token.limits.is_unrestricted());
        limited_tokens.map(|(name, token)| (name.clone(), TokenLimits::clone(&token.limits))).collect()
    }

    /// Sets the limits of the named tokens.
    pub fn set_limits(&mut self, limits: BTreeMap<String, TokenLimits>) {
        for (name, limits) in limits {
            if let Some(token) = self.by_name.get_mut(&name) {
                token.limits = Arc::new(limits);
            }
        }
    }

    /// Removes an expired token, if it was created by the entry `since`. Fails if that token no longer exists
    /// or has no expiry.
    pub fn expire(&mut self, name: &str, since: u64) -> Result<(), AccessError> {
        let expires = |token: &&AccessToken| token.since == since && token.limits.ends_at_unix_ms.is_some();
        if self.by_name.get(name).filter(expires).is_none() {
            return Err(AccessError::Unknown { name: name.chars().take(ACCESS_NAME_BYTES_MAX).collect() });
        }
        self.by_name.remove(name);
        Ok(())
    }

    /// Removes a token. Fails if it is the last permanent admin token.
    pub fn revoke(&mut self, name: &str) -> Result<(), AccessError> {
        let truncate = |name: &str| name.chars().take(ACCESS_NAME_BYTES_MAX).collect();
        let Some(token) = self.by_name.get(name) else {
            return Err(AccessError::Unknown { name: truncate(name) });
        };
        let permanent_admins = self.by_name.values().filter(|token| token.is_permanent_admin()).count();
        if token.is_permanent_admin() && permanent_admins == 1 {
            return Err(AccessError::LastAdmin { name: truncate(name) });
        }
        self.by_name.remove(name);
        Ok(())
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
    !name.is_empty() && name.len() <= ACCESS_NAME_BYTES_MAX && name.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrapped() -> AccessTokens {
        AccessTokens::bootstrap(Digest([1; 32]), 1)
    }

    #[test]
    fn lookup_requires_exact_digest() {
        let mut tokens = bootstrapped();
        tokens.create("ci".into(), TokenRole::Deployer, Digest([2; 32]), 7).unwrap();
        let look_up = |digest| tokens.find_by_digest(&digest).map(|(name, token)| (name, token.role));
        assert_eq!(look_up([1; 32]), Some((FOUNDER, TokenRole::Admin)));
        assert_eq!(look_up([2; 32]), Some(("ci", TokenRole::Deployer)));
        let mut close = [2; 32];
        close[31] = 3;
        assert_eq!(look_up(close), None);
    }

    #[test]
    fn name_is_unique_until_revoked() {
        let mut tokens = bootstrapped();
        let create = |tokens: &mut AccessTokens, name: &str| {
            tokens.create(name.into(), TokenRole::Reader, Digest([3; 32]), 2)
        };
        create(&mut tokens, "board").unwrap();
        assert!(matches!(create(&mut tokens, "board"), Err(AccessError::NameTaken { .. })));
        tokens.revoke("board").unwrap();
        assert!(tokens.find_by_digest(&[3; 32]).is_none());
        assert!(matches!(tokens.revoke("board"), Err(AccessError::Unknown { .. })));
        create(&mut tokens, "board").unwrap();
        for bad in ["", "node 1", "a/b", &"x".repeat(65)] {
            assert!(matches!(create(&mut tokens, bad), Err(AccessError::BadName { .. })), "{bad:?}");
        }
    }

    #[test]
    fn last_admin_and_token_limit_enforced() {
        let mut tokens = bootstrapped();
        assert!(matches!(tokens.revoke(FOUNDER), Err(AccessError::LastAdmin { .. })));
        tokens.create("other".into(), TokenRole::Admin, Digest([4; 32]), 2).unwrap();
        tokens.revoke(FOUNDER).unwrap();
        for number in tokens.by_name.len()..ACCESS_TOKENS_MAX {
            tokens.create(format!("t{number}"), TokenRole::Reader, Digest([5; 32]), 3).unwrap();
        }
        let one_more = tokens.create("more".into(), TokenRole::Reader, Digest([6; 32]), 4);
        assert_eq!(one_more, Err(AccessError::TooMany));
    }

    #[test]
    fn expiring_token_is_not_permanent_admin() {
        let mut tokens = bootstrapped();
        let expiring_limits = TokenLimits { ends_at_unix_ms: Some(5), ..TokenLimits::default() };
        for (name, since) in [("today", 2), ("later", 3)] {
            tokens.create(name.into(), TokenRole::Admin, Digest([since as u8; 32]), since).unwrap();
        }
        tokens.set_limits([("today".to_owned(), expiring_limits.clone())].into());
        assert_eq!(tokens.limits(), [("today".to_owned(), expiring_limits)].into());
        tokens.revoke("later").unwrap();
        assert!(matches!(tokens.revoke(FOUNDER), Err(AccessError::LastAdmin { .. })));
        // A newer token has reused the name, or the token has no expiry.
        for (name, since) in [("today", 9), (FOUNDER, 1), ("nobody", 2)] {
            assert!(matches!(tokens.expire(name, since), Err(AccessError::Unknown { .. })), "{name}");
        }
        tokens.expire("today", 2).unwrap();
        assert!(tokens.find_by_digest(&[2; 32]).is_none() && tokens.limits().is_empty());
    }

    #[test]
    fn roles_are_ordered_and_parse() {
        assert!(TokenRole::ALL.is_sorted() && TokenRole::Caller < TokenRole::Reader);
        for role in TokenRole::ALL {
            assert_eq!(role.name().parse(), Ok(role));
        }
        assert!("root".parse::<TokenRole>().is_err());
    }
}
