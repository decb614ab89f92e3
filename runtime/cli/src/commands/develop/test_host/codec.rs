//! The line format of the pipe: a plain word, followed by hex-encoded values that are each preceded by one
//! space. `-` stands for an absent value.

use std::fmt::Display;
use std::str::{FromStr, Split};

use anyhow::{Context, anyhow};
use data_encoding::HEXLOWER_PERMISSIVE;

/// Reads the remaining values of a line.
pub(super) struct LineReader<'a>(Split<'a, char>);

/// Builds a line.
pub(super) struct LineBuilder(String);

impl<'a> LineReader<'a> {
    /// Splits a line into its first word and a reader for its values.
    pub(super) fn parse(line: &'a str) -> (&'a str, LineReader<'a>) {
        let mut words = line.split(' ');
        (words.next().unwrap_or_default(), LineReader(words))
    }

    pub(super) fn optional_bytes(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(word) = self.0.next().filter(|word| *word != "-") else { return Ok(None) };
        HEXLOWER_PERMISSIVE.decode(word.as_bytes()).ok().map(Some).context("a value is not valid hexadecimal")
    }

    pub(super) fn bytes(&mut self) -> anyhow::Result<Vec<u8>> {
        self.optional_bytes()?.context("a value is missing")
    }

    /// Reads an optional string or decimal number.
    pub(super) fn optional<T: FromStr<Err: Display>>(&mut self) -> anyhow::Result<Option<T>> {
        let Some(bytes) = self.optional_bytes()? else { return Ok(None) };
        let text = String::from_utf8(bytes).context("a string is not valid UTF-8")?;
        text.parse().map(Some).map_err(|error| anyhow!("{text:?}: {error}"))
    }

    pub(super) fn next<T: FromStr<Err: Display>>(&mut self) -> anyhow::Result<T> {
        self.optional()?.context("a value is missing")
    }
}

impl LineBuilder {
    pub(super) fn new(word: &str) -> LineBuilder {
        LineBuilder(word.to_owned())
    }

    pub(super) fn ok() -> LineBuilder {
        LineBuilder::new("ok")
    }

    pub(super) fn optional_bytes(mut self, bytes: Option<impl AsRef<[u8]>>) -> LineBuilder {
        let Some(bytes) = bytes else { return LineBuilder(self.0 + " -") };
        self.0.push(' ');
        HEXLOWER_PERMISSIVE.encode_append(bytes.as_ref(), &mut self.0);
        self
    }

    pub(super) fn bytes(self, bytes: impl AsRef<[u8]>) -> LineBuilder {
        self.optional_bytes(Some(bytes))
    }

    pub(super) fn optional(self, value: Option<impl Display>) -> LineBuilder {
        self.optional_bytes(value.map(|value| value.to_string()))
    }

    pub(super) fn text(self, value: impl Display) -> LineBuilder {
        self.optional(Some(value))
    }

    pub(super) fn into_line(self) -> String {
        self.0 + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_absent_and_empty_values() {
        let line = LineBuilder::ok().bytes([0, 255]).bytes("").optional(None::<u8>).text(-12).into_line();
        assert_eq!(line, "ok 00ff  - 2d3132\n");
        let (word, mut values) = LineReader::parse(line.trim_end());
        let bytes = [(); 3].map(|()| values.optional_bytes().unwrap());
        assert_eq!((word, bytes), ("ok", [Some(vec![0, 255]), Some(Vec::new()), None]));
        assert_eq!(values.next::<i64>().unwrap(), -12);
        assert!(values.bytes().is_err() && LineReader::parse("get 6").1.bytes().is_err());
    }
}
