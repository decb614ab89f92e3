//! Prepares a client request's headers for the component: sets the caller as the shard's owner knows it, and
//! removes cluster tokens. The receiving node may have had outdated information.

use std::sync::Arc;

use shardloom_control::AccessTokens;
use shardloom_protocol::call::{CALLER, GuestRequest};

use crate::access::AuthorizedRun;
use crate::access::token_secret::contains_token;

const AUTHORIZATION: &str = "authorization";

/// Returns the request with the authorized caller in its headers, and without cluster tokens.
pub(crate) fn with_caller_headers(
    request: &Arc<GuestRequest>,
    authorized: &AuthorizedRun,
    tokens: &AccessTokens,
) -> Arc<GuestRequest> {
    let caller = authorized.caller();
    let claimed = request.headers.iter().filter(|(name, _)| name == CALLER).map(|(_, value)| value.as_str());
    let has_token =
        |(name, value): &(String, String)| name == AUTHORIZATION && contains_token(value.as_bytes(), tokens);
    if claimed.eq(caller.as_deref()) && !request.headers.iter().any(has_token) {
        return Arc::clone(request);
    }
    let mut request = GuestRequest::clone(request);
    request.headers.retain(|header| header.0 != CALLER && !has_token(header));
    request.headers.extend(caller.map(|caller| (CALLER.to_owned(), caller)));
    Arc::new(request)
}
