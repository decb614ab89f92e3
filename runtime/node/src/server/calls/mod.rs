//! The way of a call: from the node that took it to the guest on the shard's owner, and back.
//!
//! In reading order: [`router`] decides and acts, again and again until the call has an answer; [`trip`] is
//! what it remembers of one call, [`request_ids`] gives it its name, [`placing`] finds the shard of its key; [`dispatch`] hands a call to a shard
//! task here, [`forward`] to the owner elsewhere, [`wait`] keeps it; [`exchange`] holds the bodies of one
//! that streams them, [`passing`] takes them to the owner, in `chunks`, where [`passed_on`] answers, and [`elsewhere`] sends the caller there; [`slots`] holds the shard tasks, [`task`] is
//! one of them, with [`ticket`], [`opened`] is the state that its calls run on, with [`shared_rows`], [`instances`] has guests for
//! objects, [`reading`] lets questions run beside calls, [`others`] takes those of guests on their way, [`audience`] knows who follows, [`gate`] keeps its results until they may leave, [`commit_latency`] says how
//! long that takes, [`earlier`] says what became of a call that may have been carried out before,
//! [`errand`] says what is done in a call's turn, `introduced` what a component is told of its caller, [`agenda`] when timers are due, [`undelivered`] where
//! messages wait, by [`places`], [`idempotency`] and [`object_key`] check the keys of a request,
//! [`outcome`] turns what the host says into what callers hear, [`version_counts`] says how each
//! version fares, [`records`] what is remembered of calls for people: [`traffic`] and [`last_calls`], and [`failed_functions`] remembers keys that
//! have no shard.

pub mod agenda;
pub mod attempt;
pub mod audience;
mod chunks;
pub mod commit_latency;
pub mod deployed;
pub mod detours;
pub mod dispatch;
pub mod earlier;
pub mod elsewhere;
pub mod errand;
pub mod exchange;
pub mod failed_functions;
pub mod failures;
pub mod forward;
pub mod gate;
pub mod idempotency;
pub mod in_flight;
pub mod instances;
mod introduced;
pub mod last_calls;
pub mod object_key;
pub mod opened;
pub mod others;
pub mod outcome;
pub mod passed_on;
pub mod passing;
pub mod places;
pub mod placing;
pub mod reading;
pub mod records;
pub mod request_ids;
pub mod router;
pub mod shared_rows;
pub mod slots;
pub mod task;
pub mod ticket;
pub mod traffic;
pub mod trip;
pub mod undelivered;
pub mod version_counts;
pub mod wait;
