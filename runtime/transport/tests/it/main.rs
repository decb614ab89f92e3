//! Tests of the transport over real loopback sockets.

#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod certificates;
mod delivery;
mod fixtures;
mod join;
mod limits;
mod offers;
mod protocol_violations;
mod recovery;
mod rotation;
mod threads;
mod tls;
