//! Black-box tests of clusters of real node processes. They are in `tests/it`, one file per area.
//!
//! They may use only what a user can: the command line, HTTP, signals and named files.
