//! Tests of the data directory's lock and atomic file writes.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use shardloom_store::{DataDir, DataDirError};

#[test]
fn second_open_is_rejected_while_locked() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node");
    let first = DataDir::open(&path).unwrap();
    let rejection = DataDir::open(&path).unwrap_err();
    assert!(matches!(rejection, DataDirError::InUse(_)), "{rejection}");
    drop(first);
    DataDir::open(&path).unwrap();
}

#[test]
fn write_private_replaces_and_restricts_file() {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(&dir.path().join("node")).unwrap();
    data.write_private("admin.token", b"first and longer").unwrap();
    data.write_private("admin.token", b"second").unwrap();
    let path = data.join("admin.token");
    assert_eq!(fs::read(&path).unwrap(), b"second");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let names: Vec<_> = fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names.len(), 2, "a temporary file remains: {names:?}");
    assert_eq!(fs::metadata(data.path()).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn leftover_temp_file_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let data = DataDir::open(dir.path()).unwrap();
    fs::write(data.join(".admin.token.tmp"), "half a tok").unwrap();
    data.write_private("admin.token", b"whole").unwrap();
    assert_eq!(fs::read(data.join("admin.token")).unwrap(), b"whole");
    assert!(!data.join(".admin.token.tmp").exists());
}

#[test]
fn open_restricts_permissions() {
    let dir = tempfile::tempdir().unwrap();
    let set =
        |path: &std::path::Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    let key = dir.path().join("key");
    fs::write(&key, "secret").unwrap();
    set(&key, 0o664);
    set(dir.path(), 0o2775);
    let data = DataDir::open(dir.path()).unwrap();
    let mode = |path: &std::path::Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(data.path()), mode(&key)), (0o700, 0o600));
    // Databases create their own files, and the directory may belong to another user.
    fs::create_dir(data.join("database")).unwrap();
    fs::write(data.join("database/rows"), "secret").unwrap();
    assert_eq!((mode(&data.join("database")), mode(&data.join("database/rows"))), (0o700, 0o600));
}
