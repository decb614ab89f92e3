//! Outbound HTTP requests, which [`Call::fetch`](crate::Call::fetch) sends.
//!
//! Each host needs a grant, such as `--grant http:api.example.com`. A request is not part of the call's
//! transaction: a rollback does not undo it, and a retried call sends it again.

mod error;
mod request;
mod response;

pub use error::FetchError;
pub use request::Request;
pub(crate) use request::{PreparedRequest, RequestBody};
pub use response::Response;
