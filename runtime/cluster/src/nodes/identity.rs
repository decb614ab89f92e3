//! This node's identity in `gossip.db`: its ID, key, certificates, and the last known addresses of its peers.
//!
//! During a CA rotation a second key and certificate are stored next to the first. A node that restarts
//! mid-rotation therefore presents and trusts the same certificates as before, however much of the control
//! log it has replayed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use shardloom_sharding::ids::{Boot, ClusterId, DiskId, NodeId};
use shardloom_store::wal::KnownLog;
use shardloom_store::{DataDir, Db, DiskSpace, Table};
use shardloom_transport::{Credentials, NodeCertificates, NodeIdentity, NodeKey, pem_fingerprint};

use crate::ClusterError;
use shardloom_control::Addresses;

const VERSION: u8 = 1;
const KEY_SELF: &[u8] = b"self";
const KEY_PEERS: &[u8] = b"peers";
/// Space reserved in the database before writing the peers. A thousand members take about 200 KB.
const RESERVED_BYTES: u64 = 4 << 20;

const KEY_BOOT: &[u8] = b"boot";
/// The last boot on the node's own logs. Unlike [`KEY_BOOT`], it ignores starts on a replacement that was
/// never adopted.
const KEY_LOG_BOOT: &[u8] = b"log-boot";
/// The disk with which the node rejoined after losing its logs. Present until the node sees the rejoin in the
/// control log.
const KEY_REJOINED: &[u8] = b"taken-anew";
const KEY_PENDING: &[u8] = b"coming";
/// Present once the node's key differs from the key that its endpoint secret was derived from.
const KEY_ENDPOINT: &[u8] = b"endpoint";
/// The disk ID of a node that has not started on any logs yet.
const NO_DISK: DiskId = DiskId(0);

/// Whether a node still has its previous logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogStatus {
    Kept,
    /// The current logs are new. The node has lost its votes, seals and acknowledged entries.
    Lost,
}

/// The record stored under `self`.
#[derive(Clone, Serialize, Deserialize)]
struct IdentityRecord {
    version: u8,
    node: NodeId,
    disk: DiskId,
    key_pem: String,
    membership: Option<MemberCertificate>,
}

/// The part of the identity that only a member has.
#[derive(Clone, Serialize, Deserialize)]
struct MemberCertificate {
    cluster: ClusterId,
    certificate_pem: String,
    ca_pem: String,
}

/// The record stored under `coming`: a key, and a certificate from the CA that will replace the current one.
#[derive(Clone, Serialize, Deserialize)]
struct PendingCertificate {
    version: u8,
    key_pem: String,
    certificate_pem: String,
    ca_pem: String,
    /// Whether the node presents this certificate.
    shown: bool,
}

/// The CAs that issued the node's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstalledCas {
    /// The CA (PEM) of the current certificate.
    pub ca_pem: String,
    /// The CA of the pending certificate, and whether that certificate is presented.
    pub pending: Option<(String, bool)>,
}

/// This node's persistent identity.
pub struct IdentityStore {
    db: Db,
    table: Table,
    space: DiskSpace,
    record: IdentityRecord,
    pending: Option<PendingCertificate>,
}

impl IdentityStore {
    /// Reads the identity, or generates one for a new data directory. A new identity is persisted by
    /// [`IdentityStore::start`]. Blocks on disk I/O.
    pub fn open(dir: &DataDir, space: &DiskSpace) -> Result<IdentityStore, ClusterError> {
        let path = dir.join("gossip.db");
        let db = Db::open(&path, "gossip")?;
        let table = db.table("identity")?;
        let stored_bytes = table.get_large(KEY_SELF)?;
        let unreadable = |reason: String| ClusterError::IdentityRecord { path: path.clone(), reason };
        let record = match &stored_bytes {
            Some(bytes) => postcard::from_bytes(bytes).map_err(|error| unreadable(format!("{error:?}")))?,
            None => IdentityRecord {
                version: VERSION,
                node: NodeId(random()?),
                disk: NO_DISK,
                key_pem: NodeKey::create()?.to_pem(),
                membership: None,
            },
        };
        if record.version > VERSION {
            return Err(unreadable(format!(
                "found format {}, but this build supports formats up to {VERSION}",
                record.version
            )));
        }
        let pending: Option<PendingCertificate> = match table.get_large(KEY_PENDING)? {
            Some(bytes) => {
                Some(postcard::from_bytes(&bytes).map_err(|error| unreadable(format!("{error:?}")))?)
            }
            None => None,
        };
        // The pending record is deleted after it replaces the current one, and a crash can occur in between.
        let pending = pending.filter(|pending| pending.key_pem != record.key_pem);
        if let Some(PendingCertificate { version, .. }) =
            pending.as_ref().filter(|pending| pending.version > VERSION)
        {
            return Err(unreadable(format!(
                "found format {version}, but this build supports formats up to {VERSION}"
            )));
        }
        Ok(IdentityStore { db, table, space: space.clone(), record, pending })
    }

    /// Returns the last known boot. It must never be reused, even if the log that counts boots is lost.
    pub fn last_boot(&self) -> Boot {
        self.read_boot(KEY_BOOT)
    }

    fn read_boot(&self, key: &[u8]) -> Boot {
        let stored_bytes = self.table.get_large(key).ok().flatten();
        Boot(stored_bytes.and_then(|bytes| bytes.first_chunk().copied()).map_or(0, u64::from_le_bytes))
    }

    /// Returns whether this node belongs to a cluster with other members, which can restore data that it has
    /// lost.
    pub fn has_peers(&self) -> bool {
        self.record.membership.is_some() && !self.known_peers().is_empty()
    }

    /// Starts a boot on the logs of `disk`, and returns whether they are the node's previous logs. Fails if
    /// they are different logs and the node has no cluster to recover from. Blocks on disk I/O.
    pub fn start(&mut self, disk: DiskId, boot: Boot) -> Result<LogStatus, ClusterError> {
        match self.db.reserve_space(&self.space, RESERVED_BYTES) {
            // The write is essential only if the log was lost.
            Err(error) if error.is_no_space() && self.record.disk == disk => return Ok(LogStatus::Kept),
            result => result?,
        }
        self.table.put_large(KEY_BOOT, &boot.0.to_le_bytes())?;
        if self.record.disk == disk {
            self.table.put_large(KEY_LOG_BOOT, &boot.0.to_le_bytes())?;
        }
        if self.record.disk == NO_DISK {
            self.record.disk = disk;
            self.save()?;
        } else {
            self.db.checkpoint()?;
        }
        match (self.record.disk == disk, &self.record.membership) {
            (true, _) => Ok(LogStatus::Kept),
            (false, Some(_)) => Ok(LogStatus::Lost),
            (false, None) => Err(ClusterError::MixedDataDir { path: "gossip.db".into() }),
        }
    }

    /// Durably records that this node has rejoined with the logs of `disk`.
    pub fn record_rejoin(&mut self, disk: DiskId) -> Result<(), ClusterError> {
        self.table.put_large(KEY_REJOINED, &disk.0.to_le_bytes())?;
        self.record.disk = disk;
        self.save()
    }

    /// Returns the disk with which this node rejoined, if it has not seen the rejoin in the control log yet.
    pub fn pending_rejoin(&self) -> Result<Option<DiskId>, ClusterError> {
        let stored_bytes = self.table.get_large(KEY_REJOINED)?;
        let disk = |bytes: Vec<u8>| {
            bytes.first_chunk().map_or(self.record.disk, |bytes| DiskId(u64::from_le_bytes(*bytes)))
        };
        Ok(stored_bytes.map(|bytes| disk(bytes.to_vec())))
    }

    /// Durably clears the rejoin marker, once the node has seen the rejoin in the control log or stops
    /// waiting for it.
    pub fn clear_pending_rejoin(&mut self) -> Result<(), ClusterError> {
        self.db.reserve_space(&self.space, RESERVED_BYTES)?;
        self.table.remove_large(KEY_REJOINED)?;
        self.db.checkpoint()?;
        Ok(())
    }

    /// Returns the logs that this node last used.
    pub(crate) fn known_log(&self) -> Option<KnownLog> {
        (self.record.disk != NO_DISK)
            .then(|| KnownLog { disk: self.record.disk, boot: self.read_boot(KEY_LOG_BOOT) })
    }

    pub fn node(&self) -> NodeId {
        self.record.node
    }

    /// Returns this node's cluster, if it has one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.record.membership.as_ref().map(|membership| membership.cluster)
    }

    pub fn key(&self) -> Result<NodeKey, ClusterError> {
        Ok(NodeKey::from_pem(&self.record.key_pem)?)
    }

    /// Returns this node's key and certificate, if it is a member.
    pub fn identity(&self) -> Result<Option<NodeIdentity>, ClusterError> {
        let Some(membership) = &self.record.membership else { return Ok(None) };
        let MemberCertificate { certificate_pem, ca_pem, .. } = membership;
        Ok(Some(NodeIdentity::from_pem(&self.record.key_pem, certificate_pem, ca_pem)?))
    }

    /// Returns the certificate to present and the CAs to trust, if this node is a member.
    pub fn credentials(&self) -> Result<Option<Credentials>, ClusterError> {
        let Some(own_identity) = self.identity()? else { return Ok(None) };
        let Some(PendingCertificate { key_pem, certificate_pem, ca_pem, shown: is_presented, .. }) =
            &self.pending
        else {
            return Ok(Some(Credentials::new(own_identity)));
        };
        Ok(Some(match is_presented {
            false => Credentials::new(own_identity).with_trusted_ca(ca_pem)?,
            true => {
                let own_ca = own_identity.certificates().ca_pem.clone();
                let next = NodeIdentity::from_pem(key_pem, certificate_pem, ca_pem)?;
                Credentials::new(next).with_trusted_ca(&own_ca)?
            }
        }))
    }

    /// Returns the CAs that issued this node's certificates, if it is a member.
    pub fn installed_cas(&self) -> Option<InstalledCas> {
        let ca_pem = self.record.membership.as_ref()?.ca_pem.clone();
        let pending = self.pending.as_ref().map(|pending| (pending.ca_pem.clone(), pending.shown));
        Some(InstalledCas { ca_pem, pending })
    }

    /// Returns the SHA-256 of this node's newest certificate. Fails if there is none.
    pub fn newest_fingerprint(&self) -> Result<[u8; 32], ClusterError> {
        let newest = match (&self.pending, &self.record.membership) {
            (Some(pending), _) => &pending.certificate_pem,
            (None, Some(membership)) => &membership.certificate_pem,
            (None, None) => return Err(ClusterError::NoCluster),
        };
        Ok(pem_fingerprint(newest)?)
    }

    /// Durably stores a pending key and its certificate from a new CA. Both CAs are trusted from now on.
    /// Fails if the certificate does not match the key.
    pub fn introduce(&mut self, key: &NodeKey, certificates: NodeCertificates) -> Result<(), ClusterError> {
        let identity = NodeIdentity::new(key, certificates)?;
        let NodeCertificates { certificate_pem, ca_pem } = identity.certificates().clone();
        let endpoint_secret = self.endpoint_secret()?;
        let pending = PendingCertificate {
            version: VERSION,
            key_pem: key.to_pem(),
            certificate_pem,
            ca_pem,
            shown: false,
        };
        self.db.reserve_space(&self.space, RESERVED_BYTES)?;
        self.table.put_large(KEY_ENDPOINT, &endpoint_secret)?;
        self.save_pending(Some(pending))
    }

    /// Durably switches to presenting the pending certificate.
    pub fn present_pending(&mut self) -> Result<(), ClusterError> {
        let Some(pending) = self.pending.clone() else { return Ok(()) };
        self.db.reserve_space(&self.space, RESERVED_BYTES)?;
        self.save_pending(Some(PendingCertificate { shown: true, ..pending }))
    }

    /// Durably replaces the current key, certificate and CA with the pending ones.
    pub fn retire(&mut self) -> Result<(), ClusterError> {
        let (Some(pending), Some(membership)) = (self.pending.clone(), &self.record.membership) else {
            return Ok(());
        };
        self.db.reserve_space(&self.space, RESERVED_BYTES)?;
        let PendingCertificate { key_pem, certificate_pem, ca_pem, .. } = pending;
        let membership = MemberCertificate { cluster: membership.cluster, certificate_pem, ca_pem };
        self.record = IdentityRecord { key_pem, membership: Some(membership), ..self.record.clone() };
        self.save()?;
        self.save_pending(None)
    }

    fn save_pending(&mut self, pending: Option<PendingCertificate>) -> Result<(), ClusterError> {
        match &pending {
            Some(pending) => {
                let bytes = postcard::to_vec(pending).map_err(|error| ClusterError::IdentityRecord {
                    path: "gossip.db".into(),
                    reason: error.to_string(),
                })?;
                self.table.put_large(KEY_PENDING, &bytes)?;
            }
            None => self.table.remove_large(KEY_PENDING)?,
        }
        self.db.checkpoint()?;
        self.pending = pending;
        Ok(())
    }

    /// Returns this node's endpoint secret. It survives key changes, because peers use it to detect that a
    /// process they knew is gone.
    pub fn endpoint_secret(&self) -> Result<[u8; 32], ClusterError> {
        let stored_secret =
            self.table.get_large(KEY_ENDPOINT)?.and_then(|bytes| bytes.first_chunk().copied());
        Ok(match stored_secret {
            Some(secret) => secret,
            None => self.key()?.endpoint_secret(),
        })
    }

    /// Durably makes this node a member. Fails if the certificate does not match the key.
    pub fn become_member(&mut self, certificates: NodeCertificates) -> Result<NodeIdentity, ClusterError> {
        let identity = NodeIdentity::new(&self.key()?, certificates)?;
        let NodeCertificates { certificate_pem, ca_pem } = identity.certificates().clone();
        self.record.membership =
            Some(MemberCertificate { cluster: identity.cluster(), certificate_pem, ca_pem });
        self.save()?;
        Ok(identity)
    }

    fn save(&mut self) -> Result<(), ClusterError> {
        let bytes = postcard::to_vec(&self.record).map_err(|error| ClusterError::IdentityRecord {
            path: "gossip.db".into(),
            reason: error.to_string(),
        })?;
        self.table.put_large(KEY_SELF, &bytes)?;
        self.db.checkpoint()?;
        Ok(())
    }

    /// Durably stores `bytes` under `key`.
    pub(crate) fn put(&self, key: &[u8], bytes: &[u8]) -> Result<(), ClusterError> {
        self.db.reserve_space(&self.space, RESERVED_BYTES)?;
        self.table.put_large(key, bytes)?;
        self.db.checkpoint()?;
        Ok(())
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ClusterError> {
        Ok(self.table.get_large(key)?.map(|bytes| bytes.to_vec()))
    }

    /// Returns the last saved addresses of the other members. They are only hints, so a damaged list is
    /// treated as empty.
    pub fn known_peers(&self) -> BTreeMap<NodeId, Addresses> {
        let stored_bytes = self.table.get_large(KEY_PEERS).ok().flatten();
        stored_bytes.and_then(|bytes| postcard::from_bytes(&bytes).ok()).unwrap_or_default()
    }

    /// Saves the addresses of the other members.
    pub fn save_peers(&self, peers: &BTreeMap<NodeId, Addresses>) -> Result<(), ClusterError> {
        let bytes = postcard::to_vec(peers).map_err(|error| ClusterError::IdentityRecord {
            path: "gossip.db".into(),
            reason: error.to_string(),
        })?;
        self.put(KEY_PEERS, &bytes)
    }
}

/// A shared handle to this node's identity.
#[derive(Clone, Debug)]
pub struct SharedIdentity(Arc<Mutex<IdentityStore>>);

impl SharedIdentity {
    pub fn new(identity: IdentityStore) -> SharedIdentity {
        SharedIdentity(Arc::new(Mutex::new(identity)))
    }

    /// Locks the identity. The lock is held during disk writes.
    pub fn lock(&self) -> MutexGuard<'_, IdentityStore> {
        self.0.lock()
    }
}

/// Returns a random number from the operating system.
pub fn random() -> Result<u64, ClusterError> {
    getrandom::u64().map_err(|error| ClusterError::Random(error.to_string()))
}

impl std::fmt::Debug for IdentityStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "IdentityStore(node {}, cluster {:?})", self.node(), self.cluster())
    }
}

#[cfg(test)]
mod tests {
    use shardloom_store::SpaceWatermarks;
    use shardloom_transport::ClusterCa;

    use super::*;

    /// Opens the identity in a directory, as on startup.
    fn open_identity(dir: &DataDir, path: &std::path::Path) -> IdentityStore {
        let space = DiskSpace::open(path, SpaceWatermarks { low_bytes: 0, high_bytes: 0 }).unwrap();
        IdentityStore::open(dir, &space).unwrap()
    }

    #[test]
    fn rotation_state_survives_restart() {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path()).unwrap();
        let reopen = || open_identity(&dir, directory.path());
        let (old, new) = (ClusterCa::create(ClusterId(7)).unwrap(), ClusterCa::create(ClusterId(7)).unwrap());
        let mut identity = reopen();
        identity.start(DiskId(1), Boot(1)).unwrap();
        let secret = identity.endpoint_secret().unwrap();
        let node = identity.node();
        let request = identity.key().unwrap().signing_request().unwrap();
        let first = identity.become_member(old.sign(node, &request).unwrap()).unwrap().fingerprint();
        drop(identity);

        let presented_by = |identity: &IdentityStore| {
            let credentials = identity.credentials().unwrap().unwrap();
            credentials.identity().fingerprint()
        };
        let installed_cas = |own_ca: &ClusterCa, pending: Option<bool>| InstalledCas {
            ca_pem: own_ca.certificate_pem().to_owned(),
            pending: pending.map(|presented| (new.certificate_pem().to_owned(), presented)),
        };
        let mut identity = reopen();
        assert_eq!(identity.installed_cas(), Some(installed_cas(&old, None)));
        let key = NodeKey::create().unwrap();
        identity.introduce(&key, new.sign(node, &key.signing_request().unwrap()).unwrap()).unwrap();
        drop(identity);

        let mut identity = reopen();
        assert_eq!(
            (identity.installed_cas(), presented_by(&identity)),
            (Some(installed_cas(&old, Some(false))), first)
        );
        let next = identity.newest_fingerprint().unwrap();
        assert_ne!(next, first);
        identity.present_pending().unwrap();
        drop(identity);

        let mut identity = reopen();
        assert_eq!(
            (identity.installed_cas(), presented_by(&identity)),
            (Some(installed_cas(&old, Some(true))), next)
        );
        identity.retire().unwrap();
        drop(identity);

        let identity = reopen();
        assert_eq!(
            (identity.installed_cas(), presented_by(&identity)),
            (Some(installed_cas(&new, None)), next)
        );
        assert_eq!((identity.node(), identity.last_boot()), (node, Boot(1)));
        assert_eq!(identity.endpoint_secret().unwrap(), secret, "peers know a dead process by it");
        assert_ne!(identity.key().unwrap().endpoint_secret(), secret);
    }
}
