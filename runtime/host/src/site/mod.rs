//! The static files of a gateway. They are a custom section of its component, so rollbacks and backups
//! include them. The section is the postcard encoding of [`Site`], which is part of format level 11.
//!
//! Level 12 adds two parts. The [`Rules`] follow the files in their section, so that an older node rejects a
//! site that it would serve without its rules. The [`FileHints`] have a section that an older node ignores.

pub mod rules;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use icu_normalizer::ComposingNormalizer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shardloom_protocol::envelope::EncodeError;

use self::rules::Rules;
use crate::declared::custom_sections;

/// The name of the custom section.
const SECTION: &str = "shardloom-files";
/// The name of the section that maps paths to their hints.
const HINTS_SECTION: &str = "shardloom-file-hints";
/// Maximum total size of the files and their compressed copies. Every node holds them in memory, and the code
/// needs the other half of the largest component.
pub const SITE_BYTES_MAX: u64 = 32 << 20;
/// Maximum number of files, which bounds the index of a site with tiny files.
pub const FILES_MAX: usize = 20_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The files by [normalized](normalize) path, without a leading slash.
    pub files: BTreeMap<String, SiteFile>,
    /// The path of the file for navigations that the handler answers with 404.
    pub fallback: Option<String>,
    #[serde(skip)]
    pub rules: Rules,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteFile {
    pub content_type: String,
    pub contents: Bytes,
    #[serde(skip)]
    pub hints: FileHints,
}

/// The results of the build that let a node serve a file faster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileHints {
    pub gzip: Option<Bytes>,
    /// Whether the file's name has a hash of its contents.
    pub is_immutable: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the component's `{SECTION}` section is malformed: {0}. Build the component again")]
pub struct SiteError(String);

impl Site {
    /// Reads and validates the files of a component. Returns `None` if it has no section.
    pub fn from_component(component: &[u8]) -> Result<Option<Site>, SiteError> {
        let [files, hints] =
            [SECTION, HINTS_SECTION].map(|name| Vec::from_iter(custom_sections(component, name)));
        match (&files[..], &hints[..]) {
            ([], _) => Ok(None),
            ([files], [] | [_]) => Site::decode(files, hints.first().copied()).map(Some).map_err(SiteError),
            _ => Err(SiteError("it appears more than once".into())),
        }
    }

    /// Returns the names and the contents of the site's custom sections.
    pub fn encode(&self) -> Result<[(&'static str, Vec<u8>); 2], EncodeError> {
        let mut files = postcard::to_vec(self)?;
        if self.has_rules() {
            postcard::to_extend(&self.rules, &mut files)?;
        }
        let hints = self.files.iter().map(|(path, file)| (path, &file.hints));
        let hints = BTreeMap::from_iter(hints.filter(|(_, hints)| **hints != FileHints::default()));
        Ok([(SECTION, files), (HINTS_SECTION, postcard::to_vec(&hints)?)])
    }

    pub fn has_rules(&self) -> bool {
        self.rules != Rules::default()
    }

    /// Returns the number of bytes that count against [`SITE_BYTES_MAX`].
    pub fn size(&self) -> u64 {
        let size = |file: &SiteFile| file.contents.len() + file.hints.gzip.as_ref().map_or(0, Bytes::len);
        self.files.values().map(size).sum::<usize>() as u64
    }

    fn decode(section: &[u8], hints: Option<&[u8]>) -> Result<Site, String> {
        let (mut site, rest): (Site, _) =
            postcard::take_from_bytes(section).map_err(|error| format!("{error:?}"))?;
        if !rest.is_empty() {
            site.rules = decode_whole(rest)?;
            site.rules.validate()?;
        }
        let hints: BTreeMap<String, FileHints> = hints.map(decode_whole).transpose()?.unwrap_or_default();
        for (path, hints) in hints {
            site.files.get_mut(&path).ok_or_else(|| format!("{path:?} has hints, but is missing"))?.hints =
                hints;
        }
        if site.files.len() > FILES_MAX || site.size() > SITE_BYTES_MAX {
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

fn decode_whole<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match postcard::take_from_bytes(bytes).map_err(|error| format!("{error:?}"))? {
        (value, []) => Ok(value),
        _ => Err("it has trailing bytes".into()),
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
    use super::rules::{HeaderRule, HtmlHandling, NotFoundHandling, RedirectRule, Routing};
    use super::*;

    fn site(path: &str, content_type: &str, fallback: &str) -> Site {
        let file = SiteFile {
            content_type: content_type.into(),
            contents: "hi".into(),
            hints: FileHints::default(),
        };
        Site { files: [(path.into(), file)].into(), fallback: Some(fallback.into()), rules: Rules::default() }
    }

    fn encode(path: &str, content_type: &str, fallback: &str) -> Vec<u8> {
        let [(_, files), _] = site(path, content_type, fallback).encode().unwrap();
        files
    }

    fn decode(section: &[u8]) -> Result<Site, String> {
        Site::decode(section, None)
    }

    #[test]
    fn format_is_frozen() {
        assert_eq!(encode("a", "t/p", "a"), b"\x01\x01a\x03t/p\x02hi\x01\x01a");
    }

    #[test]
    fn rules_and_hints_are_frozen() {
        let mut site = site("a", "t/p", "a");
        site.files.get_mut("a").unwrap().hints = FileHints { gzip: Some("z".into()), is_immutable: true };
        let (removed, added) = (vec!["r".into()], vec![("n".into(), "v".into())]);
        site.rules = Rules {
            headers: vec![HeaderRule { pattern: "/h".into(), removed, added }],
            redirects: vec![RedirectRule { pattern: "/s".into(), target: "/t".into(), status: 301 }],
            routing: Some(Routing {
                html_handling: HtmlHandling::None,
                not_found_handling: NotFoundHandling::ErrorPage,
                run_worker_first: vec!["/w".into()],
                navigation_prefers_assets: true,
            }),
        };
        let [(_, files), (_, hints)] = site.encode().unwrap();
        let rules = b"\x01\x02/h\x01\x01r\x01\x01n\x01v\x01\x02/s\x02/t\xad\x02\x01\x03\x02\x01\x02/w\x01";
        assert_eq!(files, [&encode("a", "t/p", "a")[..], rules].concat());
        assert_eq!(hints, b"\x01\x01a\x01\x01z\x01");
        assert_eq!(Site::decode(&files, Some(&hints)).unwrap(), site);
        assert!(Site::decode(&encode("b", "t/p", "b"), Some(&hints)).is_err());
        site.rules.redirects[0].status = 404;
        assert!(decode(&site.encode().unwrap()[0].1).is_err());
    }

    #[test]
    fn rejects_malformed_sections() {
        let section = encode(".well-known/a", "text/plain", ".well-known/a");
        assert!(decode(&section).is_ok());
        assert!((0..section.len()).all(|length| decode(&section[..length]).is_err()));
        assert!(decode(&[&section[..], b"x"].concat()).is_err());
        assert!(decode(&encode("a", "text/\nplain", "a")).is_err());
        assert!(decode(&encode("a", "text/plain", "b")).is_err());
        for path in ["", "/a", "a//b", "../a", "a/.env"] {
            assert!(decode(&encode(path, "text/plain", path)).is_err(), "{path}");
        }
    }
}
