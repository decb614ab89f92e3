//! Runs in place of a node's compiler process, because compiling takes longer than a whole run.
//!
//! The real compiler's output for each component is cached. `runtime/host/src/compile_child.rs` has the
//! format of its input.

use std::fs;
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use sha2::{Digest, Sha256};
use shardloom_preload::{COMPILE_ARGUMENT, unsimulated, world};
use tempfile::NamedTempFile;

use crate::sandbox::{BINARY_PATH, CACHE_PATH};

pub(crate) fn main() -> Result<()> {
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let (length, rest) = input.split_first_chunk().context("the input is empty")?;
    let component = rest.get(u32::from_le_bytes(*length) as usize..).context("the input is truncated")?;
    let digest: String = Sha256::digest(component).iter().map(|byte| format!("{byte:02x}")).collect();
    let entry = Path::new(CACHE_PATH).join(digest);
    if !entry.exists() {
        world().disturbed.store(true, Ordering::Relaxed);
        unsimulated(|| compile(&input, &entry))?;
    }
    io::stdout().write_all(&fs::read(entry)?)?;
    Ok(io::stdout().flush()?)
}

fn compile(input: &[u8], entry: &Path) -> Result<()> {
    // Concurrent runs need the same components.
    let lock = fs::File::create(entry.with_extension("lock"))?;
    lock.lock()?;
    if entry.exists() {
        return Ok(());
    }
    let (mut stdin, output) = (tempfile::tempfile_in(CACHE_PATH)?, NamedTempFile::new_in(CACHE_PATH)?);
    stdin.write_all(input)?;
    stdin.rewind()?;
    let result = Command::new(BINARY_PATH).arg(COMPILE_ARGUMENT).env_clear().stdin(stdin).output()?;
    ensure!(result.status.success(), "the compiler failed: {}", String::from_utf8_lossy(&result.stderr));
    fs::write(&output, result.stdout)?;
    output.persist(entry)?;
    Ok(())
}
