//! Reads the code with which a class starts the message of a failure.
//!
//! The `handler` interface has no cases for a denied caller or an unknown method. A class's SDK therefore
//! writes `[shardloom:CODE] MESSAGE`. If a method's own failure could pass for one of them, it gets the code
//! `method`.

use shardloom_host::{CallError, Failure, GuestTrap};
use shardloom_protocol::call::GuestFailure;

const PREFIX: &str = "[shardloom:";

/// The whole message of a class that would have exited, but has returned so that its memory can be restored.
const EXCEPTION: &str = "[shardloom:exception] ";

/// Converts the report of an uncaught exception to the trap that a class without a checkpoint causes.
pub fn decode_exception(error: CallError) -> CallError {
    match error {
        CallError::Failure(Failure::Failed(text)) if text == EXCEPTION => {
            CallError::Trap(GuestTrap { reason: "exited with status 1".to_owned(), backtrace: String::new() })
        }
        other => other,
    }
}

/// Converts a failure of a class, and removes the code from its message.
pub fn decode(mut failure: GuestFailure) -> GuestFailure {
    let (GuestFailure::Invalid(text)
    | GuestFailure::NotFound(text)
    | GuestFailure::Conflict(text)
    | GuestFailure::Failed(text)
    | GuestFailure::Denied(text)
    | GuestFailure::UnknownMethod(text)) = &mut failure;
    match text.strip_prefix(PREFIX).and_then(|rest| rest.split_once("] ")) {
        Some(("denied", message)) => GuestFailure::Denied(message.to_owned()),
        Some(("unknown-method", message)) => GuestFailure::UnknownMethod(message.to_owned()),
        Some((_, message)) => {
            *text = message.to_owned();
            failure
        }
        None => decode_uncoded(failure),
    }
}

/// Classes that were built with release 0.2.0 send no code, but all SDKs used the same words.
fn decode_uncoded(failure: GuestFailure) -> GuestFailure {
    let is_denial =
        |text: &str| text == "not authorized to connect" || text.starts_with("not authorized to call ");
    let is_unknown_method = |text: &str| {
        text.starts_with("there is no method \"")
            || text.split_once(' ').is_some_and(|(_class, rest)| rest.starts_with("has no public method \""))
    };
    match failure {
        GuestFailure::Failed(text) if is_denial(&text) => GuestFailure::Denied(text),
        GuestFailure::Invalid(text) if is_unknown_method(&text) => GuestFailure::UnknownMethod(text),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use GuestFailure::{Denied, Failed, Invalid, UnknownMethod};

    use super::*;

    #[test]
    fn only_the_code_decides() {
        assert_eq!(decode(Failed("[shardloom:denied] no".into())), Denied("no".into()));
        assert_eq!(decode(Invalid("[shardloom:unknown-method] no".into())), UnknownMethod("no".into()));
        for message in ["not authorized to connect", "[shardloom:denied] no", "there is no method \"a\"", ""]
        {
            for case in [Failed, Invalid] {
                assert_eq!(decode(case(format!("[shardloom:method] {message}"))), case(message.into()));
            }
        }
    }

    #[test]
    fn recognizes_released_classes() {
        assert!(decode(Failed("not authorized to call add".into())).is_denial());
        assert!(decode(Invalid("Room has no public method \"a\"".into())).precedes_method());
        assert!(!decode(Invalid("the name x has no public method \"a\"".into())).precedes_method());
    }
}
