//! Writes `sdk_files.rs`, an expression that embeds the files of all sets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use crate::sets::FileSet;

/// The checkout, relative to this crate.
const CHECKOUT: &str = "../..";

pub(crate) fn embed() -> io::Result<()> {
    // No file refers to a new template, so only its parent directory changes.
    let mut watched = BTreeSet::from([format!("{CHECKOUT}/{}", FileSet::Templates.directory())]);
    let mut source = String::from("&[\n");
    for set in FileSet::ALL {
        let directory = format!("{CHECKOUT}/{}", set.directory());
        for file in set.list(Path::new(CHECKOUT))? {
            let path = format!("/{directory}/{file}");
            let bytes = format!("include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), {path:?}))");
            source.push_str(&format!("(FileSet::{set:?}, {file:?}, {bytes}),\n"));
            // An SDK's directory is not watched as a whole, because installed packages and test runs change
            // it. Python also writes `__pycache__` into every package that it imports. A new file in such a
            // directory is found once an existing file changes to import it.
            let subdirectory =
                file.split_once('/').filter(|_| set.directory() != FileSet::Python.directory());
            watched.insert(format!("{directory}/{}", subdirectory.map_or(file.as_str(), |(name, _)| name)));
        }
    }
    source.push_str("]\n");
    for path in watched {
        println!("cargo::rerun-if-changed={path}");
    }
    let out =
        env::var_os("OUT_DIR").map(PathBuf::from).ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
    fs::write(out.join("sdk_files.rs"), source)
}
