//! Reads a token from a file.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, bail};
use shardloom_api::text::{decode, trim_token};

/// The maximum token size. A longer input is not a token.
pub(crate) const TOKEN_BYTES_MAX: u64 = 16 << 10;

/// Reads a token from a file in any supported encoding.
pub(crate) fn read_token_file(path: &Path) -> anyhow::Result<String> {
    let display_path = || path.display().to_string();
    let (file, mut token) = (std::fs::File::open(path).with_context(display_path)?, Vec::new());
    file.take(TOKEN_BYTES_MAX).read_to_end(&mut token).with_context(display_path)?;
    let token = trim_token(&decode(&token).with_context(display_path)?);
    if token.is_empty() {
        bail!("{} contains no token", path.display());
    }
    Ok(token)
}
