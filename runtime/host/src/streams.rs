//! Types for the streamed request and response bodies of a call.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use tokio::sync::mpsc;
use wasmtime_wasi_http::Error as WasiError;

use crate::call::CallError;

/// A streamed request body.
pub type IncomingBody = UnsyncBoxBody<Bytes, BodyError>;

/// The request and response bodies of one call.
#[derive(Debug)]
pub struct BodyStreams {
    /// The request body.
    pub body: IncomingBody,
    /// The channel for the response body. Its capacity determines how far the guest can run ahead of the
    /// caller. Dropping the receiver stops the guest.
    pub parts: mpsc::Sender<BodyPart>,
    /// The idle timeout of the response body. It applies to both the guest and the caller.
    pub idle_max: Duration,
}

/// A part of a response body. A body that ends without [`BodyPart::End`] is incomplete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyPart {
    /// A chunk of data.
    Data(Bytes),
    /// The trailers. Only `End` can follow.
    Trailers(Vec<(String, String)>),
    /// The end of a complete body.
    End,
}

/// The reason why a request body ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// No data arrived within the idle timeout.
    #[error("no data received for {} s", .0.as_secs())]
    Idle(Duration),
    /// The caller disconnected or sent an invalid body.
    #[error("{0}")]
    Aborted(String),
}

/// The reason why a streamed response is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResponseStreamError {
    /// The guest failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The caller disconnected.
    #[error("the caller disconnected")]
    CallerDisconnected,
    /// The caller stopped reading.
    #[error("the caller has not read any data for {} s", .0.as_secs())]
    CallerIdle(Duration),
    /// The guest stopped making progress without finishing.
    #[error("the component has made no progress for {} s", .0.as_secs())]
    GuestIdle(Duration),
}

impl From<BodyError> for WasiError {
    fn from(error: BodyError) -> WasiError {
        match error {
            BodyError::Idle(_) => WasiError::ConnectionReadTimeout,
            BodyError::Aborted(_) => WasiError::ConnectionTerminated,
        }
    }
}
