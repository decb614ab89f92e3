//! Selects the files of each set in a checkout. The binary's build script also compiles this module.

use std::path::Path;
use std::{fs, io};

/// Files and directories that a build or a test run may leave in an SDK or a template.
const GENERATED: [&str; 5] = ["__pycache__", "node_modules", "target", "Cargo.lock", "package-lock.json"];

/// Files that are copied into a project together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSet {
    Templates,
    Wit,
    Rust,
    Javascript,
    JavascriptClient,
    Python,
    PythonPlacement,
    C,
    CShardFunction,
    CPoolFunction,
    CWeigher,
    Go,
}

impl FileSet {
    pub const ALL: [FileSet; 12] = [
        FileSet::Templates,
        FileSet::Wit,
        FileSet::Rust,
        FileSet::Javascript,
        FileSet::JavascriptClient,
        FileSet::Python,
        FileSet::PythonPlacement,
        FileSet::C,
        FileSet::CShardFunction,
        FileSet::CPoolFunction,
        FileSet::CWeigher,
        FileSet::Go,
    ];

    /// Returns the set's directory, relative to the checkout.
    pub fn directory(self) -> &'static str {
        match self {
            FileSet::Templates => "sdk/templates",
            FileSet::Wit => "wit",
            FileSet::Rust => "sdk/rust",
            FileSet::Javascript => "sdk/javascript",
            FileSet::JavascriptClient => "sdk/client-javascript",
            FileSet::Python | FileSet::PythonPlacement => "sdk/python",
            FileSet::C | FileSet::CShardFunction | FileSet::CPoolFunction | FileSet::CWeigher => "sdk/c",
            FileSet::Go => "sdk/go",
        }
    }

    /// Returns the paths of the set's files, relative to its directory.
    pub fn list(self, checkout: &Path) -> io::Result<Vec<String>> {
        let root = checkout.join(self.directory());
        let names = names(&root)?.into_iter().filter(|name| self.includes(name));
        Ok(names.map(|name| files(&root, name)).collect::<io::Result<Vec<_>>>()?.concat())
    }

    /// Selects the files and subdirectories directly in the set's directory, by name.
    fn includes(self, name: &str) -> bool {
        let is_python_placement = name.starts_with("shardloom_placement_") || name == "shardloom_weigher.py";
        match self {
            FileSet::Templates => name != "tsconfig.json",
            FileSet::Wit => name != "README.md",
            FileSet::Rust => ["Cargo.toml", "README.md", "macros", "src", "tests"].contains(&name),
            FileSet::Javascript => {
                ["README.md", "package.json", "bin", "engine", "src", "testing", "wit"].contains(&name)
            }
            FileSet::JavascriptClient => name != "test",
            FileSet::Python => {
                name.starts_with("shardloom_") && !name.ends_with(".egg-info") && !is_python_placement
            }
            FileSet::PythonPlacement => {
                is_python_placement || ["shardloom_componentize.py", "shardloom_late.py"].contains(&name)
            }
            FileSet::C => {
                name.ends_with(".h")
                    && !FileSet::CShardFunction.includes(name)
                    && !FileSet::CPoolFunction.includes(name)
                    && !FileSet::CWeigher.includes(name)
            }
            FileSet::CShardFunction => name == "shardloom_shard_function.h",
            FileSet::CPoolFunction => name == "shardloom_pool_function.h",
            FileSet::CWeigher => name == "shardloom_weigher.h",
            FileSet::Go => !["conformance", "test"].contains(&name),
        }
    }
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
