//! `shardloom erase`: deletes one object.

use anyhow::{bail, ensure};
use clap::Args;
use shardloom_api::objects::{self, ERASE};

use crate::client::LONG_TIMEOUT;
use crate::commands::durable_objects::InvalidKey;
use crate::global::Global;
use crate::prompt::PromptMode;

/// Delete an object and its data.
///
/// Deletes the object's values, timers, incoming messages and stored replies. The deletion never runs
/// concurrently with a call to the object. Messages that the object has already sent are still delivered, and
/// a later call creates a new object.
///
/// The command fails if the key has no data, because the key may be mistyped.
///
/// Existing backups are not changed. The deleted bytes leave the nodes' files within 24 hours.
#[derive(Args)]
#[command(after_help = "Example:
  shardloom erase carts customer-7")]
pub struct Erase {
    /// Workload name.
    workload: String,
    /// Object key.
    key: String,
    /// Succeed even if the key has no data.
    #[arg(long)]
    if_exists: bool,
    /// Do not prompt for confirmation. When not run in a terminal, the command warns and proceeds.
    #[arg(long, short)]
    yes: bool,
}

impl Erase {
    pub(crate) fn run(self, global: &Global) -> anyhow::Result<()> {
        let (client, Erase { workload, key, if_exists, yes }) = (global.client()?, self);
        // An invalid key is still erased, because `send` can leave messages under any key.
        let invalid_key = InvalidKey::detect(&client, &workload, &key);
        PromptMode::detect(yes).guard(&match &invalid_key {
            Some(invalid) => invalid.explain("this permanently erases only data under that invalid key"),
            None => format!(
                "This permanently erases the state, history, timers and pending messages of {key:?} in {workload}."
            ),
        })?;
        let response =
            client.request(&ERASE, &workload, &(), &objects::Erase { key: key.clone() }, LONG_TIMEOUT)?;
        // A script must not conclude that the intended object is gone.
        if let Some(invalid) = invalid_key {
            bail!(invalid.explain(match response.value.kept_anything {
                true => "the data under that key was erased, but no Durable Object was",
                false => "nothing was changed",
            }));
        }
        ensure!(
            response.value.kept_anything || if_exists,
            "{key:?} has no data in {workload}. Check the key with `shardloom objects {workload}`, or pass \
             --if-exists"
        );
        global.output().print(&response.json, || match response.value.kept_anything {
            true => format!("erased {key} from {workload}"),
            false => format!("{key} has no data in {workload}"),
        })
    }
}
