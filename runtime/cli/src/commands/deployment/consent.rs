//! Asks for consent to the consequences that the node's guard reports.

use shardloom_api::Code;

use crate::client::ClientError;
use crate::prompt::require_consent;

/// Sends a request, whose argument is `force`. If the node reports consequences and the user accepts them,
/// sends it again.
pub(super) fn with_consent<T>(yes: bool, send: impl Fn(bool) -> Result<T, ClientError>) -> anyhow::Result<T> {
    match send(false) {
        Err(ClientError::Rejected { problem, .. }) if problem.is(Code::NeedsForce) => {
            require_consent(yes, &problem.detail)?;
            Ok(send(true)?)
        }
        result => Ok(result?),
    }
}
