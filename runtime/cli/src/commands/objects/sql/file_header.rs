//! The header of an SQLite file, as specified in <https://www.sqlite.org/fileformat.html>.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};

/// The first bytes of every SQLite file.
pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
const PAGE_SIZE_OFFSET: usize = 16;
/// The two format versions, which are 1 with a rollback journal and 2 with a write-ahead log.
const VERSIONS_OFFSET: usize = 18;
const PAGE_COUNT_OFFSET: usize = 28;
const ENCODING_OFFSET: usize = 56;
/// The encoding is 0 in a database that has never had a table.
const UTF_8: u32 = 1;

/// Advice that yields a consistent file with the right page size.
pub(super) const COPY_ADVICE: &str =
    "import a copy from `sqlite3 FILE \"PRAGMA page_size = 4096\" \"VACUUM INTO 'copy.sqlite'\"`";

/// Returns the paths at which SQLite looks for a database's journals.
pub(super) fn journals(database: &Path) -> impl Iterator<Item = PathBuf> {
    ["-wal", "-journal"].into_iter().map(|suffix| {
        let mut path = database.as_os_str().to_owned();
        path.push(suffix);
        path.into()
    })
}

/// Returns the number of pages in a file of `file_bytes`, if it is complete and has an object's format.
pub(super) fn check(first_page: &Page, file_bytes: u64) -> anyhow::Result<u32> {
    let word = |offset: usize| u32::from_be_bytes(std::array::from_fn(|index| first_page[offset + index]));
    ensure!(first_page.starts_with(MAGIC), "it is not an SQLite database");
    ensure!(
        word(ENCODING_OFFSET) <= UTF_8,
        "its text is UTF-16; import a copy from `sqlite3 FILE .dump | sqlite3 copy.sqlite`"
    );
    ensure!(word(PAGE_SIZE_OFFSET) >> 16 == PAGE_BYTES as u32, "its page size is not 4 KiB; {COPY_ADVICE}");
    let page_count = u32::try_from(file_bytes / PAGE_BYTES as u64).context("it is too large")?;
    ensure!(page_count >= word(PAGE_COUNT_OFFSET).max(1), "it is truncated");
    Ok(page_count)
}

/// Switches a database to a rollback journal. The embedded SQLite has no write-ahead log.
pub(super) fn disable_wal(first_page: &mut Page) {
    first_page[VERSIONS_OFFSET..][..2]
        .iter_mut()
        .filter(|version| **version == 2)
        .for_each(|version| *version = 1);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_missing_pages() {
        let mut page = [0; PAGE_BYTES];
        assert!(check(&page, 3 * 4096).is_err());
        page[..MAGIC.len()].copy_from_slice(MAGIC);
        (page[PAGE_SIZE_OFFSET], page[PAGE_COUNT_OFFSET + 3]) = (16, 3);
        let counts = [0, 2 * 4096, 3 * 4096 - 1, 3 * 4096].map(|bytes| check(&page, bytes).ok());
        assert_eq!(counts, [None, None, None, Some(3)]);
    }
}
