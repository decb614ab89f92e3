//! Tests the protocol by model checking, by cluster simulation, in scripted scenarios, and with each of its
//! rules disabled.

mod bootstrap;
mod broken_rules;
mod clusters;
mod model;
mod repair;
mod scale;
mod scenarios;
mod terms;
mod tolerance;
