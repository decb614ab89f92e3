//! Checks crate dependencies: each heavy library is confined to its owners, and the runtime crates are
//! layered.

use toml::Table;

use crate::Tree;

/// Each heavy library, and the only crates that may depend on it.
const LIBRARY_OWNERS: [(&str, &[&str]); 14] = [
    ("quinn", &["runtime/transport"]),
    ("quinn-proto", &["runtime/transport"]),
    ("rustls", &["runtime/transport"]),
    ("tokio-rustls", &["runtime/transport"]),
    ("rcgen", &["runtime/transport"]),
    ("wasmtime", &["runtime/host"]),
    ("openraft", &["runtime/cluster"]),
    ("chitchat", &["runtime/cluster"]),
    ("lsm-tree", &["runtime/store"]),
    ("sled", &["runtime/store"]),
    ("object_store", &["runtime/backup"]),
    ("axum", &["runtime/dispatch", "runtime/node"]),
    ("hickory-resolver", &["runtime/discovery"]),
    ("mdns-sd", &["runtime/discovery"]),
];

/// Each runtime crate, and the runtime crates that it may depend on.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 19] = [
    ("runtime/sharding", &[]),
    ("runtime/protocol", &["sharding"]),
    ("runtime/objects", &["sharding", "protocol"]),
    ("runtime/control", &["sharding", "protocol"]),
    ("runtime/api", &["sharding", "protocol", "control"]),
    ("runtime/crypto", &[]),
    ("runtime/intl", &[]),
    ("runtime/page", &[]),
    ("runtime/store", &["sharding"]),
    ("runtime/threads", &[]),
    ("runtime/transport", &["sharding", "threads"]),
    ("runtime/discovery", &[]),
    ("runtime/host", &["sharding", "protocol", "objects", "crypto", "intl"]),
    ("runtime/backup", &["sharding", "protocol", "objects", "api"]),
    (
        "runtime/cli",
        &[
            "sharding",
            "protocol",
            "objects",
            "control",
            "api",
            "backup",
            "crypto",
            "intl",
            "transport",
            "host",
        ],
    ),
    ("runtime/cluster", &["sharding", "protocol", "control", "store", "threads", "transport", "discovery"]),
    (
        "runtime/dispatch",
        &[
            "sharding",
            "protocol",
            "objects",
            "control",
            "api",
            "store",
            "threads",
            "transport",
            "discovery",
            "host",
            "cluster",
        ],
    ),
    (
        "runtime/node",
        &[
            "dispatch",
            "sharding",
            "protocol",
            "objects",
            "control",
            "api",
            "page",
            "store",
            "threads",
            "transport",
            "discovery",
            "host",
            "cluster",
        ],
    ),
    (
        "runtime/shardloom",
        &[
            "sharding",
            "objects",
            "control",
            "store",
            "backup",
            "protocol",
            "api",
            "threads",
            "transport",
            "host",
            "cluster",
            "cli",
            "dispatch",
            "node",
        ],
    ),
];

/// Reports heavy libraries that are used outside their designated crate.
pub fn misplaced_libraries(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (folder, text) in tree.manifests() {
        for name in dependencies(text) {
            let owner = LIBRARY_OWNERS.iter().find(|(library, _)| belongs_to(&name, library));
            if let Some((library, owners)) = owner.filter(|(_, owners)| !owners.contains(&folder)) {
                let owner = owners.join(" and ");
                violations
                    .push(format!("{folder}/Cargo.toml names {name}: {library} belongs to {owner} alone"));
            }
        }
    }
    violations
}

/// Reports dependencies between runtime crates that violate the layering.
pub fn layering_violations(tree: &Tree) -> Vec<String> {
    let mut violations = Vec::new();
    for (folder, text) in tree.manifests() {
        let Some((_, allowed_dependencies)) = ALLOWED_DEPENDENCIES.iter().find(|(name, _)| *name == folder)
        else {
            if folder.starts_with("runtime/") && folder.matches('/').count() == 1 {
                violations.push(format!("{folder} is not in the table of layers: give it a place"));
            }
            continue;
        };
        for name in dependencies(text) {
            if let Some(part) =
                name.strip_prefix("shardloom-").filter(|part| !allowed_dependencies.contains(part))
            {
                violations.push(format!("{folder} must not depend on {part}: dependencies point one way"));
            }
        }
    }
    violations
}

/// Returns whether `name` is the library or one of its companion crates, such as `wasmtime-wasi` for
/// `wasmtime`.
fn belongs_to(name: &str, library: &str) -> bool {
    name == library || (library == "wasmtime" && name.starts_with("wasmtime-"))
}

/// Returns the package names in all dependency sections of a manifest, except for the test harness.
pub(crate) fn dependencies(manifest: &str) -> Vec<String> {
    let Ok(manifest) = manifest.parse::<Table>() else { return Vec::new() };
    let mut dependencies = Vec::new();
    let mut collect = |table: &Table| {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            if let Some(section) = table.get(section).and_then(|section| section.as_table()) {
                let name = |(key, value): (&String, &toml::Value)| {
                    value.get("package").and_then(|name| name.as_str()).unwrap_or(key).to_owned()
                };
                dependencies.extend(section.iter().map(name).filter(|name| name != "shardloom-harness"));
            }
        }
    };
    collect(&manifest);
    let targets = manifest.get("target").and_then(|targets| targets.as_table());
    for target in
        targets.into_iter().flat_map(|targets| targets.values()).filter_map(|config| config.as_table())
    {
        collect(target);
    }
    // A crate depends on itself to enable a feature in its own tests.
    let own_name = manifest.get("package").and_then(|package| package.get("name")?.as_str());
    dependencies.retain(|name| Some(name.as_str()) != own_name);
    dependencies
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_problems(check: fn(&Tree) -> Vec<String>, folder: &str, text: &str) -> usize {
        check(&Tree::from_files(&[(&format!("{folder}/Cargo.toml"), text)])).len()
    }

    #[test]
    fn detects_misplaced_library() {
        assert_eq!(
            count_problems(misplaced_libraries, "runtime/transport", "[dependencies]\nquinn = '1'"),
            0
        );
        assert_eq!(count_problems(misplaced_libraries, "runtime/node", "[dependencies]\nquinn = '1'"), 1);
        assert_eq!(
            count_problems(misplaced_libraries, "tests/x", "[dev-dependencies]\nwasmtime-wasi = '1'"),
            1
        );
        assert_eq!(
            count_problems(misplaced_libraries, "tests/x", "[dependencies]\ndb = { package = 'sled' }"),
            1
        );
        assert_eq!(
            count_problems(
                misplaced_libraries,
                "tests/x",
                "[target.'cfg(unix)'.dependencies]\nopenraft.workspace = true"
            ),
            1
        );
    }

    #[test]
    fn detects_layering_violation() {
        assert_eq!(
            count_problems(layering_violations, "runtime/cluster", "[dependencies]\nshardloom-store = '1'"),
            0
        );
        assert_eq!(
            count_problems(layering_violations, "runtime/store", "[dependencies]\nshardloom-cluster = '1'"),
            1
        );
        assert_eq!(
            count_problems(
                layering_violations,
                "runtime/sharding",
                "[dependencies]\nshardloom-protocol = '1'"
            ),
            1
        );
        assert_eq!(
            count_problems(layering_violations, "runtime/cluster", "[dependencies]\nshardloom-host = '1'"),
            1
        );
        assert_eq!(count_problems(layering_violations, "runtime/extra", ""), 1);
    }
}
