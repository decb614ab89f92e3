//! All that a workload keeps, over all shards: a [`survey`] of whether there is any, and its [`deletion`],
//! after which owners [`remove_rows`].

pub mod deletion;
pub mod remove_rows;
pub mod survey;
