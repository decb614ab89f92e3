//! A compilation cache that all test clusters share. Most tests deploy the same few components.
//!
//! Cached files are hard-linked into a node's data directory. The node verifies each file's checksum and
//! engine fingerprint, and compiles the component itself if either does not match.

use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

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

fn cache() -> PathBuf {
    artefacts::workspace().join("target/compiled")
}

/// Links cached code into the data directories `nodes`, ahead of a deploy of a file or a project.
///
/// For a component that is not cached, and is large or needs SQLite, this calls `compile_alone`, so that only
/// one node compiles it.
pub(crate) fn link_cached(component: &str, nodes: &[PathBuf], compile_alone: impl FnOnce()) {
    let link_to_nodes =
        |files: &[DirEntry]| nodes.iter().for_each(|data| link(files, &data.join(COMPONENTS)));
    // A project is not built yet, so its imports are unknown.
    let Ok(bytes) = fs::read(component) else {
        link_sqlite(nodes);
        return link_to_nodes(&runtimes(&cache()));
    };
    let is_large = bytes.len() as u64 >= LARGE_BYTES
        || bytes.windows(SQL_IMPORT.len()).any(|window| window == SQL_IMPORT);
    let digest = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    if is_large && list(&cache(), &digest, NATIVE).is_empty() {
        match nodes {
            [_] => link_to_nodes(&runtimes(&cache())),
            _ => compile_alone(),
        }
    }
    if is_large {
        link_sqlite(nodes);
    }
    link_to_nodes(&list(&cache(), &digest, NATIVE));
}

/// Links the compiled SQLite into the data directories `nodes`, if it is cached.
pub(crate) fn link_sqlite(nodes: &[PathBuf]) {
    let files = list(&cache(), SQLITE, NATIVE);
    nodes.iter().for_each(|data| link(&files, &data.join(COMPONENTS)));
}

/// Adds a node's compiled code to the cache.
pub(crate) fn store(data: &Path) {
    if fs::create_dir_all(cache()).is_ok() {
        let components = data.join(COMPONENTS);
        link(&list(&components, "", NATIVE), &cache());
        link(&runtimes(&components), &cache());
    }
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

/// A link fails if it exists or would cross file systems. At worst, a node then repeats the compilation.
fn link(files: &[DirEntry], directory: &Path) {
    for file in files {
        let _ = fs::hard_link(file.path(), directory.join(file.file_name()));
    }
}
