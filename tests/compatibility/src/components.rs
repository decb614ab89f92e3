//! Components built with a release's SDKs: the conformance handler in each language.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;
use shardloom_harness::cluster::Cluster;

use crate::features::expect;
use crate::tarball::{pack, unpack};

/// The archive of a recording that holds the components.
pub const COMPONENTS: &str = "components.tar.gz";
const LANGUAGES: [&str; 5] = ["c", "go", "javascript", "python", "rust"];

/// Saves the handlers that `cargo xtask conformance` built in the release's checkout. Fails if one has not
/// been built.
pub fn record_components(destination: &Path) -> Result<()> {
    fs::create_dir_all(destination)?;
    let staging_directory = tempfile::tempdir()?;
    for language in LANGUAGES {
        let guest_path = artefacts::guest(&format!("conformance-{language}"))?;
        fs::copy(guest_path, staging_directory.path().join(file_name(language)))?;
    }
    pack(staging_directory.path(), &LANGUAGES.map(file_name), &destination.join(COMPONENTS))
}

/// Deploys each component of an archive, and calls every host interface that it imports.
pub fn verify_components(cluster: &Cluster, archive: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    unpack(archive, directory.path())?;
    for language in LANGUAGES {
        let file = directory.path().join(file_name(language)).display().to_string();
        let options = ["--state-scope", "object", "--config", "greeting=hello"];
        cluster.cli(&[&["deploy", &file, "--name", language], &options[..]].concat())?;
        exercise(cluster, language).context(language)?;
    }
    Ok(())
}

/// The methods are those of `sdk/CONFORMANCE.md`.
fn exercise(cluster: &Cluster, workload: &str) -> Result<()> {
    let node = cluster.node(0).addresses.http;
    let call = |key: &str, method: &str, body: &str| -> Result<String> {
        Ok(cluster.call(0, workload, key, method, body.as_bytes())?.ensure_ok()?.text())
    };
    let expect_stored = |key: &str, value: &str| expect(node, workload, key, "get", "", value);

    call("state", "put", "grün")?;
    let failed_reply = cluster.call(0, workload, "state", "rollback", b"lost")?;
    ensure!(failed_reply.code() == "failed", "{}", failed_reply.text());
    expect_stored("state", "grün")?;
    expect(node, workload, "state", "scan", "", r#"["state"]"#)?;
    expect(node, workload, "state", "config", "greeting", "hello")?;
    expect(node, workload, "query", "ask", "state", "grün")?;
    ensure!(call("state", "place", "")?.contains(&format!(r#""workload":"{workload}""#)));
    call("state", "log", "a line")?;

    call("feed", "publish", "news")?;
    expect_stored("feed", "news")?;
    call("message", "send", "hello")?;
    expect_stored("message-sent", "hello")?;
    call("timer", "later", "1")?;
    expect_stored("timer", "fired")?;
    call("calendar", "repeat", "Europe/Berlin")?;
    expect_stored("calendar", "fired")?;
    ensure!(call("calendar", "cancel", "")? == "true", "the calendar timer is gone");

    call("state", "erase", "")?;
    expect(node, workload, "state", "scan", "", "[]")
}

fn file_name(language: &str) -> String {
    format!("{language}.wasm")
}
