//! Who has sent a message, as the host tells the key that gets it.

/// Who has sent a message.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// The workload.
    pub workload: String,
    /// The key, which can be sent an answer.
    pub key: String,
}

/// The header that says who calls, if that is no client.
pub(crate) const HEADER: &str = "shardloom-from";

impl Sender {
    /// Reads the header; none for a timer.
    pub(crate) fn of(header: &str) -> Option<Sender> {
        let (workload, key) = header.strip_prefix("message ")?.split_once(' ')?;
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

    #[test]
    fn any_key_comes_back_and_a_timer_is_no_sender() {
        for (key, encoded) in [("ada", "ada"), ("a b/ü%", "a%20b%2F%C3%BC%25"), ("", "")] {
            let sender = Sender { workload: "w".to_owned(), key: key.to_owned() };
            assert_eq!(Sender::of(&format!("message w {encoded}")), Some(sender));
        }
        assert_eq!(
            ["timer tea", "message w", "message w %4", "message w %zz"].map(Sender::of),
            [const { None }; 4]
        );
    }
}
