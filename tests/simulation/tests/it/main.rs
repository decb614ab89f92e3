//! Tests the protocol by model checking, by cluster simulation, and with each of its rules disabled.

mod bootstrap;
mod broken_rules;
mod clusters;
mod model;
mod repair;
mod scale;
mod terms;
mod tolerance;
