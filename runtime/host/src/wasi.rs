//! The WASI features available to workloads: clocks, random numbers, the workload's config as environment
//! variables, and its log as stdout and stderr.
//!
//! The file, socket and argument interfaces are linked because many toolchains always import them. They give
//! access to nothing: no directory is preopened, and every address is denied.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use shardloom_objects::queries::InvocationKind;
use tokio::io::AsyncWrite;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError};
use wasmtime_wasi::{WasiCtx, WasiCtxView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView};

use crate::clock::Clock;
use crate::limits::Limits;
use crate::logs::{InstanceLog, LogLevel, STDERR};
use crate::outgoing::{HttpHooks, RequestSlot};

/// Maximum random bytes per request. Programs that generate test data request a MiB, and the host buffers the
/// bytes until the guest has received them.
const RANDOM_BYTES_MAX: u64 = 4 << 20;

/// Maximum live WASI resources per instance, in addition to the limit on all handles. These are headers and
/// bodies, and each can take tens of kilobytes of host memory that no other limit covers.
const RESOURCES_MAX: usize = 512;

/// Maximum bytes per write to stdout or stderr.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The WASI state of a store.
pub(crate) struct WasiState {
    ctx: WasiCtx,
    http: WasiHttpCtx,
    table: ResourceTable,
    hooks: HttpHooks,
}

impl WasiState {
    pub(crate) fn new(
        config: &BTreeMap<String, String>,
        log: &InstanceLog,
        limits: &Limits,
        clock: Clock,
        hooks: HttpHooks,
    ) -> WasiState {
        let mut table = ResourceTable::new();
        table.set_max_capacity(RESOURCES_MAX.min(limits.handles as usize));
        let mut http = WasiHttpCtx::new();
        // A header takes several times more memory than its size on the wire.
        http.set_field_size_limit(limits.reply_header_bytes as usize * 2);
        // An environment variable's name cannot contain `=`.
        let variables = config.iter().filter(|(name, _)| !name.is_empty() && !name.contains('='));
        let ctx = WasiCtx::builder()
            .envs(&variables.collect::<Vec<_>>())
            .stdout(LogStream::new("stdout", log, limits))
            .stderr(LogStream::new(STDERR, log, limits))
            .wall_clock(clock)
            .max_random_size(RANDOM_BYTES_MAX)
            .allow_tcp(false)
            .allow_udp(false)
            .allow_ip_name_lookup(false)
            .build();
        WasiState { ctx, http, table, hooks }
    }

    pub(crate) fn start_call(&mut self) {
        self.hooks.start_call();
    }

    pub(crate) fn cancel_requests(&mut self) {
        self.hooks.cancel_requests();
    }

    pub(crate) fn request_slot(&self) -> RequestSlot {
        self.hooks.request_slot()
    }

    pub(crate) fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.ctx, table: &mut self.table }
    }

    pub(crate) fn http(&mut self, invocation_kind: InvocationKind) -> WasiHttpCtxView<'_> {
        self.hooks.purpose = invocation_kind;
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.hooks }
    }
}

/// An output stream that writes to the guest's log line by line. Clones share the incomplete line.
#[derive(Clone)]
struct LogStream {
    context: &'static str,
    log: InstanceLog,
    line_bytes_max: usize,
    partial_line: Arc<Mutex<Vec<u8>>>,
    /// Whether the task has yielded since the last write to this stream.
    has_yielded: bool,
}

impl LogStream {
    fn new(context: &'static str, log: &InstanceLog, limits: &Limits) -> LogStream {
        let line_bytes_max = (limits.log_line_bytes as usize).max(1);
        LogStream {
            context,
            log: log.clone(),
            line_bytes_max,
            partial_line: Arc::default(),
            has_yielded: true,
        }
    }

    fn append(&self, bytes: &[u8]) {
        let mut partial_line = self.partial_line.lock();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (line, has_newline) = match part.strip_suffix(b"\n") {
                Some(line) => (line, true),
                None => (part, false),
            };
            for piece in line.chunks(self.line_bytes_max) {
                if partial_line.len() + piece.len() > self.line_bytes_max {
                    self.write_line(&mut partial_line);
                }
                partial_line.extend_from_slice(piece);
            }
            if has_newline {
                self.write_line(&mut partial_line);
            }
        }
    }

    fn write_line(&self, line: &mut Vec<u8>) {
        let text = String::from_utf8_lossy(line);
        self.log.write(Instant::now(), LogLevel::Info, self.context, text.trim_end_matches('\r'));
        line.clear();
    }
}

impl Drop for LogStream {
    fn drop(&mut self) {
        // The last handle writes the incomplete line.
        if let Some(partial_line) = Arc::get_mut(&mut self.partial_line) {
            let mut line = std::mem::take(partial_line.get_mut());
            if !line.is_empty() {
                self.write_line(&mut line);
            }
        }
    }
}

impl IsTerminal for LogStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for LogStream {
    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }

    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for LogStream {
    async fn ready(&mut self) {}
}

impl OutputStream for LogStream {
    fn write(&mut self, bytes: Bytes) -> Result<(), StreamError> {
        if bytes.len() > WRITE_BYTES_MAX {
            return Err(StreamError::trap("the write exceeds the stream's capacity"));
        }
        self.append(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StreamError> {
        Ok(())
    }

    fn check_write(&mut self) -> Result<usize, StreamError> {
        Ok(WRITE_BYTES_MAX)
    }
}

impl AsyncWrite for LogStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_yielded = !self.has_yielded;
        if self.has_yielded {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let bytes = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        self.append(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::{LogSink, SharedLog};

    #[test]
    fn splits_lines_and_flushes_on_drop() {
        let logged_lines = Arc::new(Mutex::new(Vec::new()));
        let sink = {
            let logged_lines = Arc::clone(&logged_lines);
            LogSink::new(move |line| logged_lines.lock().push(line.message.to_owned()))
        };
        let limits = Limits { log_line_bytes: 4, ..Limits::default() };
        let log = InstanceLog::new(SharedLog::new(sink, &limits));
        let lines = LogStream::new("stdout", &log, &limits);
        lines.append(b"a\nb");
        lines.clone().append(b"c\r\n\nlonger\nre");
        assert_eq!(*logged_lines.lock(), ["a", "bc", "", "long", "er"]);
        drop(lines);
        assert_eq!(logged_lines.lock().last().unwrap(), "re");
    }

    #[test]
    fn writes_are_limited_to_capacity() {
        let log = InstanceLog::new(SharedLog::new(LogSink::new(|_| {}), &Limits::default()));
        let mut lines = LogStream::new("stdout", &log, &Limits::default());
        let capacity = lines.check_write().unwrap();
        let payload = |bytes: usize| Bytes::from(vec![b'x'; bytes]);
        assert!(lines.write(payload(capacity)).is_ok());
        assert!(matches!(lines.write(payload(capacity + 1)), Err(StreamError::Trap(_))));
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut write_poll = Poll::Pending;
        while write_poll.is_pending() {
            write_poll =
                Pin::new(&mut lines).poll_write(&mut context, &vec![b'x'; 64 << 20]).map(Result::unwrap);
        }
        assert_eq!(write_poll, Poll::Ready(capacity));
    }
}
