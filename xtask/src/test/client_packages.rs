//! Installs the packages with which Rust tests run the clients and build JavaScript handlers.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::python_guest::WEBSOCKETS;
use crate::wasm_target::{repository, succeeds, tools};
use crate::{javascript_guest, python_guest};

/// Installs the packages for each language that is installed.
pub(crate) fn install() -> Result<()> {
    if succeeds(Command::new("npm").arg("--version")) {
        // A clone that restores its guests from a cache has not installed the SDK's packages.
        for package in ["sdk/client-javascript", "sdk/javascript"] {
            javascript_guest::install_packages(&repository().join(package))?;
        }
    }
    let directory = python_directory()?;
    let metadata = directory.join(format!("{}.dist-info", WEBSOCKETS.replace("==", "-")));
    if succeeds(Command::new("python3").arg("--version")) && !metadata.exists() {
        // pip does not replace another version in a target directory.
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        python_guest::install(&[WEBSOCKETS], &directory)?;
    }
    Ok(())
}

/// Returns the directory of the Python packages. The cluster tests use it too.
pub(crate) fn python_directory() -> Result<PathBuf> {
    Ok(tools()?.join("client-python"))
}
