//! An unjoined node's bootstrap promises, persisted so that they survive a restart.

use serde::{Deserialize, Serialize};
use shardloom_sharding::bootstrap::Acceptor;

use super::first_entries::FirstEntries;
use crate::ClusterError;
use crate::nodes::identity::IdentityStore;

/// The record's key in the identity database.
const KEY: &[u8] = b"meeting";

/// The first byte of the record.
const VERSION: u8 = 1;

/// The persistent bootstrap state.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BootstrapRecord {
    pub(crate) acceptor: Acceptor<FirstEntries>,
    /// The chosen entries, if this node is an initial member. Retained for members that missed the
    /// announcement.
    pub(crate) chosen: Option<FirstEntries>,
}

impl BootstrapRecord {
    /// Reads the record, or returns an empty one if the node has promised nothing.
    pub(crate) fn read(identity: &IdentityStore) -> Result<BootstrapRecord, ClusterError> {
        identity.get(KEY)?.map_or(Ok(BootstrapRecord::default()), |bytes| BootstrapRecord::decode(&bytes))
    }

    fn decode(bytes: &[u8]) -> Result<BootstrapRecord, ClusterError> {
        let record_error = |reason: String| ClusterError::IdentityRecord {
            path: "gossip.db".into(),
            reason: format!("invalid bootstrap record: {reason}"),
        };
        match bytes.split_first() {
            Some((&VERSION, body)) => {
                postcard::from_bytes(body).map_err(|error| record_error(format!("{error:?}")))
            }
            Some((newer, _)) => Err(record_error(format!(
                "found format {newer}, but this build supports format {VERSION}; start the newer binary"
            ))),
            None => Err(record_error("the record is empty".to_owned())),
        }
    }

    /// Writes the record durably.
    pub(crate) fn write(&self, identity: &IdentityStore) -> Result<(), ClusterError> {
        identity.put(KEY, &self.encode()?)
    }

    fn encode(&self) -> Result<Vec<u8>, ClusterError> {
        postcard::to_vec(&(VERSION, self)).map_err(|error| ClusterError::IdentityRecord {
            path: "gossip.db".into(),
            reason: error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use shardloom_sharding::bootstrap::Ballot;
    use shardloom_sharding::ids::NodeId;

    use super::*;

    #[test]
    fn promise_encoding_is_stable() {
        let mut record = BootstrapRecord::default();
        let ballot = Ballot { round: 3, node: NodeId(7) };
        record.acceptor.promise(ballot).unwrap();
        let bytes = record.encode().unwrap();
        assert_eq!(bytes, [VERSION, 3, 7, 0, 0]);
        assert_eq!(BootstrapRecord::decode(&bytes).unwrap().acceptor.promised(), ballot);
        assert!(BootstrapRecord::decode(&[2, 0, 0]).is_err_and(|error| error.to_string().contains("newer")));
    }
}
