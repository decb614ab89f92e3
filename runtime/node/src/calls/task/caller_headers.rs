//! A client's request as its component gets it: it says who calls, as the shard's owner knows it, and shows
//! no token of the cluster. The node that has taken it may have known less.

use std::sync::Arc;

use shardloom_control::AccessTokens;
use shardloom_protocol::call::{CALLER, GuestRequest};

use crate::access::AllowedRun;
use crate::access::token_secret::shows_token;

/// The header in which tokens are shown.
const AUTHORIZATION: &str = "authorization";

/// The request of whoever was allowed to send it.
pub(crate) fn introduced(
    request: &Arc<GuestRequest>,
    allowed: &AllowedRun,
    tokens: &AccessTokens,
) -> Arc<GuestRequest> {
    let caller = allowed.caller();
    let said = request.headers.iter().filter(|(name, _)| name == CALLER).map(|(_, value)| value.as_str());
    let shows =
        |(name, value): &(String, String)| name == AUTHORIZATION && shows_token(value.as_bytes(), tokens);
    if said.eq(caller.as_deref()) && !request.headers.iter().any(shows) {
        return Arc::clone(request);
    }
    let mut request = GuestRequest::clone(request);
    request.headers.retain(|header| header.0 != CALLER && !shows(header));
    request.headers.extend(caller.map(|caller| (CALLER.to_owned(), caller)));
    Arc::new(request)
}
