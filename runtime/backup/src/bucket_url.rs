//! The URLs and IDs of backups in a bucket.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, anyhow, ensure};
use chrono::{DateTime, NaiveDateTime};
use object_store::path::Path as ObjectPath;
use serde::{Deserialize, Serialize};

/// The format of the time in an ID. IDs sort by time, also as text.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// The start time of a backup and a random number, such as `20260105T030000Z-5f3a09c1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct BackupId {
    pub unix_s: u64,
    random: u32,
}

impl BackupId {
    pub fn generate(unix_s: u64) -> anyhow::Result<BackupId> {
        let random = getrandom::u32().map_err(|error| anyhow!("cannot generate a random number: {error}"))?;
        Ok(BackupId { unix_s, random })
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = DateTime::from_timestamp(self.unix_s.cast_signed(), 0).unwrap_or_default();
        write!(f, "{}-{:08x}", time.format(TIME_FORMAT), self.random)
    }
}

impl FromStr for BackupId {
    type Err = String;

    fn from_str(text: &str) -> Result<BackupId, String> {
        let id = text.split_once('-').and_then(|(time, random)| {
            let unix_s = NaiveDateTime::parse_from_str(time, TIME_FORMAT).ok()?.and_utc().timestamp();
            Some(BackupId { unix_s: unix_s.try_into().ok()?, random: u32::from_str_radix(random, 16).ok()? })
        });
        id.filter(|id| id.to_string() == text).ok_or_else(|| format!("{text:?} is not a backup ID"))
    }
}

impl From<BackupId> for String {
    fn from(id: BackupId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for BackupId {
    type Error = String;

    fn try_from(text: String) -> Result<BackupId, String> {
        text.parse()
    }
}

/// `s3://BUCKET/PREFIX`, optionally followed by `/ID` to select one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    pub bucket: String,
    pub(crate) prefix: ObjectPath,
    pub backup: Option<BackupId>,
}

/// Returns whether a command-line argument is a URL instead of a local path.
pub fn is_url(location: &Path) -> bool {
    let scheme = location.to_str().and_then(|text| text.split_once("://")).map(|(scheme, _)| scheme);
    // A mistyped bucket URL must not become a local directory.
    location.to_str().is_some_and(|text| text.to_ascii_lowercase().starts_with("s3:"))
        || scheme
            .is_some_and(|scheme| !scheme.is_empty() && scheme.chars().all(|c| c.is_ascii_alphanumeric()))
}

impl BucketUrl {
    /// Parses a command-line argument. Returns `None` for a local path.
    pub fn detect(location: &Path) -> anyhow::Result<Option<BucketUrl>> {
        location.to_str().filter(|_| is_url(location)).map(BucketUrl::parse).transpose()
    }

    pub fn parse(text: &str) -> anyhow::Result<BucketUrl> {
        let (_, rest) = text
            .split_once("://")
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("s3"))
            .with_context(|| {
                format!(
                    "{text} is not a bucket URL: use s3://BUCKET/PREFIX. For a service other than AWS, also \
                     set AWS_ENDPOINT_URL to its address"
                )
            })?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(
            !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
            "the URL has no valid bucket name: use s3://BUCKET/PREFIX. The server's address belongs in \
             AWS_ENDPOINT_URL, and the keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        );
        let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let backup = parts.last().and_then(|last| last.parse().ok());
        parts.truncate(parts.len() - usize::from(backup.is_some()));
        let prefix = ObjectPath::parse(parts.join("/"))
            .map_err(|error| anyhow!("{text} has an invalid prefix: {error}"))?;
        Ok(BucketUrl { bucket: bucket.to_owned(), prefix, backup })
    }

    /// Returns the URL of one backup, or with `None`, of all backups under the prefix.
    pub fn with_backup(&self, backup: Option<BackupId>) -> BucketUrl {
        BucketUrl { backup, ..self.clone() }
    }

    /// Fails if the URL selects one backup.
    pub fn ensure_prefix(&self) -> anyhow::Result<()> {
        ensure!(self.backup.is_none(), "{self} names a single backup; use {}", self.with_backup(None));
        Ok(())
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", self.bucket)?;
        if !self.prefix.is_root() {
            write!(f, "/{}", self.prefix)?;
        }
        self.backup.map_or(Ok(()), |id| write!(f, "/{id}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_urls() {
        for (text, expected) in [
            ("s3://b", "s3://b"),
            ("S3://b/", "s3://b"),
            ("s3://b//a b/é/", "s3://b/a b/é"),
            ("s3://b/p/20260105T030000Z-5f3a09c1/", "s3://b/p/20260105T030000Z-5f3a09c1"),
        ] {
            assert_eq!(BucketUrl::parse(text).unwrap().to_string(), expected);
        }
        let url = BucketUrl::parse("s3://b/p/19700101T000100Z-0000000a").unwrap();
        assert_eq!((url.prefix.as_ref(), url.backup), ("p", Some(BackupId { unix_s: 60, random: 10 })));
        assert_eq!(BucketUrl::parse("s3://b/2026-01").unwrap().backup, None);
    }

    #[test]
    fn distinguishes_paths_and_rejects_other_urls() {
        for path in ["backup", "./s3://b", "/mnt/a://b", "s3"] {
            assert_eq!(BucketUrl::detect(Path::new(path)).unwrap(), None);
        }
        for url in [
            "gs://b",
            "s3:/b",
            "s3:b",
            "https://host/b",
            "s3://",
            "s3:///p",
            "s3://host:9000/b",
            "s3://b/../p",
        ] {
            assert!(BucketUrl::detect(Path::new(url)).is_err(), "{url}");
        }
    }
}
