//! Decodes a method's arguments.

use serde::de::DeserializeOwned;

use crate::Failure;

/// The arguments of a call: a JSON array, an empty body, or any other JSON value as the only argument.
///
/// Each one is deserialized directly into its parameter's type. Parsing them into `serde_json::Value` first
/// would allocate twice and round large integers.
#[derive(Debug)]
pub struct Arguments<'a> {
    method: &'a str,
    /// The text after the last decoded argument.
    rest: &'a [u8],
    is_array: bool,
    decoded_count: usize,
}

impl<'a> Arguments<'a> {
    pub(super) fn new(method: &'a str, body: &'a [u8]) -> Arguments<'a> {
        let body = body.trim_ascii();
        let items = body.strip_prefix(b"[");
        let rest = items.unwrap_or(body).trim_ascii_start();
        Arguments { method, rest, is_array: items.is_some(), decoded_count: 0 }
    }

    /// Decodes the next argument. A missing one is read as `null`, so trailing `Option`s can be omitted.
    pub fn decode<T: DeserializeOwned>(&mut self, name: &str) -> Result<T, Failure> {
        let is_present = self.skip_separator()?;
        let text = if is_present { self.rest } else { b"null" };
        let mut values = serde_json::Deserializer::from_slice(text).into_iter();
        match values.next() {
            Some(Ok(value)) => {
                self.rest =
                    if is_present { text[values.byte_offset()..].trim_ascii_start() } else { self.rest };
                self.decoded_count += 1;
                Ok(value)
            }
            Some(Err(error)) => Err(self.reject(name, is_present, &error)),
            None => Err(malformed()),
        }
    }

    /// Fails if any arguments are left.
    pub fn finish(&mut self) -> Result<(), Failure> {
        if !self.skip_separator()? {
            return Ok(());
        }
        let mut values = serde_json::Deserializer::from_slice(self.rest).into_iter::<serde::de::IgnoredAny>();
        let Some(Ok(_)) = values.next() else { return Err(malformed()) };
        let (method, count) = (self.method, self.decoded_count);
        Err(Failure::Invalid(format!("too many arguments: {method} takes {count}")))
    }

    /// Moves to the start of the next argument. Returns false if there is none.
    fn skip_separator(&mut self) -> Result<bool, Failure> {
        match (self.is_array, self.rest) {
            (true, b"]") | (false, b"") => Ok(false),
            _ if self.decoded_count == 0 => Ok(true),
            (true, [b',', rest @ ..]) => {
                self.rest = rest;
                Ok(true)
            }
            _ => Err(malformed()),
        }
    }

    fn reject(&self, name: &str, is_present: bool, error: &serde_json::Error) -> Failure {
        let method = self.method;
        if !is_present {
            return Failure::Invalid(format!("argument `{name}` of {method} is missing"));
        }
        if !error.is_data() {
            return malformed();
        }
        // The position is relative to the argument, which would mislead.
        let reason = error.to_string();
        let reason = reason.rsplit_once(" at line ").map_or(&*reason, |(reason, _)| reason);
        Failure::Invalid(format!("argument `{name}` of {method}: {reason}"))
    }
}

fn malformed() -> Failure {
    Failure::invalid(r#"the arguments must be a JSON array, such as ["text", 1]"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(body: &str) -> Result<(u128, Option<Vec<u8>>), Failure> {
        let mut arguments = Arguments::new("add", body.as_bytes());
        let values = (arguments.decode("amount")?, arguments.decode("tags")?);
        arguments.finish().map(|()| values)
    }

    #[test]
    fn accepts_arrays_and_single_values() {
        for body in ["7", " 7\n", "[7]", " [ 7 ] ", "[7,null]"] {
            assert_eq!(decode(body), Ok((7, None)), "{body}");
        }
        assert_eq!(decode("[7 ,\n[1, 2] ]"), Ok((7, Some(vec![1, 2]))));
        assert_eq!(decode(&format!("[{}]", u128::MAX)), Ok((u128::MAX, None)));
        for body in ["", " \n", "[]", "[ ]"] {
            assert_eq!(Arguments::new("count", body.as_bytes()).finish(), Ok(()), "{body}");
        }
    }

    #[test]
    fn rejects_malformed_json() {
        for body in
            ["[", "[7", "[7,", "[7,]", "[,7]", "[7 8]", "[7]]", "[7] 8", "7,8", "7]", "[7,[],]", "seven"]
        {
            assert_eq!(decode(body), Err(malformed()), "{body}");
        }
    }

    #[test]
    fn errors_name_the_argument() {
        for (body, message) in [
            ("", "argument `amount` of add is missing"),
            ("[7,[],9]", "too many arguments: add takes 2"),
            ("[7,true]", "argument `tags` of add: invalid type: boolean `true`, expected a sequence"),
        ] {
            assert_eq!(decode(body), Err(Failure::invalid(message)));
        }
    }
}
