//! The dashboard's files, embedded in the binary. This crate knows nothing about the cluster: the dashboard
//! gets its data from the admin API.
//!
//! To add a file, put it in `files/` and list it in [`FILES`].

use std::collections::hash_map::DefaultHasher;
use std::hash::Hasher;

/// A file of the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct File {
    /// The file name, without a path.
    pub name: &'static str,
    pub text: &'static str,
}

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        &[$(File { name: $name, text: include_str!(concat!("../files/", $name)) }),+]
    };
}

/// The file served at `/`.
pub const INDEX: &str = "index.html";

pub const FILES: &[File] = files![
    "actions.js",
    "api.js",
    "application-calls.js",
    "application-names.js",
    "applications-view.js",
    "applications.css",
    "busiest-part.js",
    "call-part.js",
    "chart.js",
    "cluster.js",
    "command-line.js",
    "database-part.js",
    "doing.js",
    "dom.js",
    "failing-workloads.js",
    "flights.js",
    "follow.js",
    "given-up-part.js",
    "happenings.js",
    "icon.svg",
    "index.html",
    "loader.js",
    "log-part.js",
    "look.css",
    "main.js",
    "map-view.js",
    "map.css",
    "node-panel.js",
    "now-view.js",
    "object-list.js",
    "object-support.js",
    "object-view.js",
    "pager.js",
    "parts.css",
    "plan-part.js",
    "release-actions.js",
    "release-table.js",
    "remedies.js",
    "restore-points.js",
    "saved-inputs.js",
    "shard-map.js",
    "shard-table.js",
    "signing-in.js",
    "sql-prompt.js",
    "sql-results.js",
    "tiles.js",
    "tokens-part.js",
    "version-card.js",
    "why-panel.js",
    "words.js",
    "workflow-actions.js",
    "workflow-part.js",
    "workflow-runs.js",
    "workloads-view.js",
];

pub fn file(name: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.name == name)
}

impl File {
    pub fn media_type(&self) -> &'static str {
        match self.name.rsplit_once('.').map(|(_, extension)| extension) {
            Some("css") => "text/css; charset=utf-8",
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }

    /// Returns a quoted ETag, which distinguishes this content from that of other builds.
    pub fn etag(&self) -> String {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.text.as_bytes());
        format!("\"{:016x}\"", hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_files_are_embedded() {
        let directory = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/files")).unwrap();
        let on_disk: BTreeSet<String> =
            directory.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(on_disk, FILES.iter().map(|file| file.name.to_owned()).collect());
    }

    #[test]
    fn referenced_files_exist() {
        for file in FILES {
            let quoted_parts = file.text.split(['"', '\'']);
            let referenced_names =
                quoted_parts.filter_map(|text| text.strip_prefix("/page/").or(text.strip_prefix("./")));
            for name in referenced_names {
                assert!(super::file(name).is_some(), "{} names {name}", file.name);
            }
        }
    }

    #[test]
    fn files_are_short_and_markup_safe() {
        for File { name, text } in FILES {
            assert!(text.lines().count() <= 500, "{name} holds more than one idea");
            for markup in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
                assert!(!text.contains(markup), "{name}: untrusted text must not be inserted with {markup}");
            }
        }
    }

    #[test]
    fn etag_depends_on_content() {
        let [first_etag, second_etag] = ["a", "b"].map(|text| File { name: "x.js", text }.etag());
        assert!(first_etag != second_etag && first_etag.starts_with('"') && first_etag.ends_with('"'));
    }
}
