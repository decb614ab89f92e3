//! `cargo xtask sqlite`: builds the WebAssembly module of SQLite that the binary embeds.

use std::fs;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::c_guest::Zig;
use crate::crate_source;
use crate::wasm_target::{repository, run};

/// The version of the `libsqlite3-sys` crate whose amalgamation is compiled.
const CRATE_VERSION: &str = "0.41.0";
/// The directory of our C sources and of the module.
const DIRECTORY: &str = "runtime/host/sqlite";

/// SQLite's compile-time options, without their prefix.
const OPTIONS: [&str; 21] = [
    "ENABLE_FTS5",
    "ENABLE_MATH_FUNCTIONS",
    "DEFAULT_FOREIGN_KEYS=1",
    // A misspelled column in double quotes is an error, not a string.
    "DQS=0",
    // Deleted rows must not stay in backups or count towards the quota.
    "SECURE_DELETE",
    // The host closes a connection whose file has changed, so statements need not check.
    "DEFAULT_LOCKING_MODE=1",
    "DEFAULT_SYNCHRONOUS=0",
    "DEFAULT_PAGE_SIZE=4096",
    // The page cache of 2 MiB is allocated as it fills.
    "DEFAULT_CACHE_SIZE=-2048",
    "DEFAULT_PCACHE_INITSZ=0",
    "DEFAULT_MEMSTATUS=0",
    "TEMP_STORE=3",
    "OS_OTHER=1",
    "THREADSAFE=0",
    "BYTEORDER=1234",
    "OMIT_DEPRECATED",
    "OMIT_LOAD_EXTENSION",
    "OMIT_PROGRESS_CALLBACK",
    "OMIT_SHARED_CACHE",
    "OMIT_UTF16",
    "OMIT_WAL",
];

/// The changes to SQLite's source.
const PATCHES: [[&str; 2]; 3] = [
    // With this flag, SQLite reuses a free page without journaling it, so rows that were rolled back would
    // stay in the file.
    ["#define PAGER_GET_NOCONTENT     0x01", "#define PAGER_GET_NOCONTENT     0x00"],
    // The next two install `journal.c`.
    [
        "sqlite3MemJournalOpen(pPager->jfd);",
        "void journal_wrap(sqlite3_file*); sqlite3MemJournalOpen(pPager->jfd); \
         if( !pPager->tempFile ) journal_wrap(pPager->jfd);",
    ],
    ["return p->pMethods==&MemJournalMethods;", "return p->pMethods && p->pMethods->xClose==memjrnlClose;"],
];

/// Build the embedded SQLite from the amalgamation in the libsqlite3-sys crate.
#[derive(Args)]
pub(crate) struct Sqlite {
    /// Fail if the result differs from the committed module, instead of replacing it.
    #[arg(long)]
    check: bool,
}

impl Sqlite {
    pub(crate) fn run(self) -> Result<()> {
        let work = tempfile::tempdir().context("cannot create a temporary directory")?;
        let amalgamation = crate_source::download("libsqlite3-sys", CRATE_VERSION)?.join("sqlite3");
        let mut source = fs::read_to_string(amalgamation.join("sqlite3.c"))?;
        for [old, new] in PATCHES {
            ensure!(
                source.matches(old).count() == 1,
                "a patch does not apply to this version of SQLite: {old}"
            );
            source = source.replace(old, new);
        }
        let patched = work.path().join("sqlite3.c");
        fs::write(&patched, source)?;
        let (sources, output) = (repository().join(DIRECTORY), work.path().join("sqlite.wasm"));
        let mut zig = Zig::find()?.command();
        zig.args(["cc", "-target", "wasm32-wasi", "-mexec-model=reactor", "-O2", "-s", "-g0", "-Wall"]);
        zig.arg("-Wl,-z,stack-size=524288").args(OPTIONS.map(|option| format!("-DSQLITE_{option}")));
        zig.arg("-I").arg(&amalgamation).arg(patched);
        run(zig
            .args(["vfs.c", "execute.c", "journal.c", "string.c"].map(|name| sources.join(name)))
            .arg("-o")
            .arg(&output))?;
        let (module, path) = (fs::read(&output)?, sources.join("sqlite.wasm"));
        if self.check {
            ensure!(
                fs::read(&path)? == module,
                "{DIRECTORY}/sqlite.wasm is outdated: run `cargo xtask sqlite`"
            );
        } else {
            fs::write(&path, &module).with_context(|| path.display().to_string())?;
        }
        println!("{DIRECTORY}/sqlite.wasm is up to date: {} bytes", module.len());
        Ok(())
    }
}
