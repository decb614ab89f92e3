//! `shardloom sdk wit`: exports the embedded WIT files.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use serde_json::json;

use super::plan::replace;
use crate::global::Global;
use crate::sdk_files::{FileSet, contents};

/// Export the WIT files, to build a component without an SDK.
///
/// The command changes nothing if it would have to replace a file that has different contents.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom sdk wit
  shardloom sdk wit vendor/shardloom --force")]
pub(super) struct WitExport {
    /// Output directory.
    #[arg(default_value = "wit")]
    directory: PathBuf,
    /// Replace files that have different contents. No backup is made.
    #[arg(long)]
    force: bool,
}

impl WitExport {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let written = self.write()?;
        global.output().print(&json!({ "written": written }), || match written.len() {
            0 => format!("the WIT files in {} are up to date", self.directory.display()),
            count => format!("wrote {count} WIT file(s) to {}", self.directory.display()),
        })
    }

    /// Writes the missing and differing files, and returns their paths within the directory.
    fn write(&self) -> anyhow::Result<Vec<&'static str>> {
        let (mut changes, mut conflicts) = (Vec::new(), Vec::new());
        for (path, bytes) in contents(FileSet::Wit) {
            let file = self.directory.join(path);
            match fs::read(&file) {
                Ok(existing) if existing == bytes => continue,
                Ok(_) => conflicts.push(path),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
            }
            changes.push((path, bytes));
        }
        ensure!(
            self.force || conflicts.is_empty(),
            "nothing was changed, because these files in {} differ from this binary's:\n  {}\n\
             Pass --force to replace them",
            self.directory.display(),
            conflicts.join("\n  ")
        );
        for &(path, bytes) in &changes {
            replace(&self.directory.join(path), bytes)?;
        }
        Ok(changes.into_iter().map(|(path, _)| path).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_replaces_edits_only_with_force() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("wit");
        let export = |force| WitExport { directory: directory.clone(), force }.write();
        assert_eq!(export(false).unwrap().len(), contents(FileSet::Wit).count());
        assert!(export(false).unwrap().is_empty());

        fs::remove_file(directory.join("store.wit")).unwrap();
        fs::write(directory.join("world.wit"), "edit").unwrap();
        assert!(export(false).unwrap_err().to_string().contains("world.wit"));
        assert_eq!(fs::read_to_string(directory.join("world.wit")).unwrap(), "edit");
        assert!(!directory.join("store.wit").exists());
        assert_eq!(export(true).unwrap(), ["store.wit", "world.wit"]);
        assert!(export(false).unwrap().is_empty());
    }
}
