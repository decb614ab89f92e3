//! What calls leave for later. [`objects`](crate::objects) does that work.
//!
//! - [`agenda`]: when timers are due. [`undelivered`]: where messages wait. Both keep [`places`].
//! - [`audience`]: the nodes that follow an object, and the news for them.

pub mod agenda;
pub mod audience;
pub mod places;
pub mod undelivered;
