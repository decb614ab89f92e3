//! The cryptographic primitives of `wit/crypto.wit`, which nodes and the test host provide to guests.
//!
//! Every argument comes from a guest, so malformed input gives an [`Error`] and never a panic. The crate
//! keeps no keys, and knows nothing about WebAssembly or an async runtime. Each function returns a [`Job`],
//! which the caller runs in steps, so that it can schedule, meter and cancel slow operations.

pub mod aes;
pub mod curve25519;
pub mod ec;
pub mod hash;
pub mod kdf;
pub mod rsa;
pub mod scrypt;

mod job;

pub use hash::HashAlgorithm;
pub use job::Job;

/// The reason why an operation failed. Messages never contain key material.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The key is malformed, or its size is not supported.
    #[error("{0}")]
    InvalidKey(String),
    /// Another argument is malformed or out of range.
    #[error("{0}")]
    Invalid(String),
    /// Decryption failed, or the system did not provide a resource.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Returns the one error for all failed decryptions. A more specific one would be an oracle.
    fn decryption() -> Error {
        Error::Failed("decryption failed: the key, the parameters or the data are wrong".into())
    }
}

impl From<getrandom::Error> for Error {
    fn from(error: getrandom::Error) -> Error {
        Error::Failed(format!("cannot get random bytes: {error}"))
    }
}

pub type Result<T> = std::result::Result<T, Error>;
