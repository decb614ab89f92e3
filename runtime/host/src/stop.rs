//! The reasons for stopping a guest: a trap, an exceeded limit or a timeout.

use std::fmt;

use wasmtime::{Trap, WasmBacktrace};
use wasmtime_wasi::I32Exit;

/// Maximum bytes retained of a guest's backtrace or error message.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// A trap and its backtrace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestTrap {
    /// A one-line description of the trap.
    pub reason: String,
    /// The guest's stack, one frame per line. May be empty.
    pub backtrace: String,
}

/// The limit that a guest exceeded. Each variant holds the value of the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LimitHit {
    /// Bytes of linear memory.
    Memory(u64),
    /// Total bytes of linear memory of all guests on the node. This guest is not necessarily at fault.
    TotalMemory(u64),
    /// Table elements.
    Tables(u32),
    /// Bytes of stack.
    Stack(u64),
    /// Bytes of the reply.
    Reply(u64),
    /// The size of a reply or of an import's arguments. wasmtime does not report which.
    Transfer,
    /// Number of reply headers.
    ReplyHeaders(u32),
    /// Total bytes of reply headers.
    ReplyHeaderBytes(u32),
}

/// The time limit that expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TimeoutKind {
    /// The guest's own run time, with the limit in milliseconds.
    RunTime(u32),
    /// The request deadline passed while the guest was running.
    Deadline,
}

/// The reason why wasmtime stopped a guest.
#[derive(Debug)]
pub(crate) enum StopReason {
    Timeout(TimeoutKind),
    Limit(LimitHit),
    Trap(GuestTrap),
    /// A host failure, as opposed to a trap.
    Host(String),
}

impl StopReason {
    /// Derives the reason from the error alone. The caller must also check whether the guest hit a limit
    /// before the error, and supplies the size of the stack.
    pub(crate) fn from_error(error: &wasmtime::Error, stack_bytes: u64) -> StopReason {
        let trap = error.downcast_ref::<Trap>();
        if trap == Some(&Trap::StackOverflow) {
            return StopReason::Limit(LimitHit::Stack(stack_bytes));
        }
        if let Some(I32Exit(status)) = error.downcast_ref() {
            let reason = format!("exited with status {status}");
            return StopReason::Trap(GuestTrap { reason, backtrace: String::new() });
        }
        // wasmtime has no type for this error. A test fails if its text changes.
        if error.root_cause().to_string().contains("fuel allocated for hostcalls") {
            return StopReason::Limit(LimitHit::Transfer);
        }
        match (trap, error.downcast_ref::<WasmBacktrace>()) {
            (None, None) => StopReason::Host(truncate(format!("{error:#}"))),
            (_, backtrace) => StopReason::Trap(GuestTrap {
                reason: trap_message(error),
                backtrace: backtrace.map(|backtrace| truncate(backtrace.to_string())).unwrap_or_default(),
            }),
        }
    }
}

impl fmt::Display for LimitHit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LimitHit::Memory(bytes) => write!(f, "memory ({bytes} bytes)"),
            LimitHit::TotalMemory(bytes) => write!(
                f,
                "total memory of the node's instances ({bytes} bytes, `limits.guests_memory_bytes_max`, \
                 or half of it for gateways)"
            ),
            LimitHit::Tables(elements) => write!(f, "tables ({elements} elements)"),
            LimitHit::Stack(bytes) => write!(f, "stack ({bytes} bytes)"),
            LimitHit::Reply(bytes) => write!(f, "reply ({bytes} bytes)"),
            LimitHit::Transfer => {
                write!(f, "data passed to the node at once (the larger of reply_bytes and batch_bytes)")
            }
            LimitHit::ReplyHeaders(count) => write!(f, "reply headers ({count})"),
            LimitHit::ReplyHeaderBytes(bytes) => write!(f, "reply headers ({bytes} bytes)"),
        }
    }
}

impl fmt::Display for TimeoutKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TimeoutKind::RunTime(ms) => write!(f, "exceeded {ms} ms of run time (`deadline_ms`)"),
            TimeoutKind::Deadline => f.write_str("request deadline exceeded"),
        }
    }
}

/// Returns the trap message without wasmtime's prefix.
pub(crate) fn trap_message(error: &wasmtime::Error) -> String {
    let message = error.root_cause().to_string();
    truncate(message.strip_prefix("wasm trap: ").map(str::to_owned).unwrap_or(message))
}

/// Truncates text that a guest may have influenced.
pub(crate) fn truncate(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
