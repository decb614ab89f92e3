//! Timers on this node: [`firing`] has them fire, as the [`agenda`](crate::calls::follow_up::agenda) says,
//! [`listing`] tells people what there is and changes it, [`troubles`] says what needs somebody's attention,
//! [`clock`] what time it is.
//!
//! What a timer's call does is in [`calls`](crate::calls): its turn is that of its key.

pub mod clock;
pub mod firing;
pub mod listing;
pub mod troubles;
