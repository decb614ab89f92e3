//! Whether a JSON Web Token is one of an issuer, for a workload, and of whom.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, JwkSet, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::Deserialize;
use tokio::time::Instant;

use super::issuer_keys::fetch;
use crate::problem::{Code, INVALID_TOKEN, Problem};

/// How long keys are used before they are asked for again: so long a key that was withdrawn is still good.
const FRESH: Duration = Duration::from_secs(600);
/// How long they are used where the issuer does not answer.
const STALE_MAX: Duration = Duration::from_secs(24 * 3600);
/// How often an issuer is asked at most, whatever tokens come.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// Issuers whose keys are kept; each is named by a deploy.
const ISSUERS_MAX: usize = 1_000;

/// What is signed by a key that nobody else has. Those with one secret for both sides are none.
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

/// The issuers that workloads go by.
#[derive(Debug, Default)]
pub(super) struct Issuers(Mutex<HashMap<String, Arc<Issuer>>>);

/// Whoever wants other keys waits until the request before has ended.
type Issuer = tokio::sync::Mutex<Known>;

#[derive(Debug, Default)]
struct Known {
    keys: Option<(Arc<JwkSet>, Instant)>,
    asked: Option<Instant>,
}

#[derive(Deserialize)]
struct Claims {
    sub: Option<String>,
}

impl Issuers {
    /// Whose token this is: its subject, if it names one.
    ///
    /// # Errors
    /// `unauthenticated` with what is wrong with it, or that the keys of the issuer cannot be had.
    pub(super) async fn subject(
        &self,
        token: &[u8],
        issuer: &str,
        audience: &str,
    ) -> Result<Option<String>, Problem> {
        let denied = |words: &str| {
            let problem = Problem::new(Code::Unauthenticated, format!("the token is refused: {words}"));
            Problem { challenge: Some(INVALID_TOKEN.to_owned()), ..problem }
        };
        let head = decode_header(token).map_err(|_| denied("it is no JSON Web Token"))?;
        if !ALGORITHMS.contains(&head.alg) {
            return Err(denied("it must be signed by RSA, by an elliptic curve or by Ed25519"));
        }
        let key = self.key(issuer, head.kid.as_deref()).await?;
        let key = key.ok_or_else(|| denied(&format!("{issuer} has no key of that name")))?;
        let key =
            DecodingKey::from_jwk(&key).map_err(|_| denied("its issuer's key is of an unknown kind"))?;
        let mut wanted = Validation::new(head.alg);
        wanted.validate_nbf = true;
        wanted.set_audience(&[audience]);
        let bare = issuer.trim_end_matches('/');
        wanted.set_issuer(&[bare.to_owned(), format!("{bare}/")]);
        wanted.set_required_spec_claims(&["exp", "iss", "aud"]);
        let claims = decode::<Claims>(token, &key, &wanted).map_err(|error| {
            denied(&match error.kind() {
                ErrorKind::ExpiredSignature => "it has expired".to_owned(),
                ErrorKind::ImmatureSignature => "it is not valid yet".to_owned(),
                ErrorKind::InvalidAudience => format!(
                    "it is not for {audience:?}: have it issued for that, or deploy with --callers jwt:ISSUER#AUDIENCE"
                ),
                ErrorKind::InvalidIssuer => format!("it is not of {issuer}"),
                ErrorKind::MissingRequiredClaim(claim) => format!("it lacks the claim {claim}"),
                _ => "it is not signed by its issuer".to_owned(),
            })
        })?;
        Ok(claims.claims.sub.filter(|subject| !subject.is_empty()))
    }

    /// The key of that name, or the only one where the token names none.
    async fn key(&self, issuer: &str, name: Option<&str>) -> Result<Option<Jwk>, Problem> {
        let known = self.of(issuer);
        let mut known = known.lock().await;
        let now = Instant::now();
        let age = known.keys.as_ref().map(|(_, since)| now.duration_since(*since));
        let found = known.keys.as_ref().and_then(|(keys, _)| pick(keys, name));
        let may_ask = known.asked.is_none_or(|asked| now.duration_since(asked) >= ASKED_EVERY);
        if may_ask && (found.is_none() || age.is_none_or(|age| age >= FRESH)) {
            known.asked = Some(now);
            match fetch(issuer).await {
                Ok(keys) => {
                    known.keys = Some((Arc::new(keys), now));
                }
                Err(trouble) => {
                    tracing::warn!(issuer, trouble, "the keys of an issuer of tokens cannot be had");
                }
            }
        }
        match &known.keys {
            Some((keys, since)) if now.duration_since(*since) < STALE_MAX => Ok(pick(keys, name)),
            _ => {
                // Why is for the node's log: callers are strangers.
                let words = "tokens cannot be checked, since the keys of their issuer cannot be had";
                Err(Problem::new(Code::IssuerUnavailable, words))
            }
        }
    }

    fn of(&self, issuer: &str) -> Arc<Issuer> {
        let mut issuers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if issuers.len() >= ISSUERS_MAX && !issuers.contains_key(issuer) {
            issuers.clear();
        }
        Arc::clone(issuers.entry(issuer.to_owned()).or_default())
    }
}

fn pick(keys: &JwkSet, name: Option<&str>) -> Option<Jwk> {
    let signs = |key: &&Jwk| !matches!(key.common.public_key_use, Some(PublicKeyUse::Encryption));
    match name {
        Some(name) => {
            keys.keys.iter().filter(signs).find(|key| key.common.key_id.as_deref() == Some(name)).cloned()
        }
        None => {
            let mut signing = keys.keys.iter().filter(signs);
            signing.next().filter(|_| signing.next().is_none()).cloned()
        }
    }
}
