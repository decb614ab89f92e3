//! Runs SeaweedFS as an S3 server, on 127.0.0.1 only and without telemetry.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::http::HttpClient;
use crate::tool::run;
use crate::{artefacts, capability, until};

/// The bucket that the server starts with.
pub const BUCKET: &str = "backups";
const PACKAGE: &str = "seaweedfs=4.18";
const ACCESS_KEY: &str = "test-key";
const SECRET_KEY: &str = "test-secret";
/// The server's components. Each listens on an HTTP port, and for gRPC on the next one.
const COMPONENTS: [&str; 4] = ["s3", "filer", "master", "volume"];
const PORTS_PER_SERVER: u16 = 8;
/// The ports to choose from, below the ephemeral range.
const PORTS: Range<u16> = 12_000..13_000;
/// The time allowed for the server to start on a loaded machine.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// A server that is killed on drop.
pub struct S3Server {
    process: Child,
    first_port: u16,
    directory: tempfile::TempDir,
    /// Reserves the ports.
    _reservation: UdpSocket,
}

impl S3Server {
    /// Starts a server. If SeaweedFS cannot be installed, prints a notice and returns `None`.
    pub fn start_or_skip() -> Result<Option<S3Server>> {
        match install() {
            Ok(_) => S3Server::start().map(Some),
            Err(error) => {
                capability::skip(format_args!("{error:#}"));
                Ok(None)
            }
        }
    }

    pub fn start() -> Result<S3Server> {
        let (directory, (first_port, reservation)) = (tempfile::tempdir()?, reserve_ports()?);
        let keys = json!([{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }]);
        let identity = json!({ "name": "test", "credentials": keys, "actions": ["Admin"] });
        fs::write(directory.path().join("s3.json"), json!({ "identities": [identity] }).to_string())?;
        let mut command = Command::new(install()?);
        command.current_dir(directory.path()).env_clear().env("HOME", directory.path());
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.peers=none", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0"]);
        command.args(["-s3.iam=false", "-volume.max=100"]);
        for (name, port) in COMPONENTS.iter().zip((first_port..).step_by(2)) {
            command.args([format!("-{name}.port={port}"), format!("-{name}.port.grpc={}", port + 1)]);
        }
        let log = File::create(directory.path().join("log"))?;
        let process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let server = S3Server { process, first_port, directory, _reservation: reservation };
        let http = HttpClient::new();
        until("the S3 server to start", READY_TIMEOUT, || {
            http.request("GET", format!("http://{}/status", server.address())).send()?.ensure_ok()
        })
        .and_then(|_| http.request("POST", server.filer_url("")).send())
        .and_then(|reply| server.list("").with_context(|| reply.text()))
        .with_context(|| fs::read_to_string(server.directory.path().join("log")).unwrap_or_default())?;
        Ok(server)
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.first_port))
    }

    /// Gives a command this server's endpoint and keys, and no other AWS settings.
    pub fn configure(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.env("AWS_ENDPOINT_URL", format!("http://{}", self.address()));
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
    }

    /// Returns the keys of the objects under a directory of the bucket.
    pub fn list(&self, directory: &str) -> Result<Vec<String>> {
        /// The bit of Go's `FileMode` that marks a directory.
        const DIRECTORY_MODE: u64 = 1 << 31;
        let (http, url) = (HttpClient::new(), self.filer_url(&format!("{directory}?limit=100000")));
        let reply = http.request("GET", url).header("accept", "application/json").send()?.ensure_ok()?;
        let mut keys = Vec::new();
        for entry in reply.json::<Value>()?["Entries"].as_array().into_iter().flatten() {
            let path = entry["FullPath"].as_str().context("an entry has no path")?;
            let key = path.trim_start_matches(&format!("/buckets/{BUCKET}/"));
            match entry["Mode"].as_u64().is_some_and(|mode| mode & DIRECTORY_MODE != 0) {
                // The server removes empty directories in the background.
                true => keys.extend(self.list(&format!("{key}/")).unwrap_or_default()),
                false => keys.push(key.to_owned()),
            }
        }
        Ok(keys)
    }

    /// Returns the contents of an object.
    pub fn get(&self, key: &str) -> Result<Vec<u8>> {
        Ok(HttpClient::new().request("GET", self.filer_url(key)).send()?.ensure_ok()?.body)
    }

    /// Creates or replaces an object.
    pub fn put(&self, key: &str, bytes: &[u8]) -> Result<()> {
        let reply = HttpClient::new().request("PUT", self.filer_url(key)).body(bytes).send()?;
        ensure!(reply.status < 300, "cannot write {key}: {}", reply.text());
        Ok(())
    }

    /// Returns the URL of a key in SeaweedFS's own API, which needs no signature.
    fn filer_url(&self, key: &str) -> String {
        format!("http://127.0.0.1:{}/buckets/{BUCKET}/{key}", self.first_port + 2)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // SeaweedFS has no option for the location of these sockets.
        for (name, port) in COMPONENTS.iter().zip((self.first_port + 1..).step_by(2)) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{name}-grpc-{port}.sock"));
        }
    }
}

/// Returns the `weed` program. If it is not on `PATH`, installs it in `target/tools` from conda-forge.
fn install() -> Result<PathBuf> {
    if run("weed", &["version"]).is_ok() {
        return Ok("weed".into());
    }
    let tools = artefacts::workspace().join("target/tools");
    let (prefix, program) = (tools.join("seaweedfs"), tools.join("seaweedfs/bin/weed"));
    fs::create_dir_all(&tools)?;
    // Tests run in parallel processes.
    let lock = File::create(tools.join("seaweedfs.lock"))?;
    lock.lock()?;
    if run(&program.to_string_lossy(), &["version"]).is_err() {
        let prefix = prefix.to_string_lossy();
        run(
            "micromamba",
            &["create", "--yes", "--quiet", "--prefix", &prefix, "--channel", "conda-forge", PACKAGE],
        )
        .context("the S3 tests need SeaweedFS 4.18 or later (`weed`) or micromamba on PATH")?;
    }
    Ok(program)
}

fn reserve_ports() -> Result<(u16, UdpSocket)> {
    let reserve = |first: u16| {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
        let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        (first..first + PORTS_PER_SERVER).all(is_free).then_some((first, reservation))
    };
    PORTS.step_by(PORTS_PER_SERVER.into()).find_map(reserve).context("no free ports for an S3 server")
}
