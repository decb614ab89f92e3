//! Packs a gateway's files into a custom section of its component.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use shardloom_host::site::{FILES_MAX, SECTION, SITE_BYTES_MAX, Site, SiteFile, is_public_name, normalize};
use wasm_encoder::{ComponentSection, CustomSection};

use super::javascript;
use super::tool::{run, tool};
use crate::project::{PROJECT_FILE, Project};
use crate::source::SourceFile;

/// The number of files that the error for an oversized site names.
const LARGEST_SHOWN_MAX: usize = 5;

/// Reads the project's files. Returns the bytes to append to its component, if it has any.
pub(super) fn pack(directory: &Path, project: &Project) -> anyhow::Result<Option<Vec<u8>>> {
    let Some(assets) = &project.gateway.assets else { return Ok(None) };
    let site = read(&directory.join(assets), project.gateway.fallback.as_deref())
        .context("`assets` in [gateway]")?;
    let mut section = Vec::new();
    CustomSection { name: SECTION.into(), data: postcard::to_stdvec(&site)?.into() }
        .append_to_component(&mut section);
    Ok(Some(section))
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

/// Lists the files to serve, ordered by path.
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
    let files = list(root)?;
    ensure!(!files.is_empty(), "{} has no files", root.display());
    for name in ["_headers", "_redirects"] {
        ensure!(
            !root.join(name).is_file(),
            "the rules in {name} are not supported, and the file would become public; remove it, and apply them in a proxy"
        );
    }
    check_limits(&files)?;
    let mut site = Site::default();
    for SourceFile { path, .. } in &files {
        let name =
            path.strip_prefix(root)?.to_str().with_context(|| format!("the name {path:?} is not UTF-8"))?;
        let contents = fs::read(path).with_context(|| path.display().to_string())?;
        let file = SiteFile { content_type: content_type(path, &contents), contents: contents.into() };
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
    Ok(site)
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

/// Text in another encoding gets no charset, so that its own declaration applies.
fn content_type(path: &Path, contents: &[u8]) -> String {
    if path.ends_with("apple-app-site-association") {
        return "application/json".to_owned();
    }
    let media_type = mime_guess::from_path(path).first_raw().unwrap_or("application/octet-stream");
    if media_type.starts_with("text/") && str::from_utf8(contents).is_ok() {
        format!("{media_type}; charset=utf-8")
    } else {
        media_type.to_owned()
    }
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
        fs::write(root.join("_headers"), "").unwrap();
        assert_fails(None, "rules in _headers");
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        assert_fails(None, "up is a symbolic link");
        fs::write(root.join(PROJECT_FILE), "").unwrap();
        assert_fails(None, "would become public");
    }
}
