//! Installs the Debian packages that builds and tests need.

use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::wasm_target::{run, succeeds};

/// Installs a package. Requires root.
pub(crate) fn install(package: &str) -> Result<()> {
    let mut install = Command::new("apt-get");
    install.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null()).stdout(Stdio::null());
    install.args(["-qq", "-y", "-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"]);
    install.args(["install", "--no-install-recommends", package]);
    if !succeeds(&mut install) {
        let _ = succeeds(Command::new("apt-get").args(["-qq", "update"]));
        run(&mut install).with_context(|| format!("as root, `apt-get install {package}`"))?;
    }
    Ok(())
}
