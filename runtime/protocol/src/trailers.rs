//! Trailers: fields that follow a body, such as the status of a gRPC call.
//!
//! Between nodes and in stored replies, they are listed among the headers under prefixed names. These are not
//! valid header names, so builds without trailer support omit them from a response.

/// The prefix of a trailer's name among the headers.
const PREFIX: &str = "trailer:";

/// Appends trailers to headers.
pub fn append_trailers(headers: &mut Vec<(String, String)>, trailers: Vec<(String, String)>) {
    headers.extend(trailers.into_iter().map(|(name, value)| (format!("{PREFIX}{name}"), value)));
}

/// Removes the trailers from `headers` and returns them.
pub fn take_trailers(headers: &mut Vec<(String, String)>) -> Vec<(String, String)> {
    let trailer_headers = headers.extract_if(.., |(name, _)| name.starts_with(PREFIX));
    trailer_headers.map(|(name, value)| (name[PREFIX.len()..].to_owned(), value)).collect()
}

/// Returns the value of a header or trailer.
pub fn field<'a>(headers: &'a [(String, String)], field_name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|(name, _)| name.strip_prefix(PREFIX).unwrap_or(name) == field_name);
    header.map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_and_take_round_trip() {
        let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let headers = vec![field("trailer", "a"), field("x", "1")];
        let trailers = vec![field("a", "2"), field("a", "3")];
        let mut all_headers = headers.clone();
        append_trailers(&mut all_headers, trailers.clone());
        assert_eq!(
            [super::field(&all_headers, "a"), super::field(&all_headers, "x")],
            [Some("2"), Some("1")]
        );
        assert_eq!((take_trailers(&mut all_headers), all_headers), (trailers, headers));
    }
}
