//! Decides which hosts learn the trace of an outgoing request.

use http::HeaderValue;
use shardloom_objects::trace::{TRACEPARENT, TraceParent};

use super::address_rule::AddressRule;

/// Adds `traceparent` to a traced request, unless the guest has set it. A host that only a wildcard grant
/// covers does not get it: it may be a customer's, who could use the ID to add spans to the trace.
pub(super) fn add<B>(request: &mut http::Request<B>, rule: AddressRule) {
    if let Some(parent) = request.extensions_mut().remove::<TraceParent>()
        && !matches!(rule, AddressRule::Public)
        && let Ok(value) = HeaderValue::try_from(parent.header_value())
    {
        request.headers_mut().entry(TRACEPARENT).or_insert(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_with_an_exact_grant_get_the_trace() {
        let parent = TraceParent { trace_id: 1, span_id: 2, hops: 0 };
        let sent = |builder: http::request::Builder, rule| {
            let mut request = builder.extension(parent).body(()).unwrap();
            add(&mut request, rule);
            request.headers().get(TRACEPARENT).map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(sent(http::Request::get("/"), AddressRule::External), Some(parent.header_value()));
        assert_eq!(sent(http::Request::get("/"), AddressRule::Public), None);
        let with_own = http::Request::get("/").header(TRACEPARENT, "own");
        assert_eq!(sent(with_own, AddressRule::External).as_deref(), Some("own"));
    }
}
