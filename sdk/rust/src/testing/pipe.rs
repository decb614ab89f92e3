//! The pipe to `shardloom world`, which keeps the state of a test by the rules of a cluster.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::state_error::StateError;

/// The directory of this SDK.
const SDK: &str = env!("CARGO_MANIFEST_DIR");

/// A value of a line, or none.
pub(super) type Value<'a> = Option<&'a [u8]>;

/// The values of an answer.
pub(super) type Said = Vec<Option<Vec<u8>>>;

/// A process of its own, which ends when this is dropped.
#[derive(Debug)]
pub(super) struct Pipe {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Pipe {
    pub(super) fn open() -> Pipe {
        let mut command = Command::new(program());
        let started = command.args(["world", SDK]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut process = started.unwrap_or_else(|error| {
            panic!(
                "tests run on `{} world`, which does not start: {error}. Put shardloom on the PATH, or say where it is in \
                 SHARDLOOM_BIN",
                command.get_program().display()
            )
        });
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));
        Pipe { process, answers }
    }

    /// Sends a line, and gives the values of the answer, or what a handler is refused with.
    pub(super) fn ask(&mut self, word: &str, values: &[Value<'_>]) -> Result<Said, StateError> {
        let mut line = word.to_owned();
        for value in values {
            line.push_str(if value.is_some() { " " } else { " -" });
            value
                .unwrap_or_default()
                .iter()
                .for_each(|byte| write!(line, "{byte:02x}").expect("it is a text"));
        }
        // Where this fails, no answer comes.
        let _ = self.process.stdin.as_mut().expect("it is piped").write_all((line + "\n").as_bytes());
        let answer = (&mut self.answers).lines().next().and_then(Result::ok);
        let answer = answer.expect("`shardloom world` has ended: it has said why on standard error");
        let mut words = answer.split(' ');
        let (case, said) = (words.next().unwrap_or_default(), words.map(bytes).collect::<Said>());
        match case {
            "ok" => Ok(said),
            "invalid" => Err(StateError::Invalid(text(&said[0]))),
            "refused" => Err(StateError::Refused(text(&said[0]))),
            "too-large" => Err(StateError::TooLarge(text(&said[0]))),
            "quota-exceeded" => Err(StateError::QuotaExceeded),
            _ => panic!("{}", text(&said[0])),
        }
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        // Its input is closed by this, and it ends with that.
        let _ = self.process.wait();
    }
}

/// A value of an answer as text.
pub(super) fn text(value: &Option<Vec<u8>>) -> String {
    String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned()
}

fn bytes(word: &str) -> Option<Vec<u8>> {
    (0..word.len()).step_by(2).map(|at| u8::from_str_radix(word.get(at..at + 2)?, 16).ok()).collect()
}

/// The one that is named, or the one that has made the project, or the one on the path.
fn program() -> OsString {
    let named = std::env::var_os("SHARDLOOM_BIN").filter(|named| !named.is_empty());
    let note = std::fs::read_to_string(Path::new(SDK).join(".shardloom-program")).unwrap_or_default();
    let maker = Some(note.trim()).filter(|maker| Path::new(maker).is_file());
    named.unwrap_or_else(|| maker.unwrap_or("shardloom").into())
}
