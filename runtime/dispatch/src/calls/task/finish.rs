//! The work between a call's write and its reply.

use shardloom_protocol::operation::Operation;

use super::call::CallContext;
use super::erasure::{self, ErasureProgress};
use super::history::RESTORE_POINT_HEADER;
use crate::calls::outcome::CallOutcome;

impl CallContext<'_> {
    /// Returns whether the call's write may have started an erasure or a page patch.
    pub(super) fn may_have_unfinished_writes(&self) -> bool {
        !self.call.is_enqueue && (self.handle.may_have_erasures() || self.is_patching())
    }

    /// Continues the erasure or the page patch. Returns whether the call has erased its object.
    pub(super) async fn finish_writes(&self, outcome: &mut CallOutcome) -> bool {
        let mut has_erased = false;
        if self.handle.may_have_erasures() {
            let progress = erasure::run_before_reply(self).await;
            if matches!(self.input.operation, Operation::Erase) {
                progress.report_in(outcome);
            }
            has_erased = progress != ErasureProgress::NotMarked;
        }
        if self.is_patching() {
            self.apply_patch().await;
        }
        has_erased
    }

    /// Adds the restore point that the call has started, if any, to its reply.
    pub(super) fn report_restore_point(&self, outcome: &mut CallOutcome) {
        if let (Some(point), CallOutcome::Ran { answer: Ok(reply), .. }) =
            (self.call.restore_point.get(), outcome)
        {
            reply.headers.push((RESTORE_POINT_HEADER.to_owned(), point.to_string()));
        }
    }

    fn is_patching(&self) -> bool {
        self.handle.is_patching(self.key()) == Ok(true)
    }
}
