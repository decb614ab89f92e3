//! The origin of a call, as reported by the host.

/// The object that sent a message or a query.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// The sender's workload.
    pub workload: String,
    /// The sender's key. To reply, send a message to it.
    pub key: String,
}

/// The origin of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// A call or query from a client, including the query that opens a WebSocket.
    Client,
    /// The timer with this name fired.
    Timer(String),
    /// A message from an object.
    Message(Sender),
    /// A query from an object, or `None` if an admin is querying all objects.
    Question(Option<Sender>),
    /// The WebSocket with this ID received a message or closed.
    Socket(String),
    /// An origin that this SDK does not recognize.
    Unknown,
}

/// The header that identifies the origin of any call that is not from a client.
pub(crate) const HEADER: &str = "shardloom-from";

impl Origin {
    /// Parses the value of [`HEADER`].
    pub(crate) fn parse(header: &str) -> Origin {
        let origin = match header.split_once(' ') {
            Some(("timer", name)) => Some(Origin::Timer(name.to_owned())),
            Some(("message", sender)) => Sender::parse(sender).map(Origin::Message),
            Some(("question", sender)) => Sender::parse(sender).map(|sender| Origin::Question(Some(sender))),
            Some(("socket", id)) => Some(Origin::Socket(id.to_owned())),
            _ => (header == "question").then_some(Origin::Question(None)),
        };
        origin.unwrap_or(Origin::Unknown)
    }
}

impl Sender {
    /// Parses `WORKLOAD KEY`.
    fn parse(sender: &str) -> Option<Sender> {
        let (workload, key) = sender.split_once(' ')?;
        Some(Sender { workload: workload.to_owned(), key: percent_decode(key)? })
    }
}

/// Percent-decodes `text`.
pub(crate) fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?
            }
            byte => byte,
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reply;
    use crate::testing::Shard;

    #[test]
    fn decodes_any_key() {
        for (key, encoded) in [("ada", "ada"), ("a b/ü%", "a%20b%2F%C3%BC%25"), ("", "")] {
            let sender = Sender { workload: "w".to_owned(), key: key.to_owned() };
            assert_eq!(Origin::parse(&format!("message w {encoded}")), Origin::Message(sender.clone()));
            assert_eq!(Origin::parse(&format!("question w {encoded}")), Origin::Question(Some(sender)));
        }
    }

    #[test]
    fn parses_timer_admin_and_socket_origins() {
        assert_eq!(Origin::parse("timer green tea"), Origin::Timer("green tea".to_owned()));
        assert_eq!(Origin::parse("question"), Origin::Question(None));
        assert_eq!(Origin::parse("socket 7f"), Origin::Socket("7f".to_owned()));
    }

    #[test]
    fn malformed_origin_is_unknown() {
        for header in ["", "message w", "message w %4", "question w", "question w %zz", "socket", "owl 1"] {
            assert_eq!(Origin::parse(header), Origin::Unknown, "{header}");
        }
    }

    #[test]
    fn only_messages_have_senders() {
        let mut shard =
            Shard::new(|call, _| Ok(Reply::text(call.sender().map_or_default(|sender| sender.key))));
        for (from, key) in
            [("message w ada", "ada"), ("question w ada", ""), ("socket 7f", ""), ("timer t", "")]
        {
            assert_eq!(shard.call_with("k", "", &[(HEADER, from)], "").unwrap().body, key.as_bytes());
        }
    }
}
