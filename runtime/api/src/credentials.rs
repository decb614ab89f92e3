//! The user's file of admin tokens, with one entry per cluster, similar to a kubeconfig.
//!
//! The file is `$XDG_CONFIG_HOME/shardloom/credentials.toml` (by default under `~/.config`), and only the
//! user can read it. It is written by `shardloom login` and by a node that bootstraps a cluster, and read by
//! the CLI.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::text::{confusable_hint, decode};

/// The maximum file size. A larger file cannot be a credentials file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// An error reading or writing the credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// There is no home directory to store them in.
    #[error("cannot locate the credentials file; set XDG_CONFIG_HOME or HOME")]
    NoHome,
    /// The file or its directory cannot be accessed.
    #[error("cannot access {path}")]
    File { path: PathBuf, source: io::Error },
    /// The file is malformed.
    #[error("cannot read {path} ({reason}); fix the file, or delete it and run `shardloom login` again")]
    Malformed { path: PathBuf, reason: String },
}

/// The saved credentials for one cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The cluster ID, in its display form.
    pub cluster_id: String,
    /// The base URLs of the cluster's nodes.
    pub servers: Vec<String>,
    /// The admin token.
    pub token: String,
}

#[derive(Default, Serialize, Deserialize)]
struct CredentialsFile {
    #[serde(default, rename = "cluster", alias = "clusters")]
    clusters: Vec<Credential>,
}

impl Credential {
    fn has_server(&self, canonical_server: &str) -> bool {
        self.servers.iter().any(|saved_url| canonical_url(saved_url) == canonical_server)
    }
}

impl CredentialsFile {
    /// Creates a cluster's entry if needed, and moves `servers` to it from any other entry.
    ///
    /// A copy of a cluster has its ID but none of its addresses. It gets its own entry, so that a command for
    /// the copy never falls back to the original.
    fn upsert(&mut self, cluster_id: &str, servers: &[String], token: &str) {
        let is_listed = |known_server: &String| {
            servers.iter().any(|server| canonical_url(server) == canonical_url(known_server))
        };
        let is_same =
            |cluster: &Credential| cluster.cluster_id == cluster_id && cluster.servers.iter().any(is_listed);
        let saved = self.clusters.iter().find(|cluster| cluster.cluster_id == cluster_id);
        let token = saved.map_or(token, |cluster| &cluster.token).to_owned();
        let index = self.clusters.iter().position(is_same).unwrap_or_else(|| {
            self.clusters.push(Credential { cluster_id: cluster_id.to_owned(), servers: Vec::new(), token });
            self.clusters.len() - 1
        });
        for cluster in &mut self.clusters {
            cluster.servers.retain(|known_server| !is_listed(known_server));
        }
        let cluster = &mut self.clusters[index];
        let is_first = |position: usize| {
            let server_url = canonical_url(&servers[position]);
            servers[..position].iter().all(|server| canonical_url(server) != server_url)
        };
        let unique = (0..servers.len()).filter(|position| is_first(*position));
        cluster.servers.splice(0..0, unique.map(|position| normalize_url(&servers[position])));
        self.clusters.retain(|cluster| !cluster.servers.is_empty());
    }
}

/// A handle to the credentials file.
#[derive(Clone, Debug)]
pub struct Credentials {
    path: PathBuf,
}

impl Credentials {
    /// Returns the current user's credentials file. Fails if no home directory is set.
    pub fn for_current_user() -> Result<Self, CredentialsError> {
        let env_path = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config = env_path("XDG_CONFIG_HOME")
            .or_else(|| env_path("HOME").map(|home| home.join(".config")))
            .ok_or(CredentialsError::NoHome)?;
        Ok(Self { path: config.join("shardloom").join("credentials.toml") })
    }

    /// Returns the credentials file at `path`.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the token for the first of `servers` that has an entry.
    pub fn token_for(&self, servers: &[String]) -> Result<Option<String>, CredentialsError> {
        Ok(self.find_cluster(servers)?.map(|cluster| cluster.token))
    }

    /// Returns the entry for the first of `servers` that has one.
    pub fn find_cluster(&self, servers: &[String]) -> Result<Option<Credential>, CredentialsError> {
        let mut clusters = self.read()?.clusters;
        let index = servers
            .iter()
            .map(|server| canonical_url(server))
            .find_map(|server| clusters.iter().position(|cluster| cluster.has_server(&server)));
        Ok(index.map(|index| clusters.swap_remove(index)))
    }

    /// Saves a cluster's token and node addresses, replacing any previous token. Removes these addresses from
    /// other clusters' entries.
    pub fn save(&self, cluster_id: &str, servers: &[String], token: &str) -> Result<(), CredentialsError> {
        self.edit(|contents| {
            contents.upsert(cluster_id, servers, token);
            for cluster in contents.clusters.iter_mut().filter(|cluster| cluster.cluster_id == cluster_id) {
                token.clone_into(&mut cluster.token);
            }
        })
    }

    /// Like [`Credentials::save`], but keeps an existing token, because a token from a login is preferable.
    pub fn save_keeping_token(
        &self,
        cluster_id: &str,
        servers: &[String],
        token: &str,
    ) -> Result<(), CredentialsError> {
        self.edit(|contents| {
            contents.upsert(cluster_id, servers, token);
        })
    }

    /// Adds node addresses to a cluster's entry, but only if all servers in `reported_by` are already known
    /// members. An unknown server that claims to belong to a cluster must not receive its token.
    pub fn add_servers(
        &self,
        reported_by: &[String],
        cluster_id: &str,
        servers: &[String],
    ) -> Result<(), CredentialsError> {
        let Some(known_cluster) =
            self.find_cluster(reported_by)?.filter(|cluster| cluster.cluster_id == cluster_id)
        else {
            return Ok(());
        };
        let are_known = |servers: &[String]| {
            servers.iter().all(|server| known_cluster.has_server(&canonical_url(server)))
        };
        if !are_known(reported_by) || are_known(servers) {
            return Ok(());
        }
        let token = known_cluster.token.clone();
        self.save_keeping_token(cluster_id, &[servers, reported_by].concat(), &token)
    }

    /// Removes a cluster's entry.
    pub fn forget(&self, cluster_id: &str) -> Result<(), CredentialsError> {
        self.edit(|contents| contents.clusters.retain(|cluster| cluster.cluster_id != cluster_id))
    }

    fn read(&self) -> Result<CredentialsFile, CredentialsError> {
        let malformed_error =
            |reason: String| CredentialsError::Malformed { path: self.path.clone(), reason };
        match fs::metadata(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(CredentialsFile::default()),
            Err(error) => return Err(self.io_error(error)),
            Ok(file_metadata) if file_metadata.len() > FILE_BYTES_MAX => {
                return Err(malformed_error("too large".into()));
            }
            Ok(_) => {}
        }
        let text = fs::read(&self.path).map_err(|error| self.io_error(error))?;
        let text = decode(&text).map_err(|error| malformed_error(error.to_string()))?;
        toml::from_str(&text)
            .map_err(|error| malformed_error(format!("{}{}", error.message(), confusable_hint(&text))))
    }

    /// Reads, modifies and atomically replaces the file, under an inter-process lock.
    fn edit(&self, change: impl FnOnce(&mut CredentialsFile)) -> Result<(), CredentialsError> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        let to_error = |source| self.io_error(source);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(to_error)?;
        let lock = File::create(self.path.with_extension("lock")).map_err(to_error)?;
        lock.lock().map_err(to_error)?;

        let mut contents = self.read()?;
        change(&mut contents);
        let text = toml::to_string(&contents).map_err(|error| to_error(io::Error::other(error)))?;

        let temp_path = self.path.with_extension("new");
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temp_path)
            .map_err(to_error)?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(to_error)?;
        fs::rename(&temp_path, &self.path).map_err(to_error)
    }

    fn io_error(&self, source: io::Error) -> CredentialsError {
        CredentialsError::File { path: self.path.clone(), source }
    }
}

/// Normalizes a server URL, so that a trailing slash does not hide a token.
pub fn normalize_url(server: &str) -> String {
    let server = server.trim().trim_end_matches('/');
    if server.contains("://") { server.to_owned() } else { format!("http://{server}") }
}

/// Returns a canonical form for comparing server URLs. It treats the different names for localhost as equal.
fn canonical_url(server: &str) -> String {
    let server = normalize_url(server);
    let Some((scheme, rest)) = server.split_once("://") else { return server };
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => (host, port),
        _ => (rest, if scheme == "https" { "443" } else { "80" }),
    };
    let host = host.to_ascii_lowercase();
    let host = if host == "localhost" || host == "[::1]" { "127.0.0.1" } else { &host };
    format!("{scheme}://{host}:{port}")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn temp_credentials() -> (tempfile::TempDir, Credentials) {
        let directory = tempfile::tempdir().unwrap();
        let credentials = Credentials::at(directory.path().join("shardloom/credentials.toml"));
        (directory, credentials)
    }

    fn token(credentials: &Credentials, server: &str) -> Option<String> {
        credentials.token_for(&[server.to_owned()]).unwrap()
    }

    #[test]
    fn finds_token_by_any_server() {
        let (_directory, credentials) = temp_credentials();
        assert_eq!(token(&credentials, "http://a:1"), None);
        credentials.save("c1", &["http://a:1".into(), "http://b:1/".into()], "t1").unwrap();
        assert_eq!(token(&credentials, "http://a:1/"), Some("t1".into()));
        assert_eq!(token(&credentials, "b:1"), Some("t1".into()));
        assert_eq!(token(&credentials, "https://a:1"), None);
    }

    #[test]
    fn deduplicates_server_aliases() {
        let (_directory, credentials) = temp_credentials();
        let aliases = ["http://localhost:1", "http://127.0.0.1:1", "http://b:1"].map(str::to_owned);
        credentials.save("c", &aliases, "t").unwrap();
        let known_cluster = credentials.find_cluster(&aliases).unwrap().unwrap();
        assert_eq!(known_cluster.servers, ["http://localhost:1", "http://b:1"]);
    }

    #[test]
    fn new_cluster_takes_over_address() {
        let (_directory, credentials) = temp_credentials();
        credentials.save("old", &["http://a:1".into()], "t1").unwrap();
        credentials.save("new", &["http://a:1".into()], "t2").unwrap();
        assert_eq!(token(&credentials, "http://a:1"), Some("t2".into()));
        credentials.forget("new").unwrap();
        assert_eq!(token(&credentials, "http://a:1"), None);
    }

    #[test]
    fn login_covers_only_known_nodes() {
        let (_directory, credentials) = temp_credentials();
        credentials.save("c", &["http://localhost:7080".into()], "mine").unwrap();
        assert_eq!(token(&credentials, "http://127.0.0.1:7080"), Some("mine".into()));
        credentials.save_keeping_token("c", &["http://127.0.0.1:7080".into()], "founder's").unwrap();
        let node = ["localhost:7080".to_owned()];
        credentials.add_servers(&node, "c", &["http://127.0.0.1:7090".into()]).unwrap();
        credentials.add_servers(&node, "another", &["http://b:1".into()]).unwrap();
        for server in ["localhost:7080", "http://LOCALHOST:7090"] {
            assert_eq!(token(&credentials, server), Some("mine".into()), "{server}");
        }
        let unknown_server = ["http://b:1".to_owned()];
        credentials.add_servers(&unknown_server, "c", &unknown_server).unwrap();
        assert_eq!(token(&credentials, "http://b:1"), None, "an unknown server claims the cluster ID");
    }

    #[test]
    fn file_is_owner_only() {
        let (_directory, credentials) = temp_credentials();
        credentials.save("c", &["http://a:1".into()], "t").unwrap();
        let mode = fs::metadata(credentials.path()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn malformed_file_error_names_path() {
        let (_directory, credentials) = temp_credentials();
        credentials.save("c", &["http://a:1".into()], "t").unwrap();
        fs::write(credentials.path(), "cluster = 7").unwrap();
        let error = credentials.token_for(&["http://a:1".into()]).unwrap_err();
        assert!(error.to_string().contains("credentials.toml"), "{error}");
    }

    #[test]
    fn copy_of_a_cluster_has_its_own_addresses() {
        let directory = tempfile::tempdir().unwrap();
        let credentials = Credentials::at(directory.path().join("credentials.toml"));
        let clusters = ["http://original:7080", "http://copy:7080"].map(|server| [server.to_owned()]);
        clusters.iter().for_each(|servers| credentials.save_keeping_token("id", servers, "token").unwrap());
        for servers in clusters {
            assert_eq!(credentials.find_cluster(&servers).unwrap().unwrap().servers, servers);
        }
    }
}
