//! `cargo xtask bench engines`: builds and runs the storage engine comparison in `tests/engines`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use shardloom_harness::small_disk::SmallDisk;

use crate::step;
use crate::wasm_target::repository;

/// Large enough for RocksDB, which resumes after a full disk only when a whole memtable fits.
const SMALL_DISK_MIB: u32 = 256;

/// Compare the state store with sled, fjall, redb and RocksDB on the access pattern of shard state.
#[derive(Args)]
pub(crate) struct EnginesBench {
    /// The engines to run. The default is all that are built.
    #[arg(value_parser = ["shardloom", "sled", "fjall", "redb", "rocksdb"], ignore_case = true)]
    engines: Vec<String>,
    /// Size of the main data set.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    megabytes: u64,
    /// Include RocksDB, using the librocksdb.so (version 11.8) in this directory. This needs libclang.
    #[arg(long, value_name = "DIR")]
    rocksdb: Option<PathBuf>,
}

impl EnginesBench {
    pub(crate) fn run(self) -> Result<()> {
        let engines: Vec<String> = self.engines.iter().map(|name| name.to_lowercase()).collect();
        ensure!(
            self.rocksdb.is_some() || !engines.iter().any(|name| name == "rocksdb"),
            "RocksDB is not compiled from source: pass the directory of librocksdb.so with --rocksdb"
        );
        let (source, target) = (repository().join("tests/engines"), repository().join("target/engines"));
        let library = self.rocksdb.map(library_directory).transpose()?;
        // The comparison gets the product's versions of all shared dependencies.
        fs::copy(repository().join("Cargo.lock"), source.join("Cargo.lock"))?;
        let build = match &library {
            Some(library) => {
                step::cargo(["build", "--release", "--features", "rocksdb"]).env("ROCKSDB_LIB_DIR", library)
            }
            None => step::cargo(["build", "--release"]),
        };
        build.directory(&source).env("CARGO_TARGET_DIR", &target).run()?;

        let mount_point = tempfile::tempdir()?;
        let small_disk = SmallDisk::mount(mount_point.path(), SMALL_DISK_MIB)?;
        let disk_path =
            if small_disk.is_some() { mount_point.path().display().to_string() } else { "-".into() };
        let arguments = [self.megabytes.to_string(), disk_path].into_iter().chain(engines);
        let comparison = step::program(target.join("release/engines"), arguments);
        match library {
            Some(library) => comparison.env("LD_LIBRARY_PATH", library).run(),
            None => comparison.run(),
        }
    }
}

/// Returns the absolute path of the directory with librocksdb.so, which may be given by its prefix.
fn library_directory(path: PathBuf) -> Result<PathBuf> {
    let candidates = [path.clone(), path.join("lib")];
    let directory = candidates.iter().find(|directory| directory.join("librocksdb.so").exists());
    let directory = directory.with_context(|| {
        let install = "micromamba create -p DIR -c conda-forge rocksdb=11.8.1";
        format!("{} has no librocksdb.so: install it with `{install}`", path.display())
    })?;
    Ok(directory.canonicalize()?)
}
