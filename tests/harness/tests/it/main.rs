//! Tests of the harness's checkers. They must report every violation, and nothing else.

mod cutoffs;
mod delay;
mod differential;
mod histories;
mod invalid;
mod valid;
