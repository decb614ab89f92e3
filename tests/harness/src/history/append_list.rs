//! The model of an append-only list. The guest `log` has one per key.

use super::model::Model;

/// An ordered list of lines. Lines are unique, so that duplicates are detected.
#[derive(Debug)]
pub struct AppendList;

/// An operation on a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListCall {
    /// Reads all lines.
    Get,
    Append(u64),
}

/// The result of an operation on a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListAnswer {
    Lines(Vec<u64>),
    /// The number of lines after an append.
    Length(usize),
}

impl Model for AppendList {
    type State = Vec<u64>;
    type Call = ListCall;
    type Answer = ListAnswer;

    fn is_read(call: &ListCall) -> bool {
        *call == ListCall::Get
    }

    fn may_reach(state: &Vec<u64>, answer: &ListAnswer) -> bool {
        match answer {
            ListAnswer::Lines(lines) => lines.starts_with(state),
            ListAnswer::Length(length) => *length > state.len(),
        }
    }

    fn apply(state: &Vec<u64>, call: &ListCall) -> (Vec<u64>, ListAnswer) {
        match *call {
            ListCall::Get => (state.clone(), ListAnswer::Lines(state.clone())),
            ListCall::Append(line) => {
                let lines = [state.as_slice(), &[line]].concat();
                let length = lines.len();
                (lines, ListAnswer::Length(length))
            }
        }
    }
}
