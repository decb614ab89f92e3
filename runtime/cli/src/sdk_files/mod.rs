//! The repository files that projects get a copy of: the WIT files, SDKs and templates.
//!
//! The binary's crate embeds them, so that an edit of an SDK does not recompile this crate.

mod sets;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context;

pub use self::sets::FileSet;

/// Names a checkout whose files replace the embedded ones, so that an SDK's developer needs no new binary.
const CHECKOUT_VARIABLE: &str = "SHARDLOOM_SDK_CHECKOUT";

/// Files, by their paths in the project.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

/// A file's set, its path within that set, and its contents.
pub type SdkFile = (FileSet, &'static str, &'static [u8]);

static FILES: OnceLock<&[SdkFile]> = OnceLock::new();

/// Provides the files for all later commands.
pub fn provide(embedded: &'static [SdkFile]) -> anyhow::Result<()> {
    let files = match std::env::var_os(CHECKOUT_VARIABLE) {
        Some(checkout) => read(Path::new(&checkout)).context(CHECKOUT_VARIABLE)?,
        None => embedded,
    };
    FILES.get_or_init(|| files);
    Ok(())
}

/// Returns the path and the contents of each file in a set.
pub(crate) fn contents(set: FileSet) -> impl Iterator<Item = (&'static str, &'static [u8])> {
    #[cfg(test)]
    FILES.get_or_init(|| read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")).unwrap());
    let files = FILES.get().expect("the binary provides the files before it runs a command");
    files.iter().filter(move |file| file.0 == set).map(|&(_, path, bytes)| (path, bytes))
}

fn read(checkout: &Path) -> anyhow::Result<&'static [SdkFile]> {
    let mut files: Vec<SdkFile> = Vec::new();
    for set in FileSet::ALL {
        let directory = checkout.join(set.directory());
        for path in set.list(checkout).with_context(|| directory.display().to_string())? {
            let file = directory.join(&path);
            let bytes = fs::read(&file).with_context(|| file.display().to_string())?;
            files.push((set, path.leak(), bytes.leak()));
        }
    }
    Ok(files.leak())
}
