//! Request IDs.
//!
//! ```text
//!  127       64  63  62    57 56        0
//! +------------+----+--------+-----------+
//! |  process   | 1  | reach  |  number   |
//! +------------+----+--------+-----------+
//! ```
//!
//! *Process* is a random value chosen each time a node starts. *Number* is the time at which the request was
//! accepted, in microseconds on that process's clock, and is unique within the process. *Reach* identifies
//! the process's finished requests: all those accepted at least 2^reach microseconds earlier. An ID is thus
//! no larger than a random one, and has the same meaning in every log and message that carries it.
//!
//! Builds at format level 2 number their requests from 0 and leave bit 63 clear. Their IDs do not identify
//! finished requests.

/// Bit 63, which is set if the ID identifies the finished requests.
const TIMED_FLAG: u64 = 1 << 63;
/// Bit offset of the reach field.
const REACH_SHIFT: u32 = 57;
/// Mask of the number field.
const NUMBER_MASK: u64 = (1 << REACH_SHIFT) - 1;
/// For a process whose IDs do not identify finished requests, this many of the newest count as open. A node
/// accepts that many in ten seconds at 25,000 per second.
const LEGACY_OPEN_REQUESTS: u64 = 1 << 18;

/// The ID of a request. All attempts to execute the request use the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u128);

impl RequestId {
    /// Creates an ID. `oldest_open` is the number of the process's oldest open request, which may be this
    /// one.
    pub fn new(process: u64, number: u64, oldest_open: u64) -> RequestId {
        let number = number & NUMBER_MASK;
        let span = number.saturating_sub(oldest_open) + 1;
        let reach = u64::BITS - (span - 1).leading_zeros();
        RequestId(
            u128::from(process) << 64 | u128::from(TIMED_FLAG | u64::from(reach) << REACH_SHIFT | number),
        )
    }

    fn low(self) -> u64 {
        self.0 as u64
    }

    /// Returns the process that accepted the request.
    pub fn process(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// Whether the number is a timestamp, so that later processes have higher numbers if clocks are correct.
    pub fn is_timed(self) -> bool {
        self.low() & TIMED_FLAG != 0
    }

    /// Returns the request's number, which orders it among the requests of its process.
    pub fn number(self) -> u64 {
        if self.is_timed() { self.low() & NUMBER_MASK } else { self.low() }
    }

    /// Returns a number below which all requests of the process have finished, because the accepting node has
    /// replied or timed out.
    pub fn open_from(self) -> u64 {
        if !self.is_timed() {
            return self.number().saturating_sub(LEGACY_OPEN_REQUESTS);
        }
        let reach = (self.low() & !TIMED_FLAG) >> REACH_SHIFT;
        (self.number() + 1).saturating_sub(1 << reach)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bit_layout_is_stable() {
        let id = RequestId::new(0xABCD, 1000, 997);
        assert_eq!(id.0, 0xABCD << 64 | 1 << 63 | 2 << 57 | 1000);
        assert_eq!((id.process(), id.number(), id.open_from()), (0xABCD, 1000, 997));
        assert_eq!(RequestId::new(1, 1000, 1000).open_from(), 1000, "nothing else is open");
    }

    #[test]
    fn legacy_id_treats_newest_as_open() {
        let id = RequestId(7 << 64 | 300_000);
        assert_eq!((id.process(), id.number(), id.open_from()), (7, 300_000, 300_000 - LEGACY_OPEN_REQUESTS));
        assert_eq!(RequestId(5).open_from(), 0);
    }

    proptest! {
        #[test]
        fn open_request_never_counts_as_finished(number in 0..=NUMBER_MASK, age in 0..=NUMBER_MASK) {
            let oldest = number.saturating_sub(age);
            let id = RequestId::new(1, number, oldest);
            prop_assert_eq!(id.number(), number);
            prop_assert!(id.open_from() <= oldest);
            // The retained range is not much larger than the open range.
            prop_assert!(number - id.open_from() <= 2 * (number - oldest));
        }
    }
}
