//! `--find`: discovers other nodes, and determines the address at which they can reach this one.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context, ensure};
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use shardloom::config::NodeConfig;
use shardloom_api::text::{decode, trim_token};
use shardloom_cluster::{BootstrapPlan, DiscoveryConfig};
use shardloom_discovery::{SeedSource, own_address};
use shardloom_protocol::digest::Digest;
use shardloom_transport::SECRET_CHARS_MIN;

/// Maximum size of a secret file.
const SECRET_BYTES_MAX: u64 = 4096;

/// The result of initial discovery.
pub(crate) struct DiscoveryResult {
    pub(crate) discovery: DiscoveryConfig,
    /// Candidate addresses of other nodes.
    pub(crate) addresses: Vec<String>,
    /// The admin token, derived from the shared secret so that all initial members compute the same one.
    pub(crate) admin_token: String,
    own_ip: Option<IpAddr>,
}

impl DiscoveryResult {
    /// Runs discovery, if it is configured.
    pub(crate) async fn from_config(config: &NodeConfig) -> anyhow::Result<Option<DiscoveryResult>> {
        let Some(find) = &config.find else { return Ok(None) };
        let secret = read_secret(&find.secret_file)?;
        let sources: Vec<SeedSource> =
            find.places.iter().map(|source| source.parse()).collect::<Result<_, _>>()?;
        let admin_token = admin_token(&secret);
        let plan = BootstrapPlan {
            shards: find.cluster.shards,
            replicas: find.cluster.replicas,
            join_policy: find.cluster.join_policy.into(),
            admin_token: Digest(Sha256::digest(&admin_token).into()),
        };
        let expect = usize::try_from(find.expect).unwrap_or(usize::MAX);
        let discovery = DiscoveryConfig::new(secret, sources, config.listen.peer.port(), expect, plan)?;
        let seed_addresses = discovery.seeds.resolve().await.addresses;
        let local_address = own_address(seed_addresses.iter().copied());
        let addresses = seed_addresses.iter().map(ToString::to_string).collect();
        Ok(Some(DiscoveryResult { discovery, addresses, admin_token, own_ip: local_address }))
    }

    /// Returns the address to advertise. Uses the discovered IP if the node listens on all interfaces and no
    /// address was configured.
    pub(crate) fn advertised_address(&self, configured_address: String, listen: SocketAddr) -> String {
        match self.own_ip {
            Some(own_ip) if configured_address == listen.to_string() && listen.ip().is_unspecified() => {
                SocketAddr::new(own_ip, listen.port()).to_string()
            }
            _ => configured_address,
        }
    }
}

fn admin_token(secret: &str) -> String {
    let digest = Sha256::digest(format!("shardloom admin token\0{secret}"));
    HEXLOWER.encode(&digest[..24])
}

/// Reads the cluster secret from a file, tolerating the encodings, quotes and line endings that editors add.
/// Fails if the contents are not a valid secret.
pub fn read_secret(path: &Path) -> anyhow::Result<String> {
    let display = path.display();
    let bytes = std::fs::metadata(path).with_context(|| format!("--secret-file {display}"))?.len();
    ensure!(
        bytes <= SECRET_BYTES_MAX,
        "--secret-file {display} is too large ({bytes} bytes): the secret must be one line"
    );
    let text = std::fs::read(path).with_context(|| format!("--secret-file {display}"))?;
    let text = decode(&text).with_context(|| {
        format!("invalid --secret-file {display} (generate a secret with `openssl rand -hex 32`)")
    })?;
    let secret = trim_token(&text);
    ensure!(
        !secret.contains(char::is_whitespace),
        "--secret-file {display} contains whitespace: the secret must be one line without spaces"
    );
    ensure!(
        !secret.chars().any(char::is_control),
        "--secret-file {display} contains control characters: save it as plain UTF-8 text"
    );
    let length = secret.chars().count();
    ensure!(
        length >= SECRET_CHARS_MIN,
        "the secret in {display} has {length} characters, but needs at least {SECRET_CHARS_MIN} random \
         ones: run `openssl rand -hex 32 > {display}` and copy the file to every machine"
    );
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn read(contents: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), contents).unwrap();
        read_secret(file.path()).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn secret_ignores_encoding_and_quotes() {
        let secret_with_bom = format!("\u{feff}{SECRET}\r\n");
        let utf_16: Vec<u8> = secret_with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let quoted_secret = format!("\"{SECRET}\" \r\n");
        let line = format!("{SECRET}\n");
        for saved in [
            SECRET.as_bytes(),
            line.as_bytes(),
            secret_with_bom.as_bytes(),
            &utf_16,
            quoted_secret.as_bytes(),
        ] {
            assert_eq!(read(saved), Ok(SECRET.to_owned()));
        }
    }

    #[test]
    fn invalid_secret_error_explains_fix() {
        assert!(read(b"hunter2\n").unwrap_err().contains("openssl rand -hex 32"));
        assert!(read(format!("{SECRET}\n{SECRET}").as_bytes()).unwrap_err().contains("contains whitespace"));
        assert!(read(b"\xfcber-geheim").unwrap_err().contains("UTF-8"));
        assert!(read(&[b'a'; 5000]).unwrap_err().contains("5000 bytes"));
    }
}
