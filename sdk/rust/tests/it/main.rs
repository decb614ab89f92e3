//! Tests of the SDK's public API, on the test host.

mod classes;
mod feed;
mod http;
mod queries;
mod rejections;
mod resident;
mod sockets;
mod sql;
mod sql_types;
