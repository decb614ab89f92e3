//! The data directory: an exclusive lock, and atomic writes of small files.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::Mode;

use crate::descriptors::open_with_retry;
use crate::exit::io_exit_code;

/// An error from opening or writing to the data directory.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process holds the lock.
    #[error("{} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// The current user has no write access.
    #[error(
        "cannot {step} {}: {source}; the data directory must be writable and owned by the user that runs the \
         node",
        path.display()
    )]
    NotWritable {
        /// The failed operation, as a verb.
        step: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A file operation failed.
    #[error("cannot {step} {}", path.display())]
    Io {
        /// The failed operation, as a verb.
        step: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl DataDirError {
    /// Returns an error mapper for opening the directory. Missing write access is not reported as a disk
    /// failure.
    fn open_failed(step: &'static str, failed_path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
        let path = failed_path.to_path_buf();
        move |source| match source.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                DataDirError::NotWritable { step, path, source }
            }
            _ => DataDirError::Io { step, path, source },
        }
    }

    /// Returns the process exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            DataDirError::InUse(_) | DataDirError::NotWritable { .. } => 1,
            DataDirError::Io { source, .. } => io_exit_code(source),
        }
    }
}

/// A data directory, locked for this process until the value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

/// The permission bits for group and others.
const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// The name of the lock file. The file outlives the process, but the lock does not.
const LOCK_FILE: &str = "lock";

impl DataDir {
    /// Opens and locks the directory, creating it if needed. Removes other users' access to its contents, and
    /// sets the umask so that they cannot access any file that this process creates later, here or elsewhere.
    pub fn open(path: &Path) -> Result<DataDir, DataDirError> {
        let fail = DataDirError::open_failed;
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
        create_dir(path).map_err(fail("create", path))?;
        let lock_path = path.join(LOCK_FILE);
        let mut options = OpenOptions::new();
        let lock = options.create(true).write(true).truncate(false).mode(0o600).open(&lock_path);
        let lock = lock.map_err(fail("open", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse(path.to_path_buf())),
            Err(TryLockError::Error(source)) => return Err(fail("lock", &lock_path)(source)),
        }
        restrict_permissions(path).map_err(fail("restrict permissions on", path))?;
        sync_dir(path).map_err(fail("sync", path))?;
        Ok(DataDir { path: path.to_path_buf(), _lock: lock })
    }

    /// Keeps nodes from starting on a directory until the returned file is closed. Writes nothing.
    pub fn lock_for_reading(path: &Path) -> Result<Option<File>, DataDirError> {
        let lock = File::open(path.join(LOCK_FILE)).ok();
        match lock.as_ref().map(File::try_lock_shared) {
            Some(Err(TryLockError::WouldBlock)) => Err(DataDirError::InUse(path.to_path_buf())),
            _ => Ok(lock),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of `name` in the directory.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }

    /// Renames a damaged file or directory so that it can be examined later, and returns its new path. Does
    /// nothing if it does not exist. Blocks on disk I/O. After an error, it may or may not have been renamed.
    pub fn move_aside(&self, name: &str) -> Result<PathBuf, DataDirError> {
        let from = self.path.join(name);
        let to = damaged_path(&from);
        let fail = |step, path: &Path| {
            let path = path.to_path_buf();
            move |source| DataDirError::Io { step, path, source }
        };
        if from.exists() {
            fs::rename(&from, &to).map_err(fail("rename", &from))?;
            sync_dir(&self.path).map_err(fail("sync", &self.path))?;
        }
        Ok(to)
    }

    /// Atomically and durably writes a small file that only its owner can read (mode 0600). A crash leaves
    /// either the old or the new file. After an error, the file is unchanged or absent. Blocks on disk I/O.
    pub fn write_private(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        write_durably(&self.path.join(name), bytes, 0o600)
    }
}

/// Removes other users' permissions, because the directory holds the node's private key. Its creator (an
/// operator, systemd, a volume driver) may have left it accessible. A directory owned by another user keeps
/// its permissions, but the files in it belong to this user.
fn restrict_permissions(path: &Path) -> io::Result<()> {
    let uid = rustix::process::geteuid().as_raw();
    let children = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    for target in std::iter::once(Ok(path.to_path_buf())).chain(children) {
        let target = target?;
        let metadata = fs::symlink_metadata(&target)?;
        if metadata.uid() == uid && !metadata.is_symlink() && metadata.mode() & GROUP_AND_OTHER_BITS != 0 {
            fs::set_permissions(
                &target,
                Permissions::from_mode(metadata.mode() & 0o7777 & !GROUP_AND_OTHER_BITS),
            )?;
        }
    }
    Ok(())
}

/// Atomically and durably writes a small file with the given mode. A crash leaves either the old or the new
/// file. After an error, the file is unchanged or absent. Blocks on disk I/O.
pub fn write_durably(path: &Path, bytes: &[u8], mode: u32) -> Result<(), DataDirError> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let temp_path = path.with_file_name(format!(".{name}.tmp"));
    let fail = |step| move |source| DataDirError::Io { step, path: path.to_path_buf(), source };
    match fs::remove_file(&temp_path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(fail("remove the temporary file for")(error));
        }
        _ => {}
    }
    let mut options = OpenOptions::new();
    let file = open_with_retry(|| options.create_new(true).write(true).mode(mode).open(&temp_path));
    let mut file = file.map_err(fail("create a temporary file for"))?;
    file.write_all(bytes).map_err(fail("write"))?;
    file.sync_all().map_err(fail("sync"))?;
    fs::rename(&temp_path, path).map_err(fail("rename"))?;
    if let Some(dir) = path.parent() {
        sync_dir(dir).map_err(fail("sync the directory of"))?;
    }
    Ok(())
}

/// Returns an unused path to move a damaged file or directory to.
pub(crate) fn damaged_path(path: &Path) -> PathBuf {
    let mut number = 1;
    loop {
        let mut candidate = path.as_os_str().to_owned();
        candidate.push(format!(".damaged-{number}"));
        let candidate = PathBuf::from(candidate);
        if !candidate.exists() {
            return candidate;
        }
        number += 1;
    }
}

/// Makes a directory's entries durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    open_with_retry(|| File::open(dir))?.sync_all()
}

/// Creates a private directory and its missing parents, so that they survive a power cut. Synced files would
/// otherwise vanish with them.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    let missing = dir.ancestors().take_while(|path| !path.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // An existing directory may be from a process that was killed before this sync.
    for parent in dir.ancestors().skip(1).take(missing.max(1)) {
        match sync_dir(parent) {
            // The parent of a data directory may be unreadable, or on a read-only file system.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::PermissionDenied
                        | io::ErrorKind::InvalidInput
                        | io::ErrorKind::ReadOnlyFilesystem
                ) => {}
            result => result?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;
    use crate::exit::{EXIT_DISK_FAILED, EXIT_DISK_FULL};

    #[test]
    fn exit_codes_distinguish_disk_failures() {
        let code = |errno: Errno| DataDirError::open_failed("make", Path::new("d"))(errno.into()).exit_code();
        let setup_errors = [Errno::ACCESS, Errno::PERM, Errno::ROFS, Errno::EXIST, Errno::NOTDIR].map(code);
        assert_eq!(setup_errors, [1; 5]);
        assert_eq!([Errno::NOSPC, Errno::IO].map(code), [EXIT_DISK_FULL, EXIT_DISK_FAILED]);
    }
}
