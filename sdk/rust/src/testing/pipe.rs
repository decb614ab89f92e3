//! The connection to `shardloom test-host`, which stores a test's state with the same rules as a cluster.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, ErrorKind, Write as _};
#[cfg(not(unix))]
use std::io::{PipeReader as Reader, PipeWriter as Writer};
#[cfg(unix)]
use std::os::unix::net::{UnixStream as Reader, UnixStream as Writer};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use crate::query_error::AskError;
use crate::state_error::StateError;

/// The directory of this SDK.
const SDK: &str = env!("CARGO_MANIFEST_DIR");

/// An optional argument of a command.
pub(super) type Argument<'a> = Option<&'a [u8]>;

/// The values of a response.
pub(super) type ResponseValues = Vec<Option<Vec<u8>>>;

/// Response timeout. A response takes under a millisecond, so only a hung process reaches it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of response timeouts that a statement may take, because it may have to compile SQLite first.
const SQL_TIMEOUTS: u32 = 10;

const HOST_EXITED: &str = "the test host exited: check stderr for the cause";
const HOST_UNRESPONSIVE: &str = "the test host is not responding: check that the shardloom binary in SHARDLOOM_BIN or \
                      PATH matches this SDK's version";

/// A test host process, which is killed on drop.
#[derive(Debug)]
pub(super) struct Pipe {
    process: Child,
    writer: Writer,
    reader: BufReader<Reader>,
    /// The reason why an earlier command got no response. Later commands fail with it, so that a late
    /// response is not mistaken for theirs.
    failure: Option<&'static str>,
}

impl Pipe {
    pub(super) fn open() -> Pipe {
        let binary = shardloom_binary();
        let mut command = Command::new(&binary);
        command.args(["test-host", SDK]);
        Pipe::start(command, RESPONSE_TIMEOUT).unwrap_or_else(|error| {
            panic!(
                "the test host ({}) failed to start: {error}. Add shardloom to PATH, or set \
                 SHARDLOOM_BIN",
                binary.display()
            )
        })
    }

    /// Consumes `command`, because it holds the child's ends of the connection. The child's exit is only
    /// detected once they are closed.
    fn start(mut command: Command, timeout: Duration) -> io::Result<Pipe> {
        let (writer, reader) = connect(&mut command, timeout)?;
        Ok(Pipe { process: command.spawn()?, writer, reader: BufReader::new(reader), failure: None })
    }

    /// Sends a command. Returns the values of the response, or the error for the handler.
    pub(super) fn try_command(
        &mut self,
        name: &str,
        args: &[Argument<'_>],
    ) -> Result<ResponseValues, StateError> {
        let (status, values) = self.send(name, args);
        match &*status {
            "ok" => Ok(values),
            "invalid" => Err(StateError::Invalid(text(&values[0]))),
            "refused" => Err(StateError::Refused(text(&values[0]))),
            "too-large" => Err(StateError::TooLarge(text(&values[0]))),
            "quota-exceeded" => Err(StateError::QuotaExceeded),
            _ => panic!("{}", text(&values[0])),
        }
    }

    /// Like [`Pipe::try_command`], for a command that starts or finishes a query.
    pub(super) fn query_command(
        &mut self,
        name: &str,
        args: &[Argument<'_>],
    ) -> Result<ResponseValues, AskError> {
        let (status, values) = self.send(name, args);
        match &*status {
            "ok" => Ok(values),
            "invalid" => Err(AskError::Invalid(text(&values[0]))),
            "refused" => Err(AskError::Refused(text(&values[0]))),
            "failed" => Err(AskError::Failed(text(&values[0]))),
            _ => panic!("{}", text(&values[0])),
        }
    }

    /// Sends a command, and returns the status and the values of the response.
    pub(super) fn send(&mut self, name: &str, args: &[Argument<'_>]) -> (String, ResponseValues) {
        let mut line = name.to_owned();
        for value in args {
            line.push_str(if value.is_some() { " " } else { " -" });
            value
                .unwrap_or_default()
                .iter()
                .for_each(|byte| write!(line, "{byte:02x}").expect("it is a text"));
        }
        let response = self.exchange(&(line + "\n")).unwrap_or_else(|failure| panic!("{failure}"));
        let mut fields = response.split(' ');
        (fields.next().unwrap_or_default().to_owned(), fields.map(decode_hex).collect())
    }

    /// Sends a line, and returns the response line or the reason why there is none.
    fn exchange(&mut self, line: &str) -> Result<String, &'static str> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        let sent = self.writer.write_all(line.as_bytes());
        let timeouts = if line.starts_with("sql ") { SQL_TIMEOUTS } else { 1 };
        let failure = match sent.and_then(|()| self.read_response(timeouts)) {
            Ok(Some(response)) => return Ok(response),
            Err(error) if is_timeout(&error) => HOST_UNRESPONSIVE,
            _ => HOST_EXITED,
        };
        Err(self.failure.insert(failure))
    }

    /// Reads a line, waiting for this many timeouts in total. Returns `None` if the process has exited.
    fn read_response(&mut self, timeouts: u32) -> io::Result<Option<String>> {
        for _ in 1..timeouts {
            if !self.reader.fill_buf().is_err_and(|error| is_timeout(&error)) {
                break;
            }
        }
        (&mut self.reader).lines().next().transpose()
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

impl Drop for Pipe {
    fn drop(&mut self) {
        // A hung process would not exit when its input closes.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Connects the command's stdin and stdout to a socket, which unlike a pipe supports timeouts.
#[cfg(unix)]
fn connect(command: &mut Command, timeout: Duration) -> io::Result<(Writer, Reader)> {
    use std::os::fd::OwnedFd;

    let (parent_end, child_end) = Writer::pair()?;
    parent_end.set_read_timeout(Some(timeout))?;
    parent_end.set_write_timeout(Some(timeout))?;
    command.stdin(OwnedFd::from(child_end.try_clone()?)).stdout(OwnedFd::from(child_end));
    Ok((parent_end.try_clone()?, parent_end))
}

/// Connects the command's stdin and stdout to pipes, without a timeout.
#[cfg(not(unix))]
fn connect(command: &mut Command, _: Duration) -> io::Result<(Writer, Reader)> {
    let ((input, writer), (reader, output)) = (io::pipe()?, io::pipe()?);
    command.stdin(input).stdout(output);
    Ok((writer, reader))
}

/// Converts a response value to text.
pub(super) fn text(value: &Option<Vec<u8>>) -> String {
    String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned()
}

fn decode_hex(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len()).step_by(2).map(|index| u8::from_str_radix(hex.get(index..index + 2)?, 16).ok()).collect()
}

/// Returns the `shardloom` binary: `SHARDLOOM_BIN`, else the one that created the project, else the one on
/// `PATH`.
fn shardloom_binary() -> OsString {
    let from_env = std::env::var_os("SHARDLOOM_BIN").filter(|from_env| !from_env.is_empty());
    let recorded_path =
        std::fs::read_to_string(Path::new(SDK).join(".shardloom-program")).unwrap_or_default();
    let creator = Some(recorded_path.trim()).filter(|creator| Path::new(creator).is_file());
    from_env.unwrap_or_else(|| creator.unwrap_or("shardloom").into())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn assert_fails_with(script: &str, timeout: Duration, line: &str, failure: &'static str) {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let mut pipe = Pipe::start(command, timeout).expect("there is a shell");
        assert_eq!([pipe.exchange(line), pipe.exchange("now\n")], [Err(failure), Err(failure)]);
    }

    #[test]
    fn distinguishes_hung_from_exited_process() {
        let short = Duration::from_millis(20);
        assert_fails_with("exec sleep 600", short, "now\n", HOST_UNRESPONSIVE);
        assert_fails_with("exec sleep 600", short, &"0".repeat(4 << 20), HOST_UNRESPONSIVE);
        assert_fails_with("exec sleep 600", short, "sql 00\n", HOST_UNRESPONSIVE);
        assert_fails_with("exit", RESPONSE_TIMEOUT, "now\n", HOST_EXITED);
    }
}
