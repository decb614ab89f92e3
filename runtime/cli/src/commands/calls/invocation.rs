//! The method and body of a call, message or query, as given on the command line.

use std::io::{IsTerminal, Read};

use anyhow::{Context, bail};
use clap::Args;
use serde::de::IgnoredAny;
use serde_json::Value;
use shardloom_api::endpoint::encode_segment;

use crate::waiting::WaitReporter;

#[derive(Args)]
pub(crate) struct InvocationArgs {
    /// Method to call.
    #[arg(value_name = "METHOD", allow_negative_numbers = true)]
    method_name: Option<String>,
    /// Arguments of a class's method, which are sent as a JSON array. An argument that is not valid JSON is
    /// sent as a string. To send the string "5" instead of the number, write `'"5"'`.
    #[arg(value_name = "ARGUMENT", allow_negative_numbers = true, conflicts_with = "body")]
    arguments: Vec<String>,
    /// Method to call, as an alternative to the positional argument.
    #[arg(long)]
    method: Option<String>,
    /// Raw request body, instead of arguments: literal text, `@FILE`, or `-` for standard input.
    #[arg(long, value_name = "TEXT|@FILE|-")]
    body: Option<String>,
}

/// A method and its request body.
pub(crate) struct Invocation {
    pub(crate) method: String,
    pub(crate) body: Vec<u8>,
}

impl InvocationArgs {
    pub(crate) fn read(self) -> anyhow::Result<Invocation> {
        let mut words = self.method_name.into_iter().chain(self.arguments);
        let method = self.method.or_else(|| words.next()).unwrap_or_default();
        let arguments = words.map(|word| to_json(&word)).collect::<anyhow::Result<Vec<_>>>()?;
        match self.body {
            None => Ok(Invocation::with_arguments(&method, &arguments)),
            Some(body) if arguments.is_empty() => Ok(Invocation { method, body: read_body_arg(&body)? }),
            Some(_) => bail!("pass either arguments or --body, not both"),
        }
    }
}

impl Invocation {
    /// Encodes a call to a class's method. Each argument is JSON text.
    pub(crate) fn with_arguments(method: &str, arguments: &[String]) -> Invocation {
        let body = if arguments.is_empty() { String::new() } else { format!("[{}]", arguments.join(",")) };
        Invocation { method: method.to_owned(), body: body.into_bytes() }
    }

    /// Returns the request target, given the path of the call or send endpoint.
    pub(crate) fn target(&self, path: &str, workload: &str, key: &str) -> String {
        let path = path.replace("{workload}", &encode_segment(workload));
        let path = path.replace("{key}", &encode_segment(key));
        if self.method.is_empty() { path } else { format!("{path}?method={}", encode_segment(&self.method)) }
    }
}

/// Converts a command-line argument to JSON text. Valid JSON is unchanged, so numbers keep all their digits.
pub(crate) fn to_json(argument: &str) -> anyhow::Result<String> {
    let Err(error) = serde_json::from_str::<IgnoredAny>(argument) else { return Ok(argument.to_owned()) };
    let (string, trimmed) = (Value::from(argument).to_string(), argument.trim());
    // An object or array is usually invalid because the shell has removed its quotes.
    if [('{', '}'), ('[', ']')]
        .iter()
        .any(|&(open, close)| trimmed.starts_with(open) && trimmed.ends_with(close))
    {
        bail!(
            "the argument {trimmed} is not valid JSON ({error}). Put JSON in single quotes, as in \
             '{{\"name\": \"ada\"}}'. To send this text as a string, write {}",
            crate::shell::quote(&string)
        );
    }
    Ok(string)
}

/// Reads a body argument: literal text, `@FILE`, or `-` for standard input.
pub(crate) fn read_body_arg(text: &str) -> anyhow::Result<Vec<u8>> {
    if text == "-" {
        let mut body = Vec::new();
        let is_terminal = std::io::stdin().is_terminal();
        let _wait = (!is_terminal).then(|| WaitReporter::new("reading the body from standard input"));
        std::io::stdin().lock().read_to_end(&mut body).context("cannot read standard input")?;
        return Ok(body);
    }
    match text.strip_prefix('@') {
        Some(path) => std::fs::read(path).with_context(|| path.to_owned()),
        None => Ok(text.as_bytes().to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use shardloom_api::calls::CALL;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        invocation: InvocationArgs,
    }

    fn parse(words: &[&str]) -> anyhow::Result<String> {
        let Invocation { method, body } =
            Command::try_parse_from(["call"].iter().chain(words))?.invocation.read()?;
        Ok(format!("{method}:{}", String::from_utf8(body)?))
    }

    #[test]
    fn arguments_are_json_or_strings() {
        for (words, expected) in [
            (&[][..], ":"),
            (&["count"], "count:"),
            (&["add", "-5", "18446744073709551617"], "add:[-5,18446744073709551617]"),
            (&["say", "hi", "007", "\"5\"", "", "[ok] \"go\""], r#"say:["hi","007","5","","[ok] \"go\""]"#),
            (&["put", "[1]", r#"{"b": null, "a": true}"#], r#"put:[[1],{"b": null, "a": true}]"#),
            (&["say", "@ada", "--", "--help"], r#"say:["@ada","--help"]"#),
            (&["--method", "add", "-5"], "add:[-5]"),
            (&["--method", "add", "--body", "5"], "add:5"),
            (&["add", "--body", "5"], "add:5"),
        ] {
            assert_eq!(parse(words).unwrap(), expected);
        }
    }

    #[test]
    fn mistakes_are_rejected() {
        let error = |words: &[&str]| parse(words).unwrap_err().to_string();
        assert!(error(&["put", "{name: ada}"]).ends_with(r#"write '"{name: ada}"'"#));
        assert!(error(&["add", "1", "--body", "2"]).contains("cannot be used with"));
        assert!(error(&["--method", "add", "1", "--body", "2"]).contains("not both"));
    }

    #[test]
    fn key_is_one_path_segment() {
        let target = |key, method| Invocation::with_arguments(method, &[]).target(CALL.path, "w", key);
        assert_eq!(target("a/b?c#d", ""), "/v1/call/w/a%2Fb%3Fc%23d");
        assert_eq!(target("..", ""), "/v1/call/w/%2E%2E");
        assert_eq!(target("süß", "get it"), "/v1/call/w/s%C3%BC%C3%9F?method=get%20it");
    }
}
