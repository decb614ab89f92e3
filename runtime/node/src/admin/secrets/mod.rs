//! Sets and removes workload secrets, and distributes their encryption keys.

pub mod endpoints;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use shardloom::access::AuthorizedAction;
use shardloom::guests::secrets::{PEER_TIMEOUT, encryption};
use shardloom::problem::{Code, Problem};
use shardloom_api::secrets::SecretsChange;
use shardloom_control::ControlCommand;
use shardloom_control::operations::ChangeSecrets;
use shardloom_control::secrets::{SECRET_NAME_BYTES_MAX, SealedValue};
use shardloom_protocol::environment::is_valid_name;
use shardloom_protocol::peer::rpc;
use shardloom_protocol::secret_keys::SecretKey;
use shardloom_transport::TrafficClass;
use tokio::time::{Instant, sleep, timeout};

use crate::server::NodeServer;

/// Interval between checks for missing or unused keys while the view does not change.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum delay between checks, because the view may change in bursts.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long an unused key is retained. By then, the secret that it encrypted has been written or never will
/// be.
const UNUSED_KEY_RETENTION: Duration = Duration::from_secs(3600);

/// Atomically sets and removes secrets of a workload. Fails without changing anything if the request is
/// invalid or a majority cannot store the keys.
pub async fn change(
    server: &NodeServer,
    authorization: &AuthorizedAction,
    workload: &str,
    change: SecretsChange,
) -> Result<(), Problem> {
    check(workload, &change)?;
    let SecretsChange { set, remove, require } = change;
    let internal_error = |message: String| Problem::new(Code::Internal, message);
    let mut keys = Vec::new();
    let mut sealed_values = BTreeMap::from_iter(require.into_iter().map(|name| (name, SealedValue::MISSING)));
    for (name, value) in set {
        let key = encryption::generate_key()
            .map_err(|error| internal_error(format!("failed to generate an encryption key: {error}")))?;
        let value = encryption::encrypt(&key, workload, &name, &value);
        sealed_values
            .insert(name, value.ok_or_else(|| internal_error("failed to encrypt the secret".into()))?);
        keys.push(key);
    }
    if !keys.is_empty() {
        replicate_keys(server, keys).await?;
    }
    let change = ChangeSecrets { workload: workload.to_owned(), set: sealed_values, remove };
    server
        .cluster
        .write_and_await_all_nodes(authorization, ControlCommand::ChangeSecrets(Box::new(change)))
        .await
        .map(drop)
}

fn check(workload: &str, change: &SecretsChange) -> Result<(), Problem> {
    let SecretsChange { set, remove, require } = change;
    let bad_request = |message: String| Err(Problem::new(Code::BadRequest, message));
    if !is_valid_name(workload) {
        return bad_request(format!("invalid workload name {workload:?}"));
    }
    if set.is_empty() && remove.is_empty() && require.is_empty() {
        return bad_request("specify a secret to set or remove".into());
    }
    if let Some(name) = set.keys().chain(require).find(|name| remove.contains(*name)) {
        return bad_request(format!("cannot both set and remove secret {name:?}"));
    }
    let is_valid = |name: &String| {
        (1..=SECRET_NAME_BYTES_MAX).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == '=')
    };
    match set.keys().chain(require).find(|name| !is_valid(name)) {
        Some(name) => bad_request(format!(
            "invalid secret name {name:?}: use 1 to {SECRET_NAME_BYTES_MAX} bytes, with no `=` or control \
             characters"
        )),
        None => Ok(()),
    }
}

/// Stores the keys on a majority of the members.
async fn replicate_keys(server: &NodeServer, keys: Vec<SecretKey>) -> Result<(), Problem> {
    let (view, secrets) = (server.cluster.view(), server.guests.secrets());
    let internal_error = |message: String| Problem::new(Code::Internal, message);
    secrets
        .store(keys.clone())
        .await
        .map_err(|reason| internal_error(format!("failed to store the encryption key: {reason}")))?;
    let other_nodes = view.live_nodes().filter(|node| *node != view.this_node);
    let deadline = Instant::now() + PEER_TIMEOUT;
    let store =
        |node| server.cluster.rpc(node, TrafficClass::Control, rpc::StoreKeys(keys.clone()), deadline);
    let replies = join_all(other_nodes.map(store)).await;
    let copies = 1 + replies.iter().filter(|reply| matches!(reply, Ok(Ok(())))).count();
    let (members, quorum) = (view.members.len(), view.members.len() / 2 + 1);
    if copies < quorum {
        let message = format!(
            "only {copies} of {members} nodes stored the secret's encryption key, but {quorum} are required: \
             nothing was changed"
        );
        return Err(Problem::new(Code::NotConfirmed, message));
    }
    Ok(())
}

/// Fetches the keys that this node lacks and deletes unused ones, as the view changes.
pub async fn sync_keys(server: &NodeServer) {
    let (secrets, mut view_changes) = (server.guests.secrets(), server.cluster.changed());
    let mut reported_count = 0;
    let mut unused_since: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        let view = server.cluster.view();
        // A node that has just started may not know all the secrets yet.
        if view.lease_live {
            let needed_ids: BTreeSet<u64> = view.secrets.all().map(|secret| secret.sealed.key).collect();
            let missing_ids = secrets.missing(needed_ids.iter().copied());
            if !missing_ids.is_empty() {
                secrets.fetch(missing_ids).await;
                let count = secrets.missing(needed_ids.iter().copied()).len();
                if count > std::mem::replace(&mut reported_count, count) {
                    tracing::warn!(
                        count,
                        "no live node has the encryption keys of some secrets; their workloads cannot run"
                    );
                }
            }
            let now = Instant::now();
            let surplus: BTreeSet<u64> = secrets.keys().ids().difference(&needed_ids).copied().collect();
            unused_since.retain(|id, _| surplus.contains(id));
            for id in &surplus {
                unused_since.entry(*id).or_insert(now);
            }
            let is_old =
                |first_unused_at: &Instant| now.duration_since(*first_unused_at) >= UNUSED_KEY_RETENTION;
            let expired_ids: BTreeSet<u64> = unused_since
                .iter()
                .filter(|(_, first_unused_at)| is_old(first_unused_at))
                .map(|(id, _)| *id)
                .collect();
            let keys = Arc::clone(secrets.keys());
            if !expired_ids.is_empty()
                && !matches!(tokio::task::spawn_blocking(move || keys.remove(&expired_ids)).await, Ok(Ok(())))
            {
                tracing::warn!("failed to remove the encryption keys of deleted secrets from disk");
            }
        }
        drop(view);
        if let Ok(Err(_)) = timeout(CHECK_INTERVAL, view_changes.changed()).await {
            return;
        }
        sleep(CHECK_INTERVAL_MIN).await;
    }
}
