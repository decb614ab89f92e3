//! Records the highest format level that a data directory has seen. It has its own small file, so that an
//! older build finds it before reading anything else.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use shardloom_store::data_dir::write_durably;
use shardloom_store::{DataDirError, sectors};

use super::{FormatLevel, LEVEL_MIN, NewerBuildError, highest};

/// Contains the level as a number. Absent at level 1.
const FILE: &str = "formats";
/// A second copy, so that a bit flip in one file does not prevent startup.
const COPY: &str = "formats.copy";

/// An error reading or raising a data directory's format level.
#[derive(Debug, thiserror::Error)]
pub enum FormatMarkError {
    #[error(transparent)]
    Newer(#[from] NewerBuildError),
    #[error(transparent)]
    Disk(#[from] DataDirError),
}

/// The highest format level that a data directory has seen.
#[derive(Debug)]
pub struct FormatMark {
    files: [PathBuf; 2],
    level: Mutex<FormatLevel>,
}

impl FormatMark {
    /// Reads the level of a data directory. Fails if this build is too old for it. Blocks on disk I/O.
    pub fn open(data: &Path) -> Result<FormatMark, FormatMarkError> {
        let (path, copy) = (data.join(FILE), data.join(COPY));
        let (primary, secondary) = (read(&path)?, read(&copy)?);
        let level = match (primary, secondary) {
            // A newer build would have written its level to both files.
            (MarkFile::Level(level), MarkFile::Level(secondary)) if level > highest() => level.min(secondary),
            (MarkFile::Level(level), _) | (MarkFile::Damaged, MarkFile::Level(level)) => level,
            (MarkFile::Missing, _) => LEVEL_MIN,
            (MarkFile::Damaged, _) => {
                tracing::warn!(
                    path = %path.display(),
                    "format level file is damaged; rebuilding it from the data"
                );
                LEVEL_MIN
            }
        };
        if level > highest() {
            return Err(NewerBuildError { subject: "this data", level: Some(level) }.into());
        }
        let files = [path, copy];
        if let (MarkFile::Damaged, _) | (_, MarkFile::Damaged) = (primary, secondary) {
            // Repair now, before the other copy is damaged too.
            write_all(&files, level)?;
        }
        Ok(FormatMark { files, level: Mutex::new(level) })
    }

    /// Returns the highest level seen so far.
    pub fn level(&self) -> FormatLevel {
        *self.level.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Durably records that `level` has been seen. Blocks on disk I/O the first time for each level.
    pub fn record(&self, level: FormatLevel) -> Result<(), FormatMarkError> {
        let mut recorded_level = self.level.lock().unwrap_or_else(PoisonError::into_inner);
        if level > *recorded_level {
            write_all(&self.files, level)?;
            *recorded_level = level;
        }
        Ok(())
    }
}

fn write_all(files: &[PathBuf], level: FormatLevel) -> Result<(), DataDirError> {
    files.iter().try_for_each(|file| write_durably(file, format!("{}\n", level.0).as_bytes(), 0o600))
}

#[derive(Clone, Copy)]
enum MarkFile {
    Level(FormatLevel),
    Damaged,
    Missing,
}

fn read(path: &Path) -> Result<MarkFile, FormatMarkError> {
    match fs::read(path) {
        Ok(bytes) => {
            let number = std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok());
            Ok(number.map_or(MarkFile::Damaged, |number| MarkFile::Level(FormatLevel(number))))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(MarkFile::Missing),
        Err(error) if sectors::is_unreadable(&error) => Ok(MarkFile::Damaged),
        Err(source) => Err(DataDirError::Io { step: "read", path: path.to_path_buf(), source }.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardloom_control::level::LEVEL;

    #[test]
    fn persists_level_and_rejects_newer() {
        let dir = tempfile::tempdir().unwrap();
        let mark = FormatMark::open(dir.path()).unwrap();
        mark.record(FormatLevel(1)).unwrap();
        assert!(!dir.path().join(FILE).exists(), "level 1 leaves no trace");
        mark.record(LEVEL).unwrap();
        mark.record(FormatLevel(1)).unwrap();
        assert_eq!(*FormatMark::open(dir.path()).unwrap().level.lock().unwrap(), LEVEL);
        mark.record(FormatLevel(LEVEL.0 + 1)).unwrap();
        let rejection = FormatMark::open(dir.path()).unwrap_err();
        let newer_level = Some(FormatLevel(LEVEL.0 + 1));
        assert!(
            matches!(&rejection, FormatMarkError::Newer(newer) if newer.level == newer_level),
            "{rejection}"
        );
    }
    #[test]
    fn survives_bit_flips() {
        let dir = tempfile::tempdir().unwrap();
        FormatMark::open(dir.path()).unwrap().record(LEVEL).unwrap();
        let intact = fs::read(dir.path().join(FILE)).unwrap();
        for bit in 0..intact.len() * 8 {
            let mut flipped_bytes = intact.clone();
            flipped_bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(dir.path().join(FILE), &flipped_bytes).unwrap();
            let mark = FormatMark::open(dir.path()).unwrap();
            mark.record(LEVEL).unwrap();
            assert_eq!(*mark.level.lock().unwrap(), LEVEL, "bit {bit}");
            if std::str::from_utf8(&flipped_bytes).is_ok_and(|text| text.trim().parse::<u32>().is_ok()) {
                // The flip produced another valid level, which cannot be detected.
                continue;
            }
            for file in [FILE, COPY] {
                assert_eq!(fs::read(dir.path().join(file)).unwrap(), intact, "bit {bit}, {file}");
            }
        }
    }
}
