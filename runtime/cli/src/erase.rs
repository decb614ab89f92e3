//! `shardloom erase`: one object is forgotten.

use clap::Args;
use shardloom_api::objects::{self, ERASE};

use super::client::SLOW;
use super::global::Global;
use super::question::{self, Reader};

/// Erase all that one key of a workload keeps: its values, its timers, the messages for it, and its kept replies.
#[derive(Args)]
#[command(
    after_help = "It happens between two calls of the key. Messages that the key has sent still arrive, and a later call begins a new object.
Backups keep what they have. The disks of the nodes keep old bytes until they are written over.

Example:
  shardloom erase carts customer-7"
)]
pub struct Erase {
    /// The workload.
    workload: String,
    /// The key that calls name.
    key: String,
    /// Erase without a question; without a terminal none is asked.
    #[arg(long, short)]
    yes: bool,
}

impl Erase {
    pub(super) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (client, Erase { workload, key, yes }) = (global.client()?, self);
        if Reader::of(yes) == Reader::Person {
            question::go_on(&format!(
                "All that {key:?} keeps in {workload} is erased for good, with its timers and the messages that wait for it."
            ))?;
        }
        let erased = client.ask(&ERASE, &workload, &(), &objects::Erase { key: key.clone() }, SLOW)?;
        global.output().print(&erased.json, || match erased.value.kept_anything {
            true => format!("{key} is erased from {workload}"),
            false => format!(
                "{key} keeps nothing in {workload}; `shardloom objects {workload}` lists the keys that do"
            ),
        })
    }
}
