//! `shardloom endpoints`: lists the addresses of all nodes.

use clap::Args;
use shardloom_api::nodes::{ADDRESSES, Address};

use crate::global::Global;
use crate::table::{Align, Table};

/// List the addresses that nodes advertise.
#[derive(Args)]
#[command(after_help = "Examples:
  shardloom endpoints
  shardloom endpoints --name http")]
pub struct Endpoints {
    /// Show only endpoints with this name, such as `http`, `peer` or `gossip`.
    #[arg(long)]
    name: Option<String>,
}

impl Endpoints {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let mut addresses = global.client()?.read(&ADDRESSES)?;
        if let (Some(json), Some(name)) = (addresses.json.as_array_mut(), &self.name) {
            json.retain(|address| address["name"] == name.as_str());
            addresses.value.retain(|address| address.name == *name);
        }
        global.output().print(&addresses.json, || {
            let mut table =
                Table::new(&[("NODE", Align::Left), ("NAME", Align::Left), ("ADDRESS", Align::Left)]);
            for Address { node, name, address } in addresses.value {
                table.row([node, name, address]);
            }
            table.to_string()
        })
    }
}
