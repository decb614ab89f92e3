//! Fetches each member's build and supported format levels. Members are queried directly, because second-hand
//! information about a node proves nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::{self, EnvelopeError, MessageKind};
use shardloom_sharding::ids::NodeId;

use crate::formats::highest;
use crate::nodes::peers::Peers;
use crate::raft::SharedAppliedState;
use shardloom_control::level::{FormatLevel, LEVEL_MIN};

/// Short, because the member needs no lookup to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A node's description of its own build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The oldest format level that the build reads.
    pub lowest: FormatLevel,
    /// The newest format level that the build reads.
    pub highest: FormatLevel,
    /// The version, for display.
    pub version: String,
}

impl Build {
    /// Returns the running build.
    pub fn current() -> Build {
        Build { lowest: LEVEL_MIN, highest: highest(), version: env!("CARGO_PKG_VERSION").to_owned() }
    }
}

/// The result of querying a member for its build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberBuild {
    Reported(Build),
    Unreachable,
}

impl MemberBuild {
    /// Returns whether the member has confirmed that it can read `level`.
    pub fn supports(&self, level: FormatLevel) -> bool {
        match self {
            MemberBuild::Reported(build) => (build.lowest..=build.highest).contains(&level),
            MemberBuild::Unreachable => false,
        }
    }
}

/// Describes the members that block `level`, for display.
pub fn describe_blockers(builds: &BTreeMap<NodeId, MemberBuild>, level: FormatLevel) -> Vec<String> {
    let blockers =
        builds.iter().filter(|(_, build)| !build.supports(level)).map(|(node, build)| match build {
            MemberBuild::Reported(build) => {
                format!("node {node} supports formats up to {} ({})", build.highest, build.version)
            }
            MemberBuild::Unreachable => format!("node {node} is unreachable"),
        });
    blockers.collect()
}

/// Queries members for their builds.
pub struct BuildFetcher {
    peers: Arc<Peers>,
    applied: Arc<SharedAppliedState>,
}

impl BuildFetcher {
    pub fn new(peers: Arc<Peers>, applied: Arc<SharedAppliedState>) -> BuildFetcher {
        BuildFetcher { peers, applied }
    }

    /// Queries all members, including any that are down.
    pub async fn fetch_all(&self) -> BTreeMap<NodeId, MemberBuild> {
        let members: Vec<NodeId> = {
            let applied = self.applied.read();
            applied.control.iter().flat_map(|state| state.members.keys().copied()).collect()
        };
        self.fetch(members).await
    }

    pub async fn fetch(&self, members: Vec<NodeId>) -> BTreeMap<NodeId, MemberBuild> {
        let requests = members.into_iter().map(|node| async move { (node, self.fetch_one(node).await) });
        join_all(requests).await.into_iter().collect()
    }

    async fn fetch_one(&self, node: NodeId) -> MemberBuild {
        if node == self.peers.me() {
            return MemberBuild::Reported(Build::current());
        }
        let Ok(body) = envelope::encode(MessageKind::Build, &()) else { return MemberBuild::Unreachable };
        match self.peers.request_control(node, body, RESPONSE_TIMEOUT).await {
            Ok(answer) => match envelope::decode(MessageKind::BuildReply, &answer) {
                Ok(build) => MemberBuild::Reported(build),
                Err(error) => {
                    tracing::debug!(%node, %error, "cannot decode a node's build information");
                    MemberBuild::Unreachable
                }
            },
            Err(error) => {
                tracing::debug!(%node, %error, "cannot fetch a node's build information");
                MemberBuild::Unreachable
            }
        }
    }
}

/// Handles a member's request for this node's build.
pub fn handle_request(body: &Bytes) -> Result<Bytes, EnvelopeError> {
    let () = envelope::decode(MessageKind::Build, body)?;
    envelope::encode(MessageKind::BuildReply, &Build::current())
}

impl std::fmt::Debug for BuildFetcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builds").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable() {
        let request = envelope::encode(MessageKind::Build, &()).unwrap();
        assert_eq!(&request[..], b"SL\x01\x0f");
        let build = Build { lowest: FormatLevel(1), highest: FormatLevel(2), version: "0.1.0".into() };
        let reply = envelope::encode(MessageKind::BuildReply, &build).unwrap();
        assert_eq!(&reply[..], b"SL\x01\x10\x01\x02\x050.1.0");
        assert_eq!(
            envelope::decode(MessageKind::BuildReply, &super::handle_request(&request).unwrap()),
            Ok(Build::current())
        );
    }

    #[test]
    fn blockers_are_listed_with_versions() {
        let build = |highest| Build {
            lowest: FormatLevel(1),
            highest: FormatLevel(highest),
            version: "0.1.0".into(),
        };
        let builds = BTreeMap::from([
            (NodeId(1), MemberBuild::Reported(build(2))),
            (NodeId(3), MemberBuild::Unreachable),
            (NodeId(4), MemberBuild::Reported(build(3))),
        ]);
        assert_eq!(describe_blockers(&builds, FormatLevel(2)), ["node 0000000000000003 is unreachable"]);
        assert_eq!(
            describe_blockers(&builds, FormatLevel(3))[0],
            "node 0000000000000001 supports formats up to level 2 (0.1.0)"
        );
        assert_eq!(describe_blockers(&builds, FormatLevel(1)), ["node 0000000000000003 is unreachable"]);
    }
}
