//! The paths under which clients reach a workload.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// The path prefix for wasi:http components. The path after the workload's name belongs to the component.
pub(crate) const WEB_PREFIX: &str = "/w/";
/// The path prefix for calls. The rest of the path is parsed manually, since a key may contain any character,
/// percent-encoded.
pub(crate) const CALL_PREFIX: &str = "/v1/call/";
/// The path prefix for sending messages.
pub(crate) const SEND_PREFIX: &str = "/v1/send/";
/// The path prefix for checking a message's status.
pub(crate) const SENT_PREFIX: &str = "/v1/sent/";

/// Returns the decoded workload name in a path, and the path up to and including that name.
pub(crate) fn workload_from_path(path: &str) -> Option<(Cow<'_, str>, &str)> {
    let prefix = [WEB_PREFIX, CALL_PREFIX, SEND_PREFIX, SENT_PREFIX]
        .into_iter()
        .find(|prefix| path.starts_with(prefix))?;
    let name = path[prefix.len()..].split('/').next().unwrap_or_default();
    Some((percent_decode_str(name).decode_utf8().ok()?, &path[..prefix.len() + name.len()]))
}
