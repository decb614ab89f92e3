//! The connection to `shardloom world`, which stores a test's state with the same rules as a cluster.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, ErrorKind, Write as _};
#[cfg(not(unix))]
use std::io::{PipeReader as Answers, PipeWriter as Asked};
#[cfg(unix)]
use std::os::unix::net::{UnixStream as Answers, UnixStream as Asked};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use crate::ask_error::AskError;
use crate::state_error::StateError;

/// The directory of this SDK.
const SDK: &str = env!("CARGO_MANIFEST_DIR");

/// An optional argument of a command.
pub(super) type Value<'a> = Option<&'a [u8]>;

/// The values of a response.
pub(super) type Said = Vec<Option<Vec<u8>>>;

/// Response timeout. A response takes under a millisecond, so only a hung process reaches it.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);

const ENDED: &str = "the test host exited: check stderr for the cause";
const SILENT: &str = "the test host is not responding: check that the shardloom binary in SHARDLOOM_BIN or \
                      PATH matches this SDK's version";

/// A test host process, which is killed on drop.
#[derive(Debug)]
pub(super) struct Pipe {
    process: Child,
    asked: Asked,
    answers: BufReader<Answers>,
    /// The reason why an earlier command got no response. Later commands fail with it, so that a late
    /// response is not mistaken for theirs.
    trouble: Option<&'static str>,
}

impl Pipe {
    pub(super) fn open() -> Pipe {
        let program = program();
        let mut command = Command::new(&program);
        command.args(["world", SDK]);
        Pipe::start(command, ANSWER_WAIT_MAX).unwrap_or_else(|error| {
            panic!(
                "the test host ({}) failed to start: {error}. Add shardloom to PATH, or set \
                 SHARDLOOM_BIN",
                program.display()
            )
        })
    }

    /// Consumes `command`, because it holds the child's ends of the connection. The child's exit is only
    /// detected once they are closed.
    fn start(mut command: Command, wait_max: Duration) -> io::Result<Pipe> {
        let (asked, answers) = connect(&mut command, wait_max)?;
        Ok(Pipe { process: command.spawn()?, asked, answers: BufReader::new(answers), trouble: None })
    }

    /// Sends a command. Returns the values of the response, or the error for the handler.
    pub(super) fn ask(&mut self, word: &str, values: &[Value<'_>]) -> Result<Said, StateError> {
        let (case, said) = self.send(word, values);
        match &*case {
            "ok" => Ok(said),
            "invalid" => Err(StateError::Invalid(text(&said[0]))),
            "refused" => Err(StateError::Refused(text(&said[0]))),
            "too-large" => Err(StateError::TooLarge(text(&said[0]))),
            "quota-exceeded" => Err(StateError::QuotaExceeded),
            _ => panic!("{}", text(&said[0])),
        }
    }

    /// Like [`Pipe::ask`], for a command that starts or finishes a query.
    pub(super) fn question(&mut self, word: &str, values: &[Value<'_>]) -> Result<Said, AskError> {
        let (case, said) = self.send(word, values);
        match &*case {
            "ok" => Ok(said),
            "invalid" => Err(AskError::Invalid(text(&said[0]))),
            "refused" => Err(AskError::Refused(text(&said[0]))),
            "failed" => Err(AskError::Failed(text(&said[0]))),
            _ => panic!("{}", text(&said[0])),
        }
    }

    /// Sends a command, and returns the status word and the values of the response.
    fn send(&mut self, word: &str, values: &[Value<'_>]) -> (String, Said) {
        let mut line = word.to_owned();
        for value in values {
            line.push_str(if value.is_some() { " " } else { " -" });
            value
                .unwrap_or_default()
                .iter()
                .for_each(|byte| write!(line, "{byte:02x}").expect("it is a text"));
        }
        let answer = self.exchange(&(line + "\n")).unwrap_or_else(|trouble| panic!("{trouble}"));
        let mut words = answer.split(' ');
        (words.next().unwrap_or_default().to_owned(), words.map(bytes).collect())
    }

    /// Sends a line, and returns the response line or the reason why there is none.
    fn exchange(&mut self, line: &str) -> Result<String, &'static str> {
        if let Some(trouble) = self.trouble {
            return Err(trouble);
        }
        let sent = self.asked.write_all(line.as_bytes());
        let trouble = match sent.and_then(|()| (&mut self.answers).lines().next().transpose()) {
            Ok(Some(answer)) => return Ok(answer),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => SILENT,
            _ => ENDED,
        };
        Err(self.trouble.insert(trouble))
    }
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
fn connect(command: &mut Command, wait_max: Duration) -> io::Result<(Asked, Answers)> {
    use std::os::fd::OwnedFd;

    let (ours, theirs) = Asked::pair()?;
    ours.set_read_timeout(Some(wait_max))?;
    ours.set_write_timeout(Some(wait_max))?;
    command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
    Ok((ours.try_clone()?, ours))
}

/// Connects the command's stdin and stdout to pipes, without a timeout.
#[cfg(not(unix))]
fn connect(command: &mut Command, _: Duration) -> io::Result<(Asked, Answers)> {
    let ((input, asked), (answers, output)) = (io::pipe()?, io::pipe()?);
    command.stdin(input).stdout(output);
    Ok((asked, answers))
}

/// Converts a response value to text.
pub(super) fn text(value: &Option<Vec<u8>>) -> String {
    String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned()
}

fn bytes(word: &str) -> Option<Vec<u8>> {
    (0..word.len()).step_by(2).map(|at| u8::from_str_radix(word.get(at..at + 2)?, 16).ok()).collect()
}

/// Returns the `shardloom` binary: `SHARDLOOM_BIN`, else the one that created the project, else the one on
/// `PATH`.
fn program() -> OsString {
    let named = std::env::var_os("SHARDLOOM_BIN").filter(|named| !named.is_empty());
    let note = std::fs::read_to_string(Path::new(SDK).join(".shardloom-program")).unwrap_or_default();
    let maker = Some(note.trim()).filter(|maker| Path::new(maker).is_file());
    named.unwrap_or_else(|| maker.unwrap_or("shardloom").into())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn check(script: &str, wait_max: Duration, line: &str, trouble: &'static str) {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let mut pipe = Pipe::start(command, wait_max).expect("there is a shell");
        assert_eq!([pipe.exchange(line), pipe.exchange("now\n")], [Err(trouble), Err(trouble)]);
    }

    #[test]
    fn distinguishes_hung_from_exited_process() {
        let short = Duration::from_millis(20);
        check("exec sleep 600", short, "now\n", SILENT);
        check("exec sleep 600", short, &"0".repeat(4 << 20), SILENT);
        check("exit", ANSWER_WAIT_MAX, "now\n", ENDED);
    }
}
