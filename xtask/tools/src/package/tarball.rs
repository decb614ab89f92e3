//! A tarball with the binary, completions and man pages, which can be unpacked anywhere.

use anyhow::Result;

use super::PackageInput;
use super::archive::gzip;

/// Builds the tarball, and returns its file name and contents.
pub(super) fn build(input: &PackageInput) -> Result<(String, Vec<u8>)> {
    let name = format!("shardloom-{}-linux-{}", input.version, input.program.architecture.name());
    let archive = input.files.with_prefix(&name).tar(input.time)?;
    Ok((format!("{name}.tar.gz"), gzip(&archive)?))
}
