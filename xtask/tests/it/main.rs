//! Tests of `xtask`: its help text and its packages. The packages are installed, started and called as a user
//! would, and validated with the tools that consume them. These tests also make cargo build `xtask` with all
//! other binaries, so that nothing is compiled for it separately.

mod chart;
mod container;
mod debian;
mod guide;
mod monitoring;
mod packages;
