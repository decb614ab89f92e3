//! Tests of the packages. They are installed, started and called as a user would, and validated with the
//! tools that consume them.

mod chart;
mod container;
mod debian;
mod monitoring;
mod packages;
