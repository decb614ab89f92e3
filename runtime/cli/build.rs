//! Lists the templates, SDKs and WIT files that `shardloom new` copies into a project.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// A set of files, which becomes one constant.
struct FileSet {
    constant: &'static str,
    /// The directory, relative to the repository.
    directory: &'static str,
    /// Selects the files and subdirectories directly in the directory, by name.
    includes: fn(&str) -> bool,
}

/// Files and directories that a build or a test run may leave in an SDK or a template.
const GENERATED: [&str; 5] = ["__pycache__", "node_modules", "target", "Cargo.lock", "package-lock.json"];

const FILE_SETS: [FileSet; 11] = [
    FileSet { constant: "TEMPLATES", directory: "sdk/templates", includes: |name| name != "tsconfig.json" },
    FileSet { constant: "WIT", directory: "wit", includes: |name| name != "README.md" },
    FileSet {
        constant: "RUST",
        directory: "sdk/rust",
        includes: |name| ["Cargo.toml", "README.md", "macros", "src", "tests"].contains(&name),
    },
    FileSet {
        constant: "JAVASCRIPT",
        directory: "sdk/javascript",
        includes: |name| ["README.md", "package.json", "bin", "src", "testing", "wit"].contains(&name),
    },
    FileSet {
        constant: "JAVASCRIPT_CLIENT",
        directory: "sdk/client-javascript",
        includes: |name| name != "test",
    },
    FileSet {
        constant: "PYTHON",
        directory: "sdk/python",
        includes: |name| {
            let is_placement = name.starts_with("shardloom_placement_") || name == "shardloom_weigher.py";
            name.starts_with("shardloom_") && !name.ends_with(".egg-info") && !is_placement
        },
    },
    FileSet {
        constant: "PYTHON_PLACEMENT",
        directory: "sdk/python",
        includes: |name| {
            name.starts_with("shardloom_placement_")
                || ["shardloom_componentize.py", "shardloom_late.py", "shardloom_weigher.py"].contains(&name)
        },
    },
    FileSet {
        constant: "C",
        directory: "sdk/c",
        includes: |name| {
            name.ends_with(".h") && !["shardloom_shard_function.h", "shardloom_weigher.h"].contains(&name)
        },
    },
    FileSet {
        constant: "C_SHARD_FUNCTION",
        directory: "sdk/c",
        includes: |name| name == "shardloom_shard_function.h",
    },
    FileSet { constant: "C_WEIGHER", directory: "sdk/c", includes: |name| name == "shardloom_weigher.h" },
    FileSet {
        constant: "GO",
        directory: "sdk/go",
        includes: |name| !["conformance", "test"].contains(&name),
    },
];

fn main() -> io::Result<()> {
    let variable = |name| env::var_os(name).map(PathBuf::from).ok_or_else(|| io::Error::other(name));
    let repository = variable("CARGO_MANIFEST_DIR")?.join("../..");
    // No file refers to a new template, so only its parent directory changes.
    println!("cargo::rerun-if-changed=../../sdk/templates");
    let mut source = String::new();
    for FileSet { constant, directory, includes } in FILE_SETS {
        let _ = writeln!(source, "pub(super) const {constant}: &[EmbeddedFile] = &[");
        let root = repository.join(directory);
        // An SDK's directory is not watched as a whole, because installed packages and test runs change it. A
        // new file in it is found once an existing file changes to import it.
        for name in names(&root)?.into_iter().filter(|name| includes(name)) {
            let embedded_files = files(&root, name.clone())?;
            // Python writes `__pycache__` into every package that it imports.
            let watched = if directory == "sdk/python" { &embedded_files } else { &vec![name] };
            for path in watched {
                println!("cargo::rerun-if-changed=../../{directory}/{path}");
            }
            for file in embedded_files {
                let path = format!("/../../{directory}/{file}");
                let _ = writeln!(
                    source,
                    "({file:?}, include_str!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))),"
                );
            }
        }
        source.push_str("];\n");
    }
    fs::write(variable("OUT_DIR")?.join("embedded.rs"), source)
}

/// Returns the sorted names in a directory, without hidden and generated files.
fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = entries.collect::<io::Result<Vec<String>>>()?;
    names.retain(|name| {
        !name.starts_with('.') && !name.ends_with(".wasm") && !GENERATED.contains(&name.as_str())
    });
    names.sort();
    Ok(names)
}

/// Returns the files at or under `path`, relative to `root`.
fn files(root: &Path, path: String) -> io::Result<Vec<String>> {
    if !root.join(&path).is_dir() {
        return Ok(vec![path]);
    }
    let nested = names(&root.join(&path))?.into_iter().map(|name| files(root, format!("{path}/{name}")));
    Ok(nested.collect::<io::Result<Vec<_>>>()?.concat())
}
