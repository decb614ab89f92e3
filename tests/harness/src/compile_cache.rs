//! Compiled code that all tests share. Most tests run the same few components.
//!
//! Code is copied into and out of the cache, so a test that damages its own files affects no other. Each copy
//! appears atomically. A host verifies the checksum and the engine fingerprint, and compiles the component if
//! either does not match. The result then replaces the cache entry. I/O errors are ignored, because they only
//! cost a compilation.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use crate::artefacts;

/// The suffix of a compiled component.
const NATIVE: &str = ".native";

/// The suffix of compiled functions, which all components with the same language runtime can reuse.
const FUNCTIONS: &str = ".functions";

/// The prefix of the compiled SQLite, and the import that needs it.
const SQLITE: &str = "sqlite-";
const SQL_IMPORT: &[u8] = b"shardloom:shard/sql@";

/// The location of both kinds of file within a data directory.
const COMPONENTS: &str = "components";

/// Files of at least this size contain a language runtime. Python's takes a minute to compile.
const LARGE_BYTES: u64 = 1 << 20;

/// The host's sources that determine the metadata and the engine of compiled code. The fingerprint does not
/// cover them, so each version of them gets its own cache.
const COMPILER_SOURCES: [&str; 5] =
    ["artifacts.rs", "compile_child.rs", "engine.rs", "outline.rs", "world.rs"];

fn cache() -> &'static Path {
    static CACHE: LazyLock<PathBuf> = LazyLock::new(|| {
        let version = hex_digest(&compiler_sources().unwrap_or_default());
        artefacts::workspace().join("target/compiled").join(&version[..16])
    });
    &CACHE
}

fn compiler_sources() -> io::Result<Vec<u8>> {
    let directory = artefacts::workspace().join("runtime/host/src");
    let sources = COMPILER_SOURCES.iter().map(|name| fs::read(directory.join(name)));
    Ok(sources.collect::<io::Result<Vec<_>>>()?.concat())
}

/// Runs `admit`, which compiles `component` in the component directory `directory` unless it finds the code
/// there. Supplies cached code before, and caches new code afterwards. The directories `peers` get a copy.
///
/// Tests that forge code with a valid checksum must not use this.
pub async fn with_component<T>(
    component: &[u8],
    directory: &Path,
    peers: &[PathBuf],
    admit: impl Future<Output = T>,
) -> T {
    let digest = hex_digest(component);
    let prefixes: &[&str] = if imports_sql(component) { &[&digest, SQLITE] } else { &[&digest] };
    with_code(prefixes, directory, peers, admit).await
}

/// Like [`with_component`], for a future that loads SQLite.
pub async fn with_sqlite<T>(directory: &Path, peers: &[PathBuf], load: impl Future<Output = T>) -> T {
    with_code(&[SQLITE], directory, peers, load).await
}

async fn with_code<T>(
    prefixes: &[&str],
    directory: &Path,
    peers: &[PathBuf],
    compile: impl Future<Output = T>,
) -> T {
    prefixes.iter().for_each(|prefix| supply(cache(), prefix, directory));
    let output = compile.await;
    for prefix in prefixes {
        publish(directory, prefix, cache());
        peers.iter().for_each(|peer| supply(directory, prefix, peer));
    }
    output
}

/// Copies cached code into the data directories `nodes`, ahead of a deploy of a file or a project.
///
/// For a component that is not cached, and is large or needs SQLite, this calls `compile_alone`, so that only
/// one node compiles it.
pub fn link_cached(component: &str, nodes: &[PathBuf], compile_alone: impl FnOnce()) {
    let link_to_nodes =
        |files: &[DirEntry]| nodes.iter().for_each(|data| link(files, &data.join(COMPONENTS)));
    // A project is not built yet, so its imports are unknown.
    let Ok(bytes) = fs::read(component) else {
        link_sqlite(nodes);
        return link_to_nodes(&runtimes(cache()));
    };
    let is_large = bytes.len() as u64 >= LARGE_BYTES || imports_sql(&bytes);
    let digest = hex_digest(&bytes);
    if is_large && list(cache(), &digest, NATIVE).is_empty() {
        match nodes {
            [_] => link_to_nodes(&runtimes(cache())),
            _ => compile_alone(),
        }
    }
    if is_large {
        link_sqlite(nodes);
    }
    nodes.iter().for_each(|data| supply(cache(), &digest, &data.join(COMPONENTS)));
}

/// Copies the compiled SQLite into the data directories `nodes`, if it is cached.
pub fn link_sqlite(nodes: &[PathBuf]) {
    nodes.iter().for_each(|data| supply(cache(), SQLITE, &data.join(COMPONENTS)));
}

/// Adds a node's compiled code to the cache.
pub fn store(data: &Path) {
    let components = data.join(COMPONENTS);
    publish(&components, "", cache());
    link(&runtimes(&components), cache());
}

/// Copies the code files with this prefix that `directory` lacks.
fn supply(source: &Path, prefix: &str, directory: &Path) {
    for file in list(source, prefix, NATIVE) {
        let target = directory.join(file.file_name());
        if !target.exists()
            && let Ok(copy) = temporary_copy(&file, directory)
        {
            let _ = copy.persist_noclobber(target);
        }
    }
}

/// Copies the code files with this prefix into `cache`, and replaces entries that differ.
fn publish(directory: &Path, prefix: &str, cache: &Path) {
    let _ = fs::create_dir_all(cache);
    for file in list(directory, prefix, NATIVE) {
        let entry = cache.join(file.file_name());
        if fs::read(&entry).ok() != fs::read(file.path()).ok()
            && let Ok(copy) = temporary_copy(&file, cache)
        {
            let _ = copy.persist(entry);
        }
    }
}

fn temporary_copy(file: &DirEntry, directory: &Path) -> io::Result<NamedTempFile> {
    let mut copy = NamedTempFile::with_suffix_in(".part", directory)?;
    io::copy(&mut File::open(file.path())?, copy.as_file_mut())?;
    Ok(copy)
}

fn imports_sql(component: &[u8]) -> bool {
    component.windows(SQL_IMPORT.len()).any(|window| window == SQL_IMPORT)
}

fn hex_digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn runtimes(directory: &Path) -> Vec<DirEntry> {
    let mut files = list(directory, "", FUNCTIONS);
    files.retain(|file| file.metadata().is_ok_and(|metadata| metadata.len() >= LARGE_BYTES));
    files
}

fn list(directory: &Path, prefix: &str, suffix: &str) -> Vec<DirEntry> {
    let matches = |name: &str| name.starts_with(prefix) && name.ends_with(suffix);
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter(|file| file.file_name().to_str().is_some_and(matches)).collect()
}

/// Hard-links compiled language runtimes, which are too large to copy. The compiler skips a damaged one.
///
/// A link fails if it exists or would cross file systems. At worst, a node then repeats the compilation.
fn link(files: &[DirEntry], directory: &Path) {
    for file in files {
        let _ = fs::hard_link(file.path(), directory.join(file.file_name()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compiler_sources_exist() {
        compiler_sources().unwrap();
    }

    #[test]
    fn stale_entry_is_replaced_and_damage_stays_local() {
        let [cache, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let file = |directory: &tempfile::TempDir| directory.path().join("digest.0.native");
        fs::write(file(&cache), "stale").unwrap();
        fs::write(file(&first), "fresh").unwrap();
        publish(first.path(), "digest", cache.path());
        fs::write(file(&first), "damaged").unwrap();
        supply(cache.path(), "digest", second.path());
        assert_eq!(fs::read(file(&second)).unwrap(), b"fresh");

        fs::write(file(&second), "damaged").unwrap();
        supply(cache.path(), "digest", second.path());
        assert_eq!(fs::read(file(&second)).unwrap(), b"damaged");
        assert_eq!(fs::read(file(&cache)).unwrap(), b"fresh");
    }
}
