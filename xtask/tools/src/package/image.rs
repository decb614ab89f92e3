//! A container image with the binary and no shell, as an OCI layout archive. Building it needs no daemon.
//!
//! The archive also has a `docker save` manifest, which is the only one that older versions of `docker load`
//! read.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use xtask::wasm_target::output;

use super::PackageInput;
use super::archive::{FileTree, gzip};

/// The container's user ID, which is above the range that systems assign to users and services.
const USER: u64 = 65532;
const DATA: &str = "var/lib/shardloom";
/// The CA certificates of this machine, which components need for HTTPS requests.
const CA_CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";
const HEALTH_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout of a health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of consecutive failures after which the container is unhealthy. An election finishes within
/// that time.
const HEALTH_FAILURES_MAX: u32 = 3;
/// The startup period in which failures are ignored until a check passes. A new build must recompile the
/// deployed components.
const HEALTH_START_TIMEOUT: Duration = Duration::from_secs(300);

/// Builds the image, and returns its file name and contents.
pub(super) fn build(input: &PackageInput) -> Result<(String, Vec<u8>)> {
    let architecture = input.program.architecture.name();
    let layer = root(input)?.tar(input.time)?;
    let compressed_layer = gzip(&layer)?;
    let created_at =
        output(Command::new("date").args(["-u", "+%FT%TZ", "-d"]).arg(format!("@{}", input.time)))?;
    let config = json!({
        "created": created_at,
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": [
                "PATH=/usr/bin",
                format!("SHARDLOOM_DATA=/{DATA}/node"),
                // Commands in the container find the token of the node's cluster here.
                format!("XDG_CONFIG_HOME=/{DATA}/config"),
            ],
            "Entrypoint": ["/usr/bin/shardloom"],
            "Cmd": ["node"],
            "Volumes": { format!("/{DATA}"): {} },
            "ExposedPorts": { "7080/tcp": {}, "7081/udp": {}, "7082/udp": {} },
            "StopSignal": "SIGTERM",
            // A Docker extension whose name OCI reserves. `CMD` runs the check without a shell.
            "Healthcheck": {
                "Test": ["CMD", "/usr/bin/shardloom", "health"],
                "Interval": nanoseconds(HEALTH_INTERVAL),
                "Timeout": nanoseconds(HEALTH_TIMEOUT),
                "Retries": HEALTH_FAILURES_MAX,
                "StartPeriod": nanoseconds(HEALTH_START_TIMEOUT),
            },
            "Labels": {
                "org.opencontainers.image.title": "shardloom",
                "org.opencontainers.image.version": input.version,
                "org.opencontainers.image.licenses": "Apache-2.0",
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", digest(&layer))] },
        "history": [{ "created": created_at, "created_by": "cargo xtask package" }],
    });

    let mut layout = OciLayout::default();
    let layer = layout.blob("application/vnd.oci.image.layer.v1.tar+gzip", compressed_layer);
    let config = layout.blob("application/vnd.oci.image.config.v1+json", config.to_string().into_bytes());
    let path =
        |blob: &Value| format!("blobs/{}", blob["digest"].as_str().unwrap_or_default().replace(':', "/"));
    let name = format!("shardloom:{}", input.version);
    let docker_manifest = json!([{ "Config": path(&config), "RepoTags": [name], "Layers": [path(&layer)] }]);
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
    layout.files.add_file("index.json", index.to_string());
    layout.files.add_file("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string());
    layout.files.add_file("manifest.json", docker_manifest.to_string());
    let file = format!("shardloom-{}-linux-{architecture}.oci.tar", input.version);
    Ok((file, layout.files.tar(input.time)?))
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the container's root file system.
fn root(input: &PackageInput) -> Result<FileTree> {
    let mut root = input.files.with_prefix("usr");
    root.add_file("etc/passwd", format!("shardloom:x:{USER}:{USER}::/{DATA}:/sbin/nologin\n"));
    root.add_file("etc/group", format!("shardloom:x:{USER}:\n"));
    root.add_directory(DATA, 0o700, USER);
    root.add_directory("tmp", 0o1777, 0);
    match fs::read(CA_CERTIFICATES) {
        Ok(certificates) => root.add_file(&CA_CERTIFICATES[1..], certificates),
        Err(error) => eprintln!(
            "the image trusts no authority, so its components cannot use HTTPS: {CA_CERTIFICATES}: {error} (install ca-certificates)"
        ),
    }
    for library in &input.program.libraries {
        let bytes = fs::read(library).with_context(|| library.display().to_string())?;
        root.add_executable(&library.display().to_string()[1..], bytes);
    }
    Ok(root)
}

/// An OCI layout: blobs by digest, and the files that refer to them.
#[derive(Default)]
struct OciLayout {
    files: FileTree,
}

impl OciLayout {
    /// Adds a blob, and returns its descriptor.
    fn blob(&mut self, kind: &str, bytes: Vec<u8>) -> Value {
        let (digest, size) = (digest(&bytes), bytes.len());
        self.files.add_file(&Path::new("blobs/sha256").join(&digest).display().to_string(), bytes);
        json!({ "mediaType": kind, "digest": format!("sha256:{digest}"), "size": size })
    }
}

/// Returns the SHA-256 digest in hexadecimal.
pub(super) fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
