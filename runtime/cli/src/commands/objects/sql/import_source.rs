//! Recognises and reads the file of `shardloom sql --import`.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use shardloom_api::text::decode;
use shardloom_host::sql::{is_sql, with_line_feeds};
use shardloom_objects::sql_pages::{PAGE_BYTES, Page};

use super::csv_file::CsvFile;
use super::{file_header, pasted_text};

/// The largest dump or CSV file. It must fit in SQLite's memory of 1 GiB, beside the work that it causes.
const TEXT_BYTES_MAX: u64 = 512 << 20;
const UNKNOWN: &str = "it is not an SQLite database, an SQL dump or a .csv file";

pub(super) enum Source {
    Database { page_count: u32 },
    Dump(String),
    Csv { file: CsvFile, table: String },
}

impl Source {
    pub(super) fn read(path: &Path, table: Option<&str>) -> anyhow::Result<Source> {
        ensure!(path != Path::new("-"), "it must be a file, not standard input");
        let metadata = fs::metadata(path)?;
        ensure!(metadata.is_file(), "it is not a regular file");
        let mut start = Vec::new();
        File::open(path)?.take(file_header::MAGIC.len() as u64).read_to_end(&mut start)?;
        match start[..] {
            _ if start == file_header::MAGIC => {
                return Ok(Source::Database { page_count: count_pages(path)? });
            }
            [] => bail!("{UNKNOWN}: it is empty"),
            [0x1f, 0x8b, ..] => bail!("{UNKNOWN}: unpack it with `gunzip`"),
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, ..] => {
                bail!("{UNKNOWN}: unpack the archive, or save the spreadsheet as CSV")
            }
            _ => {}
        }
        ensure!(
            metadata.len() <= TEXT_BYTES_MAX,
            "it exceeds {TEXT_BYTES_MAX} bytes: load it with `sqlite3`, and import that database"
        );
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let is_csv = extension == "csv" || extension == "tsv";
        let text = decode(&fs::read(path)?);
        let text = if is_csv || extension == "sql" { text? } else { text.context(UNKNOWN)? };
        if is_csv || table.is_some() && !is_sql(&text) {
            let table = table
                .map_or_else(|| path.file_stem().unwrap_or_default().display().to_string(), str::to_owned);
            return Ok(Source::Csv { file: CsvFile::parse(&text)?, table });
        }
        ensure!(extension == "sql" || is_sql(&text), "{UNKNOWN}. To read it as CSV, pass --table");
        pasted_text::check_spaces(&text)?;
        Ok(Source::Dump(with_line_feeds(&text)))
    }
}

/// Returns the number of pages, if the file is a complete database that an object can use.
pub(super) fn count_pages(path: &Path) -> anyhow::Result<u32> {
    let metadata = fs::metadata(path)?;
    if let Some(journal) = file_header::journals(&fs::canonicalize(path)?).find(|journal| is_in_use(journal))
    {
        bail!("{} may hold some of its changes; {}", journal.display(), file_header::COPY_ADVICE);
    }
    let (mut start, mut first_page): (_, Page) = (Vec::new(), [0; PAGE_BYTES]);
    File::open(path)?.take(PAGE_BYTES as u64).read_to_end(&mut start)?;
    first_page[..start.len()].copy_from_slice(&start);
    file_header::check(&first_page, metadata.len())
}

/// A journal that is empty or starts with zeros holds no transaction.
fn is_in_use(journal: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(journal).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic != [0; 4]
}
