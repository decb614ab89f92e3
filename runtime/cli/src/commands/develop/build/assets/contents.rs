//! The content types and the compressed copies of a site's files.

use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use shardloom_host::site::{SITE_BYTES_MAX, Site};

/// The types that `mime_guess` lacks, or has under an obsolete name.
const MEDIA_TYPES: [(&str, &str); 10] = [
    ("cjs", "text/javascript"),
    ("m3u8", "application/vnd.apple.mpegurl"),
    ("m4a", "audio/mp4"),
    ("m4b", "audio/mp4"),
    ("m4s", "video/iso.segment"),
    ("map", "application/json"),
    ("mjs", "text/javascript"),
    ("otf", "font/otf"),
    ("ts", "video/mp2t"),
    ("woff", "font/woff"),
];
/// The prefixes of the types whose formats are compressed already.
const COMPRESSED_TYPES: [&str; 10] = [
    "application/gzip",
    "application/zip",
    "audio/",
    "font/woff",
    "image/avif",
    "image/gif",
    "image/jpeg",
    "image/png",
    "image/webp",
    "video/",
];
/// A smaller file fits into one packet without compression.
const COMPRESSED_BYTES_MIN: usize = 1024;

/// Text in another encoding gets no charset, so that its own declaration applies.
pub(super) fn content_type(path: &Path, contents: &[u8]) -> String {
    if path.ends_with("apple-app-site-association") {
        return "application/json".to_owned();
    }
    let extension = path.extension().unwrap_or_default();
    let known = MEDIA_TYPES.into_iter().find(|(known, _)| extension.eq_ignore_ascii_case(known));
    let media_type = known.map(|(_, media_type)| media_type).or(mime_guess::from_path(path).first_raw());
    let media_type = media_type.unwrap_or("application/octet-stream");
    if media_type.starts_with("text/") && str::from_utf8(contents).is_ok() {
        format!("{media_type}; charset=utf-8")
    } else {
        media_type.to_owned()
    }
}

/// Adds a gzip copy of each file that shrinks by a tenth. The copies use only the space that the files leave
/// below [`SITE_BYTES_MAX`], and text gets it first.
pub(super) fn compress(site: &mut Site) -> std::io::Result<()> {
    let mut free = SITE_BYTES_MAX.saturating_sub(site.size());
    let mut files = Vec::from_iter(site.files.values_mut().filter(|file| {
        file.contents.len() >= COMPRESSED_BYTES_MIN
            && !COMPRESSED_TYPES.iter().any(|prefix| file.content_type.starts_with(prefix))
    }));
    files.sort_by_key(|file| !file.content_type.starts_with("text/"));
    for file in files {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&file.contents)?;
        let gzip = encoder.finish()?;
        if gzip.len() <= file.contents.len() / 10 * 9 && gzip.len() as u64 <= free {
            free -= gzip.len() as u64;
            file.hints.gzip = Some(gzip.into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use shardloom_host::site::{FileHints, SiteFile};

    use super::*;

    #[test]
    fn copies_fit_into_the_limit() {
        let file = |content_type: &str, bytes: usize| SiteFile {
            content_type: content_type.into(),
            contents: vec![b'a'; bytes].into(),
            hints: FileHints::default(),
        };
        let compressed = |video_bytes: usize| {
            let files = [("a.js", file("text/javascript", 2000)), ("b.mp4", file("video/mp4", video_bytes))];
            let files = files.into_iter().map(|(path, file)| (path.to_owned(), file)).collect();
            let mut site = Site { files, ..Site::default() };
            compress(&mut site).unwrap();
            assert_eq!(site.files["b.mp4"].hints.gzip, None);
            site.files["a.js"].hints.gzip.clone()
        };
        let mut text = String::new();
        flate2::read::GzDecoder::new(&compressed(2000).unwrap()[..]).read_to_string(&mut text).unwrap();
        assert_eq!(text, "a".repeat(2000));
        assert_eq!(compressed(SITE_BYTES_MAX as usize - 2001), None);
    }
}
