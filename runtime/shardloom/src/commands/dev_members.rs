//! Checks that each node directory of `shardloom dev` is in its own place. Otherwise the nodes would look for
//! each other at the wrong addresses, and the start would stall.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use shardloom_cluster::nodes::identity::IdentityStore;
use shardloom_control::Addresses;
use shardloom_sharding::ids::{ClusterId, NodeId};
use shardloom_store::{DataDir, DiskSpace, SpaceWatermarks, sectors};

use super::dev_home::DevHome;

/// The identity in a member's directory.
struct StoredMember {
    directory: PathBuf,
    /// The peer address that the directory's name implies.
    address: String,
    node: NodeId,
    cluster: ClusterId,
    peers: BTreeMap<NodeId, Addresses>,
}

pub(super) fn check_directories(home: &DevHome<'_>) -> anyhow::Result<()> {
    // A node reports its own unreadable identity, and one that has not joined yet fits anywhere.
    let read = |index| read_member(&home.directory(index), home.config(index).peer_address()).ok().flatten();
    let members = Vec::from_iter(home.members().filter_map(read));
    for (position, member) in members.iter().enumerate() {
        for earlier in &members[..position] {
            let (first, second) = (earlier.directory.display(), member.directory.display());
            ensure!(
                member.cluster == earlier.cluster,
                "{first} belongs to cluster {}, but {second} to cluster {}: restore the directory that was replaced",
                earlier.cluster,
                member.cluster
            );
            ensure!(
                member.node != earlier.node,
                "{first} and {second} are copies of one node: restore the directory that was replaced"
            );
        }
    }
    for member in &members {
        let known = Vec::from_iter(members.iter().filter_map(|other| other.peers.get(&member.node)));
        if let Some(addresses) =
            known.first().filter(|_| known.iter().all(|known| known.peer != member.address))
        {
            bail!(
                "{} holds the node whose HTTP address was {}: give the node directories their original names",
                member.directory.display(),
                addresses.http
            );
        }
    }
    Ok(())
}

fn read_member(directory: &Path, address: String) -> anyhow::Result<Option<StoredMember>> {
    // Opening the database writes to it, which must not happen before the node has checked its format.
    let scratch = tempfile::tempdir()?;
    let copy = DataDir::open(scratch.path())?;
    sectors::copy_readable(&directory.join("gossip.db"), &copy.join("gossip.db"))?;
    let identity = IdentityStore::open(&copy, &DiskSpace::open(scratch.path(), SpaceWatermarks::default())?)?;
    Ok(identity.cluster().map(|cluster| StoredMember {
        directory: directory.to_owned(),
        address,
        node: identity.node(),
        cluster,
        peers: identity.known_peers(),
    }))
}
