//! Whether a client's call is taken: by who sends it, and by how many there are for its key.
//!
//! - `issuers` checks JSON Web Tokens, by the keys that `issuer_keys` fetches.
//! - `key_bounds` limits the calls of keys that begin alike: `--key-limit`.
//! - `settings` checks what a deploy says of both.

mod issuer_keys;
mod issuers;
mod key_bounds;
mod settings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use shardloom_control::Level;
use shardloom_protocol::admission::{Callers, KeyLimit, Most};
use shardloom_protocol::digest::Digest;
use shardloom_protocol::peer::PeerRequest;
use shardloom_protocol::shown::{Issued, Shown};
use shardloom_sharding::ids::NodeId;
use shardloom_transport::Class;
use tokio::time::{MissedTickBehavior, interval};

use self::issuers::Issuers;
pub use self::key_bounds::{KeyBounds, Place};
pub use self::settings::check;
use crate::access::token_secret::digest;
use crate::access::{Identity, OWNERS_DECIDE_SINCE};
use crate::cluster::ClusterClient;
use crate::problem::{Code, Problem};
use crate::view::Workload;

/// How often nodes tell each other what they have counted.
const TOLD_EVERY: Duration = Duration::from_secs(1);

/// What a node knows to decide that by.
#[derive(Debug)]
pub struct Admission {
    issuers: Issuers,
    /// How many calls there are for keys that are bounded.
    pub bounds: Arc<KeyBounds>,
}

impl Admission {
    /// One that counts here.
    pub fn new(bounds: Arc<KeyBounds>) -> Admission {
        Admission { issuers: Issuers::default(), bounds }
    }

    /// Who sends a call with this bearer token. One of an issuer is checked, if the workload goes by those.
    ///
    /// # Errors
    /// It is not as that issuer makes them, or the keys of the issuer cannot be had.
    pub async fn identify(&self, workload: &Workload, bearer: Option<&[u8]>) -> Result<Identity, Problem> {
        let Some(bearer) = bearer else { return Ok(Identity::Client(Shown::Nothing)) };
        Ok(Identity::Client(match &workload.spec.callers {
            Callers::Open | Callers::Token => Shown::Token(Digest(digest(bearer))),
            Callers::Jwt { issuer, audience } => {
                let audience = audience.as_deref().unwrap_or(&workload.name);
                // Boxed, since every call would carry the room for fetching keys.
                let subject = Box::pin(self.issuers.subject(bearer, issuer, audience)).await?;
                let (issuer, audience) = (issuer.clone(), audience.to_owned());
                Shown::Issued(Issued { issuer, audience, subject })
            }
        }))
    }

    /// Counts a call for this key that comes in here, in a cluster at that level of formats; its place is to
    /// be kept until it has ended.
    ///
    /// # Errors
    /// `too-many-calls`.
    pub fn enter(&self, workload: &Workload, key: &str, formats: Level) -> Result<Option<Place>, Problem> {
        let is_here = |limit: &&KeyLimit| is_at_once(limit) || formats < OWNERS_DECIDE_SINCE;
        enter(&self.bounds, workload, key, is_here)
    }
}

/// Counts a call for this key where its shard is: for bounds on calls in a time.
///
/// # Errors
/// `too-many-calls`.
pub fn count(bounds: &Arc<KeyBounds>, workload: &Workload, key: &str) -> Result<(), Problem> {
    enter(bounds, workload, key, |limit| !is_at_once(limit)).map(drop)
}

fn is_at_once(limit: &KeyLimit) -> bool {
    matches!(limit.most, Most::AtOnce(_))
}

fn enter(
    bounds: &Arc<KeyBounds>,
    workload: &Workload,
    key: &str,
    counts: impl Fn(&&KeyLimit) -> bool,
) -> Result<Option<Place>, Problem> {
    let limits = &workload.spec.key_limits;
    if limits.is_empty() {
        return Ok(None);
    }
    let limits = limits.iter().filter(counts);
    bounds.enter((&workload.name, key), limits, Instant::now()).map_err(|bounded| {
        let words = format!("{} takes no more calls for such keys now: {}", workload.name, bounded.limit);
        Problem::new(Code::TooManyCalls, words).retry_after(bounded.retry_after_s)
    })
}

/// Tells the other nodes what this one has counted, once a second.
pub async fn tell(admission: &Admission, cluster: &ClusterClient) {
    let mut ticks = interval(TOLD_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let view = cluster.view();
        let nodes: Vec<NodeId> = view.live_nodes().collect();
        let told = admission.bounds.look(nodes.len(), Instant::now());
        if told.is_empty() || nodes.len() < 2 {
            continue;
        }
        let Ok(request) = PeerRequest::KeyUse(told).encode() else { continue };
        let until = tokio::time::Instant::now() + TOLD_EVERY;
        let others = nodes.into_iter().filter(|node| *node != view.this_node);
        // Who does not hear it takes its even share.
        join_all(others.map(|node| cluster.request(node, Class::Control, request.clone(), until))).await;
    }
}
