//! Where a call comes from, as the host tells the key that gets it.

/// Who has sent a message, or asks a question.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// The workload.
    pub workload: String,
    /// The key, which can be sent an answer.
    pub key: String,
}

/// Where a call comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// A client calls or asks. The question that opens a socket is a client's, too.
    Client,
    /// The timer of this name is due.
    Timer(String),
    /// An object has sent a message.
    Message(Sender),
    /// An object asks; or none, where an admin asks all objects.
    Question(Option<Sender>),
    /// The socket with this id has got a message, or has ended.
    Socket(String),
    /// The node says something that this SDK does not know.
    Unknown,
}

/// The header that says who calls, if that is no client.
pub(crate) const HEADER: &str = "shardloom-from";

impl Origin {
    /// Reads the header.
    pub(crate) fn of(header: &str) -> Origin {
        let known = match header.split_once(' ') {
            Some(("timer", name)) => Some(Origin::Timer(name.to_owned())),
            Some(("message", who)) => Sender::of(who).map(Origin::Message),
            Some(("question", who)) => Sender::of(who).map(|asker| Origin::Question(Some(asker))),
            Some(("socket", id)) => Some(Origin::Socket(id.to_owned())),
            _ => (header == "question").then_some(Origin::Question(None)),
        };
        known.unwrap_or(Origin::Unknown)
    }
}

impl Sender {
    /// Reads a workload, a space and a key.
    fn of(who: &str) -> Option<Sender> {
        let (workload, key) = who.split_once(' ')?;
        Some(Sender { workload: workload.to_owned(), key: decoded(key)? })
    }
}

/// Text without its percent-encoding.
fn decoded(text: &str) -> Option<String> {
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
    fn any_key_comes_back() {
        for (key, encoded) in [("ada", "ada"), ("a b/ü%", "a%20b%2F%C3%BC%25"), ("", "")] {
            let sender = Sender { workload: "w".to_owned(), key: key.to_owned() };
            assert_eq!(Origin::of(&format!("message w {encoded}")), Origin::Message(sender.clone()));
            assert_eq!(Origin::of(&format!("question w {encoded}")), Origin::Question(Some(sender)));
        }
    }

    #[test]
    fn timers_admins_and_sockets_are_told_apart() {
        assert_eq!(Origin::of("timer green tea"), Origin::Timer("green tea".to_owned()));
        assert_eq!(Origin::of("question"), Origin::Question(None));
        assert_eq!(Origin::of("socket 7f"), Origin::Socket("7f".to_owned()));
    }

    #[test]
    fn what_cannot_be_read_is_neither_a_client_nor_an_admin() {
        for header in ["", "message w", "message w %4", "question w", "question w %zz", "socket", "owl 1"] {
            assert_eq!(Origin::of(header), Origin::Unknown, "{header}");
        }
    }

    #[test]
    fn only_a_message_has_a_sender() {
        let mut shard =
            Shard::new(|call, _| Ok(Reply::text(call.sender().map(|by| by.key).unwrap_or_default())));
        for (from, key) in
            [("message w ada", "ada"), ("question w ada", ""), ("socket 7f", ""), ("timer t", "")]
        {
            assert_eq!(shard.call_with("k", "", &[(HEADER, from)], "").unwrap().body, key.as_bytes());
        }
    }
}
