//! Verifies a JSON Web Token's issuer and audience, and extracts its subject.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use tokio::time::Instant;

use super::issuer_keys::fetch;
use crate::problem::{Code, INVALID_TOKEN, Problem};

/// How often the background task looks for keys to refresh.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The age at which keys are refreshed. With [`REFRESH_INTERVAL`], a withdrawn key works for ten minutes.
const REFRESH_AGE: Duration = Duration::from_secs(540);
/// Issuers that are refreshed concurrently, so that a few unreachable ones do not delay the others.
const REFRESHES_MAX: usize = 16;
/// How long cached keys are used while the issuer is unreachable.
const KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The minimum interval between fetches from one issuer, whatever tokens arrive.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Asymmetric algorithms only. Shared-secret algorithms are not accepted.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// The key cache, with one entry for each issuer that a running version names.
///
/// A caller whose key is cached never waits for the issuer.
#[derive(Debug, Default)]
pub(super) struct IssuerCache(Mutex<HashMap<String, Arc<Issuer>>>);

#[derive(Debug, Default)]
struct Issuer {
    cached_keys: Mutex<Option<CachedKeys>>,
    /// When the last fetch started. Locked during a fetch, so that there is one at a time.
    last_fetch: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Debug, Clone)]
struct CachedKeys {
    keys: Arc<JwkSet>,
    fetched_at: Instant,
}

impl Issuer {
    /// Returns the cached keys if they are younger than `age_max`.
    fn keys(&self, age_max: Duration) -> Option<Arc<JwkSet>> {
        let cached_keys = self.cached_keys.lock().clone()?;
        (cached_keys.fetched_at.elapsed() < age_max).then_some(cached_keys.keys)
    }

    /// Fetches the keys, unless a fetch started within [`FETCH_INTERVAL_MIN`] before this call.
    async fn update(&self, address: &str) {
        let called_at = Instant::now();
        let mut last_fetch = self.last_fetch.lock().await;
        if last_fetch.is_some_and(|last| called_at < last + FETCH_INTERVAL_MIN) {
            return;
        }
        let fetched_at = *last_fetch.insert(Instant::now());
        match fetch(address).await {
            Ok(keys) => {
                let cached_keys = CachedKeys { keys: Arc::new(keys), fetched_at };
                *self.cached_keys.lock() = Some(cached_keys);
            }
            Err(error) => {
                tracing::warn!(
                    issuer = address,
                    trouble = error,
                    "failed to fetch the JWT issuer's signing keys"
                );
            }
        }
    }
}

#[derive(Deserialize)]
struct Claims {
    sub: Option<String>,
}

impl IssuerCache {
    /// Verifies a token and returns its subject, if it has one. Fails with `unauthenticated` if the token is
    /// invalid, or with `issuer-unavailable` if the issuer's keys cannot be fetched.
    pub(super) async fn verify(
        &self,
        token: &[u8],
        issuer: &str,
        audience: &str,
    ) -> Result<Option<String>, Problem> {
        let invalid_token = |message: &str| {
            let problem = Problem::new(Code::Unauthenticated, format!("invalid token: {message}"));
            Problem { challenge: Some(INVALID_TOKEN.to_owned()), ..problem }
        };
        let head = decode_header(token).map_err(|_| invalid_token("it is not a JSON Web Token"))?;
        if !ALGORITHMS.contains(&head.alg) {
            return Err(invalid_token("it must be signed with RSA, ECDSA or Ed25519"));
        }
        let key = self.key(issuer, head.kid.as_deref()).await?;
        let key =
            key.ok_or_else(|| invalid_token(&format!("{issuer} has no key with the token's key ID")))?;
        let key = DecodingKey::from_jwk(&key)
            .map_err(|_| invalid_token("the issuer's key type is not supported"))?;
        let mut validation = Validation::new(head.alg);
        validation.validate_nbf = true;
        validation.set_audience(&[audience]);
        let trimmed_issuer = issuer.trim_end_matches('/');
        validation.set_issuer(&[trimmed_issuer.to_owned(), format!("{trimmed_issuer}/")]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        let claims = decode::<Claims>(token, &key, &validation).map_err(|error| {
            invalid_token(&match error.kind() {
                ErrorKind::ExpiredSignature => "it has expired".to_owned(),
                ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
                ErrorKind::InvalidAudience => format!(
                    "its audience is not {audience:?}: request a token for that audience, or deploy with \
                     --callers jwt:ISSUER#AUDIENCE"
                ),
                ErrorKind::InvalidIssuer => format!("it was not issued by {issuer}"),
                ErrorKind::MissingRequiredClaim(claim) => format!("it lacks the claim {claim}"),
                _ => "it is not signed by its issuer".to_owned(),
            })
        })?;
        Ok(claims.claims.sub.filter(|subject| !subject.is_empty()))
    }

    /// Returns the key with this ID or, if the token names none, the issuer's only key.
    async fn key(&self, issuer: &str, name: Option<&str>) -> Result<Option<Jwk>, Problem> {
        let entry = Arc::clone(self.entries().entry(issuer.to_owned()).or_default());
        if let Some(key) = entry.keys(KEYS_AGE_MAX).and_then(|keys| find_signing_key(&keys, name)) {
            return Ok(Some(key));
        }
        entry.update(issuer).await;
        // The cause goes only to the node's log, because callers are unauthenticated.
        let message = "cannot verify the token: failed to fetch the issuer's signing keys";
        let keys = entry.keys(KEYS_AGE_MAX).ok_or_else(|| Problem::new(Code::IssuerUnavailable, message))?;
        Ok(find_signing_key(&keys, name))
    }

    /// Drops the issuers that are not in use, and refreshes the old keys of the others.
    pub(super) async fn refresh(&self, in_use: &BTreeSet<String>) {
        self.entries().retain(|address, _| in_use.contains(address));
        let mut due = self.entries().clone();
        due.retain(|_, issuer| issuer.keys(REFRESH_AGE).is_none());
        let update = |(address, issuer): (String, Arc<Issuer>)| async move { issuer.update(&address).await };
        stream::iter(due).for_each_concurrent(REFRESHES_MAX, update).await;
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<String, Arc<Issuer>>> {
        self.0.lock()
    }
}

fn find_signing_key(keys: &JwkSet, name: Option<&str>) -> Option<Jwk> {
    let signs = |key: &&Jwk| !matches!(key.common.public_key_use, Some(PublicKeyUse::Encryption));
    match name {
        Some(name) => {
            keys.keys.iter().filter(signs).find(|key| key.common.key_id.as_deref() == Some(name)).cloned()
        }
        None => {
            let mut signing_keys = keys.keys.iter().filter(signs);
            signing_keys.next().filter(|_| signing_keys.next().is_none()).cloned()
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;

    /// An issuer that accepts connections and never replies, and a cache that has its key `known`.
    async fn unresponsive_issuer(age: Duration) -> (TcpListener, String, IssuerCache) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let keys = json!({ "keys": [{ "kty": "RSA", "kid": "known", "n": "AQAB", "e": "AQAB" }] });
        let keys = Arc::new(serde_json::from_value(keys).unwrap());
        let cached_keys = Mutex::new(Some(CachedKeys { keys, fetched_at: Instant::now() - age }));
        let issuers = IssuerCache::default();
        issuers.entries().insert(address.clone(), Arc::new(Issuer { cached_keys, ..Issuer::default() }));
        (listener, address, issuers)
    }

    fn is_cached(issuers: &IssuerCache, address: &str) -> bool {
        matches!(issuers.key(address, Some("known")).now_or_never(), Some(Ok(Some(_))))
    }

    #[tokio::test]
    async fn cached_key_does_not_wait_for_lookup() {
        let (listener, address, issuers) = unresponsive_issuer(Duration::ZERO).await;
        let mut lookup = Box::pin(issuers.key(&address, Some("unknown")));
        let _connection = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = &mut lookup => panic!("an unknown key must be fetched"),
        };
        assert!(is_cached(&issuers, &address));
    }

    #[tokio::test]
    async fn old_keys_are_refreshed_in_background() {
        let (listener, address, issuers) = unresponsive_issuer(REFRESH_AGE).await;
        assert!(is_cached(&issuers, &address));
        let in_use = BTreeSet::from([address.clone()]);
        let mut refresh = Box::pin(issuers.refresh(&in_use));
        let _connection = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut refresh => panic!("old keys must be fetched"),
        };
        assert!(is_cached(&issuers, &address));
        issuers.refresh(&BTreeSet::new()).await;
        assert!(issuers.entries().is_empty());
    }
}
