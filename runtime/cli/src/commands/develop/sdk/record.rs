//! Recognises the files that Shardloom has written into a project, as opposed to a user's edits.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::files::PROGRAM_FILE;
use crate::sdk_files::Files;

/// The file that holds the record. It belongs in version control, like the copy of the SDK.
pub(crate) const RECORD_FILE: &str = ".shardloom-sdk.json";
/// Digests only have to detect accidents.
const DIGEST_BYTES: usize = 6;

/// The SDK files that were last written into a project.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SdkRecord {
    pub(super) version: String,
    /// The digests, by path.
    files: BTreeMap<String, String>,
}

impl SdkRecord {
    pub(crate) fn of(files: &Files) -> SdkRecord {
        let shared = files.iter().filter(|(path, _)| !path.ends_with(PROGRAM_FILE));
        let files = shared.map(|(path, bytes)| (path.clone(), digest(path, bytes))).collect();
        SdkRecord { version: env!("CARGO_PKG_VERSION").to_owned(), files }
    }

    pub(super) fn read(directory: &Path) -> anyhow::Result<SdkRecord> {
        let path = directory.join(RECORD_FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(SdkRecord::default()),
            bytes => serde_json::from_str(&normalize(&bytes.with_context(|| path.display().to_string())?))
                .with_context(|| format!("{} is damaged; restore it or delete it", path.display())),
        }
    }

    pub(crate) fn encode(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// Returns whether a later release wrote the record.
    pub(super) fn is_newer(&self) -> bool {
        let numbers =
            |version: &str| version.split('.').map_while(|part| part.parse().ok()).collect::<Vec<u32>>();
        numbers(&self.version) > numbers(env!("CARGO_PKG_VERSION"))
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &String> {
        self.files.keys()
    }

    pub(super) fn has(&self, path: &str, digest: &str) -> bool {
        self.files.get(path).is_some_and(|recorded| recorded == digest)
    }
}

/// Hashes a file's name, a line feed, and its normalised content.
pub(super) fn digest(path: &str, content: &[u8]) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    let hash = Sha256::digest(format!("{name}\n{}", normalize(content)));
    HEXLOWER.encode(&hash[..DIGEST_BYTES])
}

/// Undoes the changes that Git and editors make on Windows.
fn normalize(content: &[u8]) -> String {
    String::from_utf8_lossy(content).trim_start_matches('\u{feff}').replace("\r\n", "\n")
}
