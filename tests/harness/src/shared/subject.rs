//! Adapts the three guests to their models: converts calls to requests, and replies to answers.

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::history::Model;
use crate::history::append_list::{self, AppendList};
use crate::history::counter::{self, Counter, Total};
use crate::history::register::{self, Register};
use crate::http::Reply;

/// A guest that implements a model.
pub trait ModelledGuest: Model {
    /// The name of the guest and of its workload.
    const WORKLOAD: &'static str;

    /// Returns the method and the body for a call.
    fn request(call: &Self::Call) -> (&'static str, Vec<u8>);

    /// Parses a reply with status 200 or an application error. Fails if a correct object could not have sent
    /// it.
    fn parse_reply(call: &Self::Call, reply: &Reply) -> Result<Self::Answer>;
}

impl ModelledGuest for Register {
    const WORKLOAD: &'static str = "kv";

    fn request(call: &register::RegisterCall) -> (&'static str, Vec<u8>) {
        match call {
            register::RegisterCall::Get => ("get", Vec::new()),
            register::RegisterCall::Put(value) => ("put", value.to_string().into_bytes()),
            register::RegisterCall::Delete => ("delete", Vec::new()),
            register::RegisterCall::Cas(expected, value) => {
                let expect = expected.map(|value| value.to_string());
                ("cas", json!({ "expect": expect, "value": value.to_string() }).to_string().into_bytes())
            }
        }
    }

    fn parse_reply(call: &register::RegisterCall, reply: &Reply) -> Result<register::RegisterAnswer> {
        Ok(match (call, reply.status) {
            (register::RegisterCall::Get, 200) => {
                register::RegisterAnswer::Value(Some(parse_number(reply.text().trim())?))
            }
            (register::RegisterCall::Get, 404) => register::RegisterAnswer::Value(None),
            (register::RegisterCall::Cas(..), 409) => register::RegisterAnswer::Conflict,
            (_, 200) => register::RegisterAnswer::Done,
            (_, status) => bail!("{status}: {}", reply.text()),
        })
    }
}

impl ModelledGuest for AppendList {
    const WORKLOAD: &'static str = "log";

    fn request(call: &append_list::ListCall) -> (&'static str, Vec<u8>) {
        match call {
            append_list::ListCall::Get => ("get", Vec::new()),
            append_list::ListCall::Append(line) => ("append", line.to_string().into_bytes()),
        }
    }

    fn parse_reply(call: &append_list::ListCall, reply: &Reply) -> Result<append_list::ListAnswer> {
        let text = reply.clone().ensure_ok()?.text();
        Ok(match call {
            append_list::ListCall::Get => {
                append_list::ListAnswer::Lines(text.lines().map(parse_number).collect::<Result<_>>()?)
            }
            append_list::ListCall::Append(_) => {
                append_list::ListAnswer::Length(parse_number(&text)? as usize)
            }
        })
    }
}

impl ModelledGuest for Counter {
    const WORKLOAD: &'static str = "counter";

    fn request(call: &counter::CounterCall) -> (&'static str, Vec<u8>) {
        match call {
            counter::CounterCall::Get => ("get", Vec::new()),
            counter::CounterCall::Add(amount) => ("add", amount.to_string().into_bytes()),
        }
    }

    fn parse_reply(_: &counter::CounterCall, reply: &Reply) -> Result<Total> {
        Ok(Total(parse_number(&reply.clone().ensure_ok()?.text())?))
    }
}

fn parse_number(text: &str) -> Result<u64> {
    text.parse().with_context(|| format!("{text:?} is not a number"))
}
