//! A container image with the binary and no shell, as an archive of an OCI layout. No daemon is asked.
//!
//! The archive has the manifest of `docker save`, too: older versions of `docker load` look for nothing else.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::Input;
use super::archive::{Files, gzip};
use crate::wasm_target::output;

/// The user of its processes: above all that systems give to people and services.
const USER: u64 = 65532;
const DATA: &str = "var/lib/shardloom";
/// The authorities that this machine trusts: components may send requests by HTTPS.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// Between two health checks.
const HEALTH_PAUSE: Duration = Duration::from_secs(10);
/// How long one of them may take.
const HEALTH_WAIT_MAX: Duration = Duration::from_secs(5);
/// So many fail in a row before the container is unhealthy: an election is over by then.
const HEALTH_FAILURES_MAX: u32 = 3;
/// Until the first one has passed, none counts for so long: a new build compiles what is deployed again.
const HEALTH_START_MAX: Duration = Duration::from_secs(300);

/// Returns the file's name and bytes.
pub(super) fn make(input: &Input) -> Result<(String, Vec<u8>)> {
    let architecture = input.program.architecture.name();
    let layer = root(input)?.tar(input.time)?;
    let packed = gzip(&layer)?;
    let created = output(Command::new("date").args(["-u", "+%FT%TZ", "-d"]).arg(format!("@{}", input.time)))?;
    let config = json!({
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": [
                "PATH=/usr/bin",
                format!("SHARDLOOM_DATA=/{DATA}/node"),
                // Where commands in the container find the token of the cluster that its node has made.
                format!("XDG_CONFIG_HOME=/{DATA}/config"),
            ],
            "Entrypoint": ["/usr/bin/shardloom"],
            "Cmd": ["node"],
            "Volumes": { format!("/{DATA}"): {} },
            "ExposedPorts": { "7080/tcp": {}, "7081/udp": {}, "7082/udp": {} },
            "StopSignal": "SIGTERM",
            // Docker's own field: OCI reserves the name. `CMD` runs it without a shell.
            "Healthcheck": {
                "Test": ["CMD", "/usr/bin/shardloom", "health"],
                "Interval": nanoseconds(HEALTH_PAUSE),
                "Timeout": nanoseconds(HEALTH_WAIT_MAX),
                "Retries": HEALTH_FAILURES_MAX,
                "StartPeriod": nanoseconds(HEALTH_START_MAX),
            },
            "Labels": {
                "org.opencontainers.image.title": "shardloom",
                "org.opencontainers.image.version": input.version,
                "org.opencontainers.image.licenses": "Apache-2.0",
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", digest(&layer))] },
        "history": [{ "created": created, "created_by": "cargo xtask package" }],
    });

    let mut layout = Layout::default();
    let layer = layout.blob("application/vnd.oci.image.layer.v1.tar+gzip", packed);
    let config = layout.blob("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes());
    let path =
        |blob: &Value| format!("blobs/{}", blob["digest"].as_str().unwrap_or_default().replace(':', "/"));
    let name = format!("shardloom:{}", input.version);
    let saved = json!([{ "Config": path(&config), "RepoTags": [name], "Layers": [path(&layer)] }]);
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({ "schemaVersion": 2, "mediaType": kind, "config": config, "layers": [layer] });
    let mut manifest = layout.blob(kind, manifest.to_string().into_bytes());
    manifest["platform"] = json!({ "architecture": architecture, "os": "linux" });
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": input.version,
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [manifest],
    });
    layout.files.text("index.json", index.to_string());
    layout.files.text("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string());
    layout.files.text("manifest.json", saved.to_string());
    let file = format!("shardloom-{}-linux-{architecture}.oci.tar", input.version);
    Ok((file, layout.files.tar(input.time)?))
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The file system of a container.
fn root(input: &Input) -> Result<Files> {
    let mut root = input.files.below("usr");
    root.text("etc/passwd", format!("shardloom:x:{USER}:{USER}::/{DATA}:/sbin/nologin\n"));
    root.text("etc/group", format!("shardloom:x:{USER}:\n"));
    root.directory(DATA, 0o700, USER);
    root.directory("tmp", 0o1777, 0);
    match fs::read(AUTHORITIES) {
        Ok(authorities) => root.text(&AUTHORITIES[1..], authorities),
        Err(error) => eprintln!(
            "the image trusts no authority, so its components cannot use HTTPS: {AUTHORITIES}: {error} (install ca-certificates)"
        ),
    }
    for library in &input.program.libraries {
        let bytes = fs::read(library).with_context(|| library.display().to_string())?;
        root.program(&library.display().to_string()[1..], bytes);
    }
    Ok(root)
}

/// Blobs by their digests, and what points to them.
#[derive(Default)]
struct Layout {
    files: Files,
}

impl Layout {
    /// Adds a blob, and returns its descriptor.
    fn blob(&mut self, kind: &str, bytes: Vec<u8>) -> Value {
        let (digest, size) = (digest(&bytes), bytes.len());
        self.files.text(&Path::new("blobs/sha256").join(&digest).display().to_string(), bytes);
        json!({ "mediaType": kind, "digest": format!("sha256:{digest}"), "size": size })
    }
}

/// The SHA-256 of the bytes, in hexadecimal.
pub(super) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
