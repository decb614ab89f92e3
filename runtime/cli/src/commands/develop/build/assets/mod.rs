//! Packs a gateway's files into custom sections of its component.

mod contents;
mod hashed_names;
mod rule_files;

use std::cmp::Reverse;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use shardloom_api::text::decode;
use shardloom_host::site::rules::{HtmlHandling, Routing, Rules};
use shardloom_host::site::{FILES_MAX, FileHints, SITE_BYTES_MAX, Site, SiteFile, is_public_name, normalize};
use wasm_encoder::{ComponentSection, CustomSection};

use self::rule_files::{HEADERS_FILE, REDIRECTS_FILE, parse_headers, parse_redirects};
use super::javascript;
use super::tool::{run, tool};
use crate::output::print_stderr;
use crate::project::{PROJECT_FILE, Project};
use crate::source::SourceFile;

/// The number of files that the error for an oversized site names.
const LARGEST_SHOWN_MAX: usize = 5;

/// Reads the project's files. Returns the bytes to append to its component, if it has any.
pub(super) fn pack(directory: &Path, project: &Project) -> anyhow::Result<Option<Vec<u8>>> {
    let Some(assets) = &project.gateway.assets else { return Ok(None) };
    let root = directory.join(assets);
    let mut site = read(&root, project.gateway.fallback.as_deref()).context("`assets` in [gateway]")?;
    site.rules = read_rules(&root, project.gateway.routing.clone())?;
    let mut sections = Vec::new();
    for (name, data) in site.encode()? {
        CustomSection { name: name.into(), data: data.into() }.append_to_component(&mut sections);
    }
    Ok(Some(sections))
}

/// Runs the project's `build` command, if it has one.
pub(super) fn generate(directory: &Path, project: &Project) -> anyhow::Result<()> {
    if let Some(command) = &project.gateway.build {
        if project.language.is_javascript() {
            javascript::install(directory)?;
        }
        run(tool("sh", directory).args(["-c", command])).with_context(|| format!("`{command}`"))?;
    }
    Ok(())
}

/// Lists the files to serve and the files with rules, ordered by path.
pub(crate) fn list(root: &Path) -> anyhow::Result<Vec<SourceFile>> {
    let (mut files, mut pending) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = pending.pop() {
        ensure!(
            !directory.join(PROJECT_FILE).exists() && !directory.join(".shardloom").exists(),
            "{} is a project, whose source would become public; use a directory with only the files to serve",
            directory.display()
        );
        for entry in fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let entry = entry?;
            let (path, metadata) = (entry.path(), entry.metadata()?);
            match metadata.file_type() {
                _ if !is_public_name(&entry.file_name().to_string_lossy()) => {}
                kind if kind.is_dir() => pending.push(path),
                kind if kind.is_file() => files.push(SourceFile { path, metadata }),
                _ => bail!("{} is a symbolic link or a special file; replace it with a copy", path.display()),
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

fn read(root: &Path, fallback: Option<&str>) -> anyhow::Result<Site> {
    let mut files = list(root)?;
    ensure!(!files.is_empty(), "{} has no files", root.display());
    files.retain(|file| [HEADERS_FILE, REDIRECTS_FILE].iter().all(|name| file.path != root.join(name)));
    check_limits(&files)?;
    let mut site = Site::default();
    for SourceFile { path, .. } in &files {
        let name =
            path.strip_prefix(root)?.to_str().with_context(|| format!("the name {path:?} is not UTF-8"))?;
        let contents = fs::read(path).with_context(|| path.display().to_string())?;
        let content_type = contents::content_type(path, &contents);
        let file = SiteFile { content_type, contents: contents.into(), hints: FileHints::default() };
        let duplicate = site.files.insert(normalize(name).into_owned(), file);
        ensure!(duplicate.is_none(), "two files have the name {name:?}, in different Unicode forms");
    }
    if let Some(fallback) = fallback {
        let name = normalize(fallback.trim_start_matches("./").trim_start_matches('/'));
        ensure!(
            site.files.contains_key(&*name),
            "the fallback {fallback:?} is not a file in {}",
            root.display()
        );
        site.fallback = Some(name.into_owned());
    }
    let hashed = hashed_names::select(site.files.keys().map(String::as_str));
    for (path, file) in &mut site.files {
        file.hints.is_immutable = hashed.contains(path);
    }
    contents::compress(&mut site)?;
    Ok(site)
}

fn read_rules(root: &Path, routing: Option<Routing>) -> anyhow::Result<Rules> {
    let text = |name| match root.join(name) {
        path if path.is_file() => {
            anyhow::Ok(decode(&fs::read(&path)?).with_context(|| path.display().to_string())?)
        }
        _ => Ok(String::new()),
    };
    let strips_index = routing.as_ref().is_some_and(|routing| routing.html_handling != HtmlHandling::None);
    let mut notes = Vec::new();
    let headers = parse_headers(&text(HEADERS_FILE)?, &mut notes);
    let redirects = parse_redirects(&text(REDIRECTS_FILE)?, strips_index, &mut notes);
    for note in notes {
        print_stderr(format!("note: {note}"));
    }
    let rules = Rules { headers, redirects, routing };
    rules.validate().map_err(anyhow::Error::msg)?;
    Ok(rules)
}

fn check_limits(files: &[SourceFile]) -> anyhow::Result<()> {
    ensure!(files.len() <= FILES_MAX, "the site has {} files, and the limit is {FILES_MAX}", files.len());
    let bytes: u64 = files.iter().map(|file| file.metadata.len()).sum();
    if bytes <= SITE_BYTES_MAX {
        return Ok(());
    }
    let mut by_size = Vec::from_iter(files);
    by_size.sort_by_key(|file| Reverse(file.metadata.len()));
    let line =
        |file: &SourceFile| format!("\n  {}  {}", HumanBytes(file.metadata.len()), file.path.display());
    bail!(
        "the site has {}, and the limit is {}. Its largest files are:{}",
        HumanBytes(bytes),
        HumanBytes(SITE_BYTES_MAX),
        String::from_iter(by_size.into_iter().take(LARGEST_SHOWN_MAX).map(line))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory_with(files: &[(&str, &[u8])]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, contents) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, contents).unwrap();
        }
        directory
    }

    #[test]
    fn names_and_types() {
        let directory = directory_with(&[
            (".env", b""),
            (".git/config", b""),
            (".well-known/a.txt", b""),
            ("My Photo.JPG", b""),
            ("cafe\u{301}.html", b"caf\xe9"),
            ("_headers", b""),
            ("lib/a.M4A", b""),
            ("lib/a.cjs", b""),
            ("lib/a.js", b""),
            ("lib/a.wasm", b""),
        ]);
        let site = read(directory.path(), Some("/caf\u{e9}.html")).unwrap();
        assert_eq!(
            Vec::from_iter(site.files.iter().map(|(name, file)| (name.as_str(), file.content_type.as_str()))),
            [
                (".well-known/a.txt", "text/plain; charset=utf-8"),
                ("My Photo.JPG", "image/jpeg"),
                ("caf\u{e9}.html", "text/html"),
                ("lib/a.M4A", "audio/mp4"),
                ("lib/a.cjs", "text/javascript; charset=utf-8"),
                ("lib/a.js", "text/javascript; charset=utf-8"),
                ("lib/a.wasm", "application/wasm")
            ]
        );
    }

    #[test]
    fn errors_name_the_cause() {
        let directory = directory_with(&[("index.html", b"")]);
        let root = directory.path();
        let assert_fails = |fallback, text| {
            let error = read(root, fallback).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        };
        assert_fails(Some("dist/index.html"), "the fallback");
        fs::File::create(root.join("film.mp4")).unwrap().set_len(SITE_BYTES_MAX + 1).unwrap();
        assert_fails(None, "film.mp4");
        fs::write(root.join("_headers"), "/a\n a: b\n".repeat(101)).unwrap();
        assert!(read_rules(root, None).unwrap_err().to_string().contains("_headers has 101 rules"));
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        assert_fails(None, "up is a symbolic link");
        fs::write(root.join(PROJECT_FILE), "").unwrap();
        assert_fails(None, "would become public");
    }
}
