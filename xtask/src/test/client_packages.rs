//! Installs the WebSocket packages that the tests of the JavaScript and Python clients need.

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
        javascript_guest::install_packages(&repository().join("sdk/client-javascript"))?;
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
