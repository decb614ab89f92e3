//! The unfinished requests of one process.

use std::collections::BTreeSet;

use super::id::RequestId;

/// Allocates request IDs and tracks which are still open.
#[derive(Clone, Debug)]
pub struct OpenRequests {
    process: u64,
    last: u64,
    open: BTreeSet<u64>,
}

impl OpenRequests {
    /// Creates the tracker for a process with this random ID.
    pub fn new(process: u64) -> OpenRequests {
        OpenRequests { process, last: 0, open: BTreeSet::new() }
    }

    /// Allocates an ID for a request, which is open from now on. `now` is the process's clock in
    /// microseconds: the Unix time at its start, plus the time elapsed since.
    pub fn begin(&mut self, now: u64) -> RequestId {
        self.last = now.max(self.last + 1);
        self.open.insert(self.last);
        let oldest = self.open.first().copied().unwrap_or(self.last);
        RequestId::new(self.process, self.last, oldest)
    }

    /// Marks a request as finished. It will not be retried, and delayed copies of it must not be executed.
    pub fn end(&mut self, id: RequestId) {
        self.open.remove(&id.number());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unique_ids_encode_finished_requests() {
        let mut open = OpenRequests::new(7);
        let first = open.begin(1000);
        let second = open.begin(1000);
        assert_eq!((first.number(), second.number()), (1000, 1001));
        assert!(second.open_from() <= first.number(), "the first request is open");
        open.end(first);
        let third = open.begin(900);
        assert_eq!(
            (third.number(), third.open_from()),
            (1002, 1001),
            "a clock that went back changes nothing"
        );
        open.end(second);
        open.end(third);
        assert_eq!(open.begin(5000).open_from(), 5000);
    }
}
