//! Components built with a release's SDKs: the conformance handler in each language.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use shardloom_harness::artefacts;
use shardloom_harness::cluster::Cluster;

use crate::features::expect;
use crate::tarball::{pack, unpack};

/// The archive of a recording that holds the components.
pub const COMPONENTS: &str = "components.tar.gz";
/// The languages that have a conformance handler.
pub const LANGUAGES: [&str; 5] = ["c", "go", "javascript", "python", "rust"];
/// An import of every handler since format level 10.
const SQL_IMPORT: &[u8] = b"shardloom:shard/sql@";

/// Saves the handlers that `cargo xtask conformance` built in the release's checkout. Fails if one has not
/// been built.
pub fn record_components(destination: &Path, languages: &[String]) -> Result<()> {
    fs::create_dir_all(destination)?;
    let staging_directory = tempfile::tempdir()?;
    for language in languages {
        let guest_path = artefacts::guest(&format!("conformance-{language}"))?;
        fs::copy(guest_path, staging_directory.path().join(file_name(language)))?;
    }
    let files: Vec<String> = languages.iter().map(|language| file_name(language)).collect();
    pack(staging_directory.path(), &files, &destination.join(COMPONENTS))
}

/// Deploys the handlers in `languages` from all archives, and calls their host interfaces. Fails if no
/// archive has one of the languages.
pub fn verify_components(cluster: &Cluster, archives: &[PathBuf], languages: &[&str]) -> Result<()> {
    let mut missing = languages.to_vec();
    for (number, archive) in archives.iter().enumerate() {
        let directory = tempfile::tempdir()?;
        unpack(archive, directory.path())?;
        for language in languages {
            let file = directory.path().join(file_name(language));
            if file.exists() {
                verify_component(cluster, &file, &format!("{language}-{number}"))
                    .with_context(|| format!("{language} in {}", archive.display()))?;
                missing.retain(|other| other != language);
            }
        }
    }
    ensure!(missing.is_empty(), "no recording has a handler in {missing:?}");
    Ok(())
}

fn verify_component(cluster: &Cluster, file: &Path, workload: &str) -> Result<()> {
    cluster.deploy_file(file, workload, &["--state-scope", "object", "--config", "greeting=hello"])?;
    let has_level_10_methods = fs::read(file)?.windows(SQL_IMPORT.len()).any(|window| window == SQL_IMPORT);
    exercise(cluster, workload, has_level_10_methods)
}

/// The methods are those of `sdk/CONFORMANCE.md`.
fn exercise(cluster: &Cluster, workload: &str, has_level_10_methods: bool) -> Result<()> {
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

    if has_level_10_methods {
        expect(node, workload, "state", "last", "", "grün")?;
        call("feed", "publish-binary", "news")?;
        call("timer", "sleep", "1")?;
        call("sql", "sql-insert", "tea")?;
        expect(node, workload, "sql", "sql", "SELECT name || size FROM items", "tea9007199254740993")?;
    }

    call("state", "erase", "")?;
    expect(node, workload, "state", "scan", "", "[]")
}

fn file_name(language: &str) -> String {
    format!("{language}.wasm")
}
