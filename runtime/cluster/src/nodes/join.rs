//! The client side of joining a cluster, and of reattaching after a restart.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, MessageKind};
use shardloom_sharding::ids::{Boot, ClusterId, NodeId};
use shardloom_transport::{JoinToken, NodeCertificates, NodeKey, PeerNet};

use crate::ClusterError;
use crate::formats::encoded_bytes;
use crate::nodes::identity::LogStatus;
use crate::nodes::peers::Peers;
use shardloom_control::Member;

/// Timeout per address. It includes the leader's write to the control log.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);

/// The backoff between rounds of join attempts.
#[derive(Clone, Copy, Debug)]
pub struct JoinBackoff {
    /// The delay after the first round. It doubles after each round.
    pub first: Duration,
    /// The maximum delay.
    pub longest: Duration,
}

impl Default for JoinBackoff {
    fn default() -> JoinBackoff {
        JoinBackoff { first: Duration::from_secs(1), longest: Duration::from_secs(120) }
    }
}

/// An unjoined node's request to become a member.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The join token's secret.
    pub secret: Vec<u8>,
    /// The node's description of itself.
    pub member: Member,
    /// The certificate signing request for the node's key.
    pub signing_request: Vec<u8>,
}

/// A restarted member's report of its current addresses.
#[derive(Debug, Serialize, Deserialize)]
pub struct AttachRequest {
    /// The node's description of itself.
    pub member: Member,
    /// The node's start count.
    pub boot: Boot,
    pub logs: LogStatus,
}

/// The response to a successful join.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinResponse {
    pub cluster: ClusterId,
    /// The new member's certificate.
    pub certificate_pem: String,
    /// The signing CA.
    pub ca_pem: String,
    /// Other members, for their addresses. The control log has the complete list.
    pub members: Vec<Member>,
}

/// The size limit for the members in [`JoinResponse`]. The reply is sent after the join is committed, and
/// must fit in a 64 KiB join frame together with two certificates.
const SEEDS_BYTES_MAX: u64 = 48 << 10;

impl JoinResponse {
    /// Returns as many members as fit in the reply, without their labels.
    pub(crate) fn seeds<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<Member> {
        let mut bytes = 0;
        let seeds = members.map(|member| Member { labels: Default::default(), ..member.clone() });
        let fitting_seeds = seeds.take_while(|seed| {
            bytes += encoded_bytes(seed);
            bytes <= SEEDS_BYTES_MAX
        });
        fitting_seeds.collect()
    }
}

/// The reason that a node was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRejection {
    /// A temporary failure, such as a missing leader.
    #[error("{0}")]
    NotNow(String),
    /// A permanent failure, such as a consumed token.
    #[error("{0}")]
    Never(String),
    /// Another process is running with the same ID.
    #[error("a node with this ID is already running at another address")]
    Duplicate,
    #[error("the node was removed from the cluster")]
    Removed,
}

/// Sends join requests to `addresses` (`host:port`, using every DNS record) until a member admits or
/// permanently rejects this node.
///
/// # Cancel safety
///
/// If cancelled, the cluster may already have admitted the node. A retry then succeeds.
pub async fn join(
    net: &PeerNet,
    key: &NodeKey,
    token: &JoinToken,
    addresses: &[String],
    member: &Member,
    backoff: JoinBackoff,
) -> Result<(NodeCertificates, JoinResponse), ClusterError> {
    let request = JoinRequest {
        secret: token.secret().to_vec(),
        member: member.clone(),
        signing_request: key.signing_request()?.der,
    };
    let body = encode(MessageKind::Join, &request)?;
    let (mut pause, mut last_reason) = (backoff.first, String::new());
    loop {
        let mut got_response = false;
        for address in resolve_all(addresses).await {
            let deadline = Instant::now() + RESPONSE_TIMEOUT;
            let response = match net.join(address, token, body.clone(), deadline).await {
                Ok((_, response)) => response,
                Err(error) => {
                    tracing::warn!(%address, %error, "join request failed");
                    continue;
                }
            };
            match envelope::decode::<Result<JoinResponse, JoinRejection>>(MessageKind::JoinReply, &response) {
                Ok(Ok(joined)) => {
                    let certificates = NodeCertificates {
                        certificate_pem: joined.certificate_pem.clone(),
                        ca_pem: joined.ca_pem.clone(),
                    };
                    return Ok((certificates, joined));
                }
                Ok(Err(JoinRejection::NotNow(reason))) => {
                    got_response = true;
                    if reason != last_reason {
                        tracing::warn!(%address, reason, "cannot join yet; retrying");
                        last_reason = reason;
                    }
                }
                Ok(Err(rejection)) => {
                    return Err(ClusterError::JoinRejected { reason: rejection.to_string() });
                }
                Err(error) => tracing::warn!(%address, %error, "cannot decode the join response"),
            }
        }
        if got_response {
            // The cluster is waiting for an election, or for an operator who is also waiting for this node.
            pause = backoff.first;
        } else {
            tracing::info!(?pause, "retrying join after backoff");
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(backoff.longest);
    }
}

/// Resolves all names to all their addresses, in the given order.
async fn resolve_all(addresses: &[String]) -> Vec<SocketAddr> {
    let mut resolved_addresses = Vec::new();
    for address in addresses {
        match tokio::net::lookup_host(address).await {
            Ok(records) => resolved_addresses.extend(records),
            Err(error) => tracing::warn!(address, %error, "cannot resolve address"),
        }
    }
    resolved_addresses.dedup();
    resolved_addresses
}

/// How long a restarting node looks for the cluster before starting anyway. Long enough for a live leader to
/// respond.
pub(crate) const ATTACH_WAIT: Duration = Duration::from_millis(1_500);
/// How long an earlier process with this ID may still count as alive: its lease plus a margin.
const DUPLICATE_WAIT: Duration = Duration::from_secs(4);
/// Interval between attempts.
const ATTACH_POLL: Duration = Duration::from_millis(200);

/// Reports to the cluster that this member has started, and its current addresses. Succeeds if no leader is
/// reachable, since this node may be needed to elect one. Fails if another process has the same ID or the
/// node was removed.
pub async fn attach(peers: &Peers, member: &Member, boot: Boot) -> Result<(), ClusterError> {
    let node = member.node;
    let body =
        encode(MessageKind::Attach, &AttachRequest { member: member.clone(), boot, logs: LogStatus::Kept })?;
    let start = Instant::now();
    let mut duplicate = false;
    loop {
        let verdict = send_to_all(peers, &body).await;
        match verdict {
            Some(Ok(_)) => return Ok(()),
            Some(Err(JoinRejection::Removed)) => return Err(ClusterError::Removed { node }),
            Some(Err(JoinRejection::Duplicate)) => duplicate = true,
            Some(Err(JoinRejection::Never(reason))) => return Err(ClusterError::JoinRejected { reason }),
            Some(Err(JoinRejection::NotNow(_))) | None if !duplicate => {
                if start.elapsed() >= ATTACH_WAIT {
                    tracing::info!("no leader is reachable; starting anyway");
                    return Ok(());
                }
            }
            Some(Err(JoinRejection::NotNow(_))) | None => {}
        }
        if start.elapsed() >= DUPLICATE_WAIT {
            return Err(ClusterError::DuplicateNode { node });
        }
        tokio::time::sleep(ATTACH_POLL).await;
    }
}

/// Returns whether a leader reports that this running member was removed. Returns false if no leader
/// responds.
pub async fn was_removed(peers: &Peers, member: &Member, boot: Boot) -> Result<bool, ClusterError> {
    let body =
        encode(MessageKind::Attach, &AttachRequest { member: member.clone(), boot, logs: LogStatus::Kept })?;
    Ok(matches!(send_to_all(peers, &body).await, Some(Err(JoinRejection::Removed))))
}

/// The maximum backoff for a node that cannot start without the cluster.
const REJOIN_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How long permanent rejections must persist before they are believed. A lagging member may still see this
/// node as the only voter, as it was long ago.
const PERMANENT_REJECTION_WAIT: Duration = Duration::from_secs(10);

/// Rejoins the cluster after this member has lost its logs. The node has forgotten its votes and
/// acknowledgements, so it must not participate until the Raft group has dropped it. Waits indefinitely.
///
/// Returns the leader's vote, which the node must adopt. Fails if the cluster cannot restore the logs,
/// another process has the same ID, or the node was removed.
///
/// # Cancel safety
///
/// If cancelled, the node must retry on its next start.
pub async fn rejoin(peers: &Peers, member: &Member, boot: Boot) -> Result<Vote, ClusterError> {
    let node = member.node;
    if peers.known().is_empty() {
        return Err(ClusterError::LogsLost { why: "no other member is known".into() });
    }
    let body =
        encode(MessageKind::Attach, &AttachRequest { member: member.clone(), boot, logs: LogStatus::Lost })?;
    let start = Instant::now();
    let (mut pause, mut rejected_since) = (ATTACH_POLL, None);
    loop {
        let verdict = send_to_all(peers, &body).await;
        if !matches!(verdict, Some(Err(JoinRejection::Never(_)))) {
            rejected_since = None;
        }
        match verdict {
            Some(Ok(Some(vote))) => return Ok(vote),
            Some(Err(JoinRejection::Removed)) => return Err(ClusterError::Removed { node }),
            Some(Err(JoinRejection::Never(reason)))
                if rejected_since.get_or_insert_with(Instant::now).elapsed() >= PERMANENT_REJECTION_WAIT =>
            {
                return Err(ClusterError::LogsLost { why: reason });
            }
            Some(Err(JoinRejection::Duplicate)) if start.elapsed() >= DUPLICATE_WAIT => {
                return Err(ClusterError::DuplicateNode { node });
            }
            Some(Err(rejection)) => tracing::info!(refusal = %rejection, "cannot rejoin yet; retrying"),
            Some(Ok(None)) | None => tracing::info!("no member is reachable; retrying"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(REJOIN_BACKOFF_MAX);
    }
}

type Vote = openraft::Vote<LeaderId<u64, NodeId>>;

/// The leader's response. It contains the leader's vote if the node has lost its logs.
type AttachResponse = Result<Option<Vote>, JoinRejection>;

fn decode_response(response: &[u8]) -> Option<AttachResponse> {
    let with_vote = envelope::decode::<Result<Vote, JoinRejection>>(MessageKind::AttachReply, response);
    let decode_without_vote =
        || envelope::decode::<Result<(), JoinRejection>>(MessageKind::AttachReply, response);
    match with_vote {
        Ok(response) => Some(response.map(Some)),
        Err(_) => decode_without_vote().ok().map(|response| response.map(|()| None)),
    }
}

/// Sends the request to all known peers. Returns the first conclusive response, or else a permanent
/// rejection, or else the last temporary one.
async fn send_to_all(peers: &Peers, body: &Bytes) -> Option<AttachResponse> {
    let requests = peers.known().into_iter().map(|node| {
        let body = body.clone();
        async move { decode_response(&peers.request_control(node, body, ATTACH_WAIT).await.ok()?) }
    });
    let mut requests: futures::stream::FuturesUnordered<_> = requests.collect();
    let mut last = None;
    while let Some(answer) = futures::StreamExt::next(&mut requests).await {
        match answer {
            // A non-leader may be out of date, so another node may still accept.
            Some(Err(rejection @ JoinRejection::Never(_))) => last = Some(Err(rejection)),
            Some(Err(JoinRejection::NotNow(_))) if matches!(last, Some(Err(JoinRejection::Never(_)))) => {}
            Some(Err(rejection @ JoinRejection::NotNow(_))) => last = Some(Err(rejection)),
            Some(outcome) => return Some(outcome),
            None => {}
        }
    }
    last
}

fn encode<T: Serialize>(kind: MessageKind, body: &T) -> Result<Bytes, ClusterError> {
    envelope::encode(kind, body).map_err(|error| ClusterError::JoinRejected { reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use shardloom_control::BootstrapConfig;
    use shardloom_transport::{PeerOptions, TrafficClass};

    use super::*;
    use crate::ControlLimits;

    #[test]
    fn largest_join_reply_fits_frame() {
        let mut member = BootstrapConfig::example().founder;
        member.labels.insert("note".into(), "x".repeat(60 << 10));
        member.addresses.peer = format!("{}:7081", "h".repeat(253));
        let count = ControlLimits::default().members_max as usize;
        let members = JoinResponse::seeds(std::iter::repeat_n(&member, count));
        assert!(members.len() > 100);
        let pem = "x".repeat(4 << 10);
        let join_response =
            JoinResponse { cluster: ClusterId(1), certificate_pem: pem.clone(), ca_pem: pem, members };
        let reply = encode(MessageKind::JoinReply, &Ok::<_, JoinRejection>(join_response)).unwrap();
        assert!(reply.len() <= PeerOptions::default().limits(TrafficClass::Join).body_bytes_max);
    }

    #[test]
    fn attach_reply_vote_is_optional() {
        let vote = Vote::new_committed(3, NodeId(7));
        let decode = |bytes: Bytes| decode_response(&bytes);
        let with_vote = envelope::encode(MessageKind::AttachReply, &Ok::<_, JoinRejection>(vote)).unwrap();
        assert_eq!(decode(with_vote), Some(Ok(Some(vote))));
        let older = envelope::encode(MessageKind::AttachReply, &Ok::<(), JoinRejection>(())).unwrap();
        assert_eq!(decode(older), Some(Ok(None)));
        let rejection =
            envelope::encode(MessageKind::AttachReply, &Err::<(), _>(JoinRejection::Removed)).unwrap();
        assert_eq!(decode(rejection), Some(Err(JoinRejection::Removed)));
        assert_eq!(decode(Bytes::from_static(b"SL")), None);
    }
}
