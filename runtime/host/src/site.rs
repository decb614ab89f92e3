//! The static files of a gateway. They are a custom section of its component, so rollbacks and backups
//! include them. The section is the postcard encoding of [`Site`], which is part of format level 11.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use icu_normalizer::ComposingNormalizer;
use serde::{Deserialize, Serialize};

use crate::declared::custom_sections;

/// The name of the custom section.
pub const SECTION: &str = "shardloom-files";
/// Maximum total size of the files. Every node holds them in memory, and the code needs the other half of the
/// largest component.
pub const SITE_BYTES_MAX: u64 = 32 << 20;
/// Maximum number of files, which bounds the index of a site with tiny files.
pub const FILES_MAX: usize = 20_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The files by [normalized](normalize) path, without a leading slash.
    pub files: BTreeMap<String, SiteFile>,
    /// The path of the file for navigations that the handler answers with 404.
    pub fallback: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteFile {
    pub content_type: String,
    pub contents: Bytes,
}

#[derive(Debug, thiserror::Error)]
#[error("the component's `{SECTION}` section is malformed: {0}. Build the component again")]
pub struct SiteError(String);

impl Site {
    /// Reads and validates the files of a component. Returns `None` if it has no section.
    pub fn from_component(component: &[u8]) -> Result<Option<Site>, SiteError> {
        match Vec::from_iter(custom_sections(component, SECTION))[..] {
            [] => Ok(None),
            [section] => Site::decode(section).map(Some).map_err(SiteError),
            _ => Err(SiteError("it appears more than once".into())),
        }
    }

    fn decode(section: &[u8]) -> Result<Site, String> {
        let (site, rest): (Site, _) =
            postcard::take_from_bytes(section).map_err(|error| error.to_string())?;
        if !rest.is_empty() {
            return Err("it has trailing bytes".into());
        }
        let bytes: u64 = site.files.values().map(|file| file.contents.len() as u64).sum();
        if site.files.len() > FILES_MAX || bytes > SITE_BYTES_MAX {
            return Err(format!("it exceeds {FILES_MAX} files or {SITE_BYTES_MAX} bytes"));
        }
        for (path, file) in &site.files {
            if !path.split('/').all(is_public_name) {
                return Err(format!("the path {path:?} is not allowed"));
            }
            if http::HeaderValue::from_str(&file.content_type).is_err() {
                return Err(format!("{path:?} has an invalid content type"));
            }
        }
        match &site.fallback {
            Some(path) if !site.files.contains_key(path) => Err(format!("the fallback {path:?} is missing")),
            _ => Ok(site),
        }
    }
}

/// Returns whether a file or directory of this name may be served.
pub fn is_public_name(name: &str) -> bool {
    name == ".well-known" || !(name.is_empty() || name.starts_with('.'))
}

/// Converts a path to Unicode NFC. macOS may store an accented letter in another form than a page's link.
pub fn normalize(path: &str) -> Cow<'_, str> {
    ComposingNormalizer::new_nfc().normalize(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(path: &str, content_type: &str, fallback: &str) -> Vec<u8> {
        let file = SiteFile { content_type: content_type.into(), contents: "hi".into() };
        postcard::to_stdvec(&Site { files: [(path.into(), file)].into(), fallback: Some(fallback.into()) })
            .unwrap()
    }

    #[test]
    fn format_is_frozen() {
        assert_eq!(encode("a", "t/p", "a"), b"\x01\x01a\x03t/p\x02hi\x01\x01a");
    }

    #[test]
    fn rejects_malformed_sections() {
        let section = encode(".well-known/a", "text/plain", ".well-known/a");
        assert!(Site::decode(&section).is_ok());
        assert!((0..section.len()).all(|length| Site::decode(&section[..length]).is_err()));
        assert!(Site::decode(&[&section[..], b"x"].concat()).is_err());
        assert!(Site::decode(&encode("a", "text/\nplain", "a")).is_err());
        assert!(Site::decode(&encode("a", "text/plain", "b")).is_err());
        for path in ["", "/a", "a//b", "../a", "a/.env"] {
            assert!(Site::decode(&encode(path, "text/plain", path)).is_err(), "{path}");
        }
    }
}
