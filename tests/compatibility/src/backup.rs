//! Records and restores backups, in a directory and in a bucket.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use shardloom_harness::cluster::Cluster;
use shardloom_harness::compile_cache;
use shardloom_harness::s3::{BUCKET, S3Server};
use tempfile::TempDir;

use crate::tarball::{components_in, pack, unpack};

/// The archive of a recording that holds a backup directory.
const DIRECTORY_ARCHIVE: &str = "backup.tar.gz";
/// The archive of a recording that holds a bucket's objects. Builds before format level 10 have none.
pub const BUCKET_ARCHIVE: &str = "bucket.tar.gz";
/// The key prefix of a recorded backup, which is also the top directory of its archive.
const PREFIX: &str = "bucket";

/// Takes a backup into a directory, and archives it.
pub(crate) fn pack_backup(cluster: &Cluster, destination: &Path) -> Result<()> {
    let backup = cluster.directory().join("backup");
    cluster.cli(&["backup", &backup.display().to_string()])?;
    pack(cluster.directory(), &["backup".to_owned()], &destination.join(DIRECTORY_ARCHIVE))
}

/// Takes a backup into a bucket. It is incremental if the server has an earlier one.
pub(crate) fn back_up_to_bucket(cluster: &Cluster, server: &S3Server) -> Result<()> {
    run_on_bucket(cluster, server, "backup", PREFIX)
}

/// Takes a backup into a bucket, and archives all of the bucket's objects.
pub(crate) fn pack_bucket(cluster: &Cluster, server: &S3Server, destination: &Path) -> Result<()> {
    back_up_to_bucket(cluster, server)?;
    for key in server.list(&format!("{PREFIX}/"))? {
        let file = cluster.directory().join(&key);
        fs::create_dir_all(file.parent().context("the key is empty")?)?;
        fs::write(file, server.get(&key)?)?;
    }
    pack(cluster.directory(), &[PREFIX.to_owned()], &destination.join(BUCKET_ARCHIVE))
}

/// Restores a recording's directory backup into an empty cluster.
pub fn restore_directory(cluster: &Cluster, recording: &Path) -> Result<()> {
    let directory = prepare_restore(cluster, recording)?;
    cluster.cli(&["restore", &directory.path().join("backup").display().to_string()]).map(drop)
}

/// Uploads a recording's bucket backup under a new prefix, and restores it into an empty cluster.
pub fn restore_bucket(cluster: &Cluster, server: &S3Server, recording: &Path) -> Result<()> {
    let directory = prepare_restore(cluster, recording)?;
    unpack(&recording.join(BUCKET_ARCHIVE), directory.path())?;
    let prefix = format!("restore-{}", cluster.id_of(0)?);
    upload(server, &directory.path().join(PREFIX), &prefix)?;
    run_on_bucket(cluster, server, "restore", &prefix)
}

/// Unpacks the directory backup, and gives the nodes the cached code of its components.
fn prepare_restore(cluster: &Cluster, recording: &Path) -> Result<TempDir> {
    let directory = tempfile::tempdir()?;
    unpack(&recording.join(DIRECTORY_ARCHIVE), directory.path())?;
    for component in components_in(&directory.path().join("backup"))? {
        compile_cache::link_cached(&component.to_string_lossy(), &cluster.data_directories(), || {});
    }
    Ok(directory)
}

fn upload(server: &S3Server, path: &Path, key: &str) -> Result<()> {
    if path.is_file() {
        return server.put(key, &fs::read(path)?);
    }
    fs::read_dir(path)?.try_for_each(|entry| {
        let entry = entry?;
        upload(server, &entry.path(), &format!("{key}/{}", entry.file_name().display()))
    })
}

fn run_on_bucket(cluster: &Cluster, server: &S3Server, subcommand: &str, prefix: &str) -> Result<()> {
    let mut command = cluster.cli_command(&[subcommand, &format!("s3://{BUCKET}/{prefix}")])?;
    server.configure(&mut command);
    let output = command.output()?;
    ensure!(output.status.success(), "{subcommand}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
