//! Recognizes the files that a bundler has named after their contents. A false match would keep an outdated
//! file in browsers for a year, so a name that a user might have chosen does not count.

use std::collections::{BTreeMap, BTreeSet};

/// The directories in which bundlers put images and fonts. Elsewhere, a random name is more likely an ID.
const BUNDLER_DIRECTORIES: [&str; 4] = ["_astro", "assets", "immutable", "static"];
/// The length of the hashes of Vite, Rollup and esbuild. Hexadecimal hashes can be longer.
const HASH_CHARS: usize = 8;
/// The number of words and numbers from which a hash looks random. `Bold2Top` has three.
const RANDOM_PARTS_MIN: usize = 4;

/// Returns the paths with a hash that looks random. Some hashes look like words by chance, so those count too
/// if every name in their directory has the form of a hash, and one of them is clear.
pub(super) fn select<'a>(paths: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let mut directories = BTreeMap::<_, Vec<_>>::new();
    for path in paths {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        directories.entry(directory).or_default().push((path, split_hash(directory, name)));
    }
    let mut selected = BTreeSet::new();
    for (directory, files) in directories {
        // Vite gives this name to the entry point.
        let is_clear = |(name, hash): (&str, &str)| {
            is_random(hash) || (directory.ends_with("assets") && name == "index" && has_capital(&hash[1..]))
        };
        let is_generated = files.iter().all(|(_, parts)| parts.is_some())
            && files.iter().any(|(_, parts)| parts.is_some_and(is_clear));
        let hashed = files.iter().filter(|(_, parts)| is_generated || parts.is_some_and(is_clear));
        selected.extend(hashed.map(|&(path, _)| path.to_owned()));
    }
    selected
}

/// Splits `NAME-HASH.EXTENSION` or `NAME.HASH.EXTENSION` into the name and the hash.
fn split_hash<'a>(directory: &str, file_name: &'a str) -> Option<(&'a str, &'a str)> {
    let (stem, extension) = file_name.strip_suffix(".map").unwrap_or(file_name).rsplit_once('.')?;
    let is_bundled = directory.split('/').any(|name| BUNDLER_DIRECTORIES.contains(&name));
    if extension == "html" || !(is_bundled || ["css", "js", "mjs"].contains(&extension)) {
        return None;
    }
    // The last group of a UUID is not a hash.
    let hexadecimal = stem.rsplit_once(['-', '.']).filter(|(name, hash)| {
        is_hex_hash(hash) && !name.rsplit_once('-').is_some_and(|(_, last)| last.len() == 4 && is_hex(last))
    });
    hexadecimal.or_else(|| {
        let (name, hash) = stem.split_at_checked(stem.len().checked_sub(HASH_CHARS)?)?;
        let is_base64 = hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        is_base64.then_some((name.strip_suffix(['-', '.'])?, hash))
    })
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_hex_hash(hash: &str) -> bool {
    hash.len() >= HASH_CHARS && is_hex(hash)
}

fn has_capital(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_uppercase())
}

fn is_random(hash: &str) -> bool {
    let starts_part = |pair: &&[u8]| match pair[1] {
        b'0'..=b'9' => !pair[0].is_ascii_digit(),
        b'A'..=b'Z' => !pair[0].is_ascii_uppercase(),
        b'a'..=b'z' => !pair[0].is_ascii_alphabetic(),
        _ => false,
    };
    let parts = 1 + hash.as_bytes().windows(2).filter(starts_part).count();
    match is_hex_hash(hash) {
        // A date with a letter has two parts.
        true => parts > 2,
        false => has_capital(hash) && parts >= RANDOM_PARTS_MIN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_only_generated_names() {
        let generated = [
            "_astro/hero.Dk3-x9Qa.webp",
            "assets/index-BxKlmnop.js",
            "assets/index-BxKlmnop.js.map",
            "assets/logo-Download.svg",
            "main-5INURT2O.js",
            "static/js/main.3fa85f6457174562.js",
        ];
        let chosen = [
            "apple-touch-icon.png",
            "app-MainView.js",
            "index-MainView.js",
            "jquery-3.7.1.min.js",
            "lib-es2015v2.js",
            "posts/post-3fa85f64.json",
            "static/Inter-SemiBold.woff2",
            "static/caf\u{e9}1234567.png",
            "static/hero-1920x108.png",
            "static/logo-20240101.png",
            "static/logo-20240101a.png",
            "static/page-Dk3-x9Qa.html",
            "static/3fa85f64-5717-4562-b3fc-2c963f66afa6.json",
            "static/fonts/Inter-SemiBold.woff2",
        ];
        let selected = select(generated.into_iter().chain(chosen));
        assert_eq!(Vec::from_iter(selected), generated);
    }
}
