//! Timers on this node. [`firing`] fires them according to the [timer
//! queue](shardloom::calls::follow_up::timer_queue), [`listing`] lets operators list and change them,
//! [`warnings`] reports problems that need attention, and [`clock`] tracks cluster time.
//!
//! A timer's call is executed in [`calls`](shardloom::calls), through its key's call queue.

pub mod clock;
pub mod firing;
pub mod listing;
pub mod warnings;
