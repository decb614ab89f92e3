//! `shardloom inspect`: shows a component's exports and requirements, without a cluster.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use serde_json::{Value, json};
use shardloom_host::{ImportStatus, Inspection, inspect};

use super::build::{BuildPolicy, project_component};
use crate::global::Global;
use crate::project::Project;
use crate::table::{Align, Table};

/// Show a component's imports, exports and deploy requirements.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom inspect target/guests/word-count.wasm")]
pub struct Inspect {
    /// Component file or project directory. A project is built first if its component is out of date.
    file: PathBuf,
}

impl Inspect {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let file = if self.file.is_dir() {
            project_component(&self.file, &Project::open(&self.file)?, BuildPolicy::IfNeeded)?
        } else {
            self.file
        };
        let display_path = file.display().to_string();
        let bytes = std::fs::read(&file).with_context(|| display_path.clone())?;
        let inspection = inspect(&bytes).with_context(|| display_path.clone())?;
        let reply = to_json(&display_path, bytes.len(), &inspection);
        global.output().print(&reply, || to_text(&display_path, bytes.len(), &inspection))
    }
}

fn access_label(status: ImportStatus) -> &'static str {
    match status {
        ImportStatus::Granted => "granted",
        ImportStatus::NeedsGrant => "needs --grant",
        ImportStatus::Unavailable => "not granted",
    }
}

fn to_json(file: &str, bytes: usize, inspection: &Inspection) -> Value {
    let imports = inspection.imports.iter();
    json!({
        "file": file,
        "bytes": bytes,
        "world": inspection.world,
        "exports": inspection.exports,
        "imports": imports
            .map(|(name, it)| json!({ "name": name, "standing": access_label(*it) }))
            .collect::<Vec<_>>(),
        "refusal": inspection.rejection.as_ref().map(ToString::to_string),
    })
}

fn to_text(file: &str, bytes: usize, inspection: &Inspection) -> String {
    let world = inspection.world.map_or_else(|| "none".to_owned(), |world| world.to_string());
    let mut text = format!("{file}: {bytes} bytes, world {world}\n\n");
    let mut table = Table::new(&[("", Align::Left), ("NAME", Align::Left), ("ACCESS", Align::Left)]);
    for name in &inspection.exports {
        table.row(["export".to_owned(), name.clone(), String::new()]);
    }
    for (name, it) in &inspection.imports {
        table.row(["import".to_owned(), name.clone(), access_label(*it).to_owned()]);
    }
    text.push_str(&table.to_string());
    if let Some(refusal) = &inspection.rejection {
        text.push_str(&format!("\nThis component cannot be deployed: {refusal}\n"));
    } else if inspection.world == Some(shardloom_host::World::HttpHandler) {
        text.push_str(
            "\nDeploy with --key-from to specify which part of a request contains the \
            key.\nBodies are buffered, up to 8 MiB, unless you deploy with --stream.\n",
        );
    }
    text
}
