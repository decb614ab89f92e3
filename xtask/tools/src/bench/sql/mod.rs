//! `cargo xtask bench sql`: the speed, costs and limits of an object's database.
//!
//! - [`schema`]: the table, and the operations that are measured.
//! - [`server`]: sends statements to a node or to [`workerd`], which accepts the same requests.
//! - [`calls`]: calls per second, compared with workerd and with [`native`] SQLite.
//! - [`costs`]: replicated bytes, the time to open a database, and memory.
//! - [`limits`]: the largest index build and the largest database.
//! - [`tenants`]: a dry run and a rollout on many objects; [`history`]: the cost of restore points.

mod calls;
mod costs;
mod history;
mod limits;
mod native;
mod schema;
mod server;
mod tenants;
mod workerd;

use anyhow::Result;
use clap::{Args, ValueEnum};

/// Measure SQL in an object, next to key-value rows, native SQLite and workerd's Durable Objects.
#[derive(Args)]
pub(crate) struct SqlBench {
    /// Parts to run. Defaults to all.
    #[arg(long, value_delimiter = ',')]
    parts: Vec<Part>,
    /// Rows in the table.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(schema::ROWS_MIN..))]
    rows: u64,
    /// Numbers of concurrent clients, which all call one object.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    clients: Vec<usize>,
    /// Duration of each case in a round, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Calls per second with one replica.
    Calls,
    /// Bytes replicated per insert, the time to open a database, and memory per instance.
    Costs,
    /// The largest index build and the largest database under the default limits.
    Limits,
    /// A dry run and a rollout of a migration on 1,000 and 10,000 objects.
    Tenants,
    /// The write rate with history, and its size after a day.
    History,
}

impl SqlBench {
    pub(crate) fn run(self) -> Result<()> {
        super::prepare()?;
        for part in if self.parts.is_empty() { Part::value_variants() } else { &self.parts } {
            match part {
                Part::Calls => calls::run(&self)?,
                Part::Costs => costs::run(self.rows)?,
                Part::Limits => limits::run()?,
                Part::Tenants => [1_000, 10_000].into_iter().try_for_each(tenants::run)?,
                Part::History => history::run(&self)?,
            }
        }
        Ok(())
    }
}
