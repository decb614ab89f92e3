"""Makes a stalled or failed run continue."""

from __future__ import annotations

import math

from ..failure import Conflict
from ..where import place
from .errors import failure_of
from .journal import Journal, now_ms
from .rows import StepStatus, first_index_after, has_started, remove_fields, stall_of


def resume(journal: Journal, skip_unreached: bool) -> bool:
    """Returns false if the run needs no resume."""
    run, is_stalled = journal.run, journal.is_stalled
    # Such a run may wait for the wrong signal, or have steps that this version lacks.
    is_idle = run["status"] in ("waiting", "sleeping")
    waits_on_other_version = is_idle and run.get("version") != place().version
    compensations = [row for row in journal.steps if row["kind"] == "compensation" and has_started(row)]
    if run["status"] == "failed" and not (is_stalled and (compensations or skip_unreached)):
        if compensations:
            raise _conflict(f'the compensation "{compensations[0]["name"]}" has started')
        _reopen(journal)
    elif not is_stalled and not waits_on_other_version:
        return False
    for row in journal.steps:
        if stall_of(row):
            _reset(journal, row)
        # The message of a call that has timed out may still run, so only its timeout starts again.
        if row["kind"] == "call" and row.get("wakeAt", math.inf) <= now_ms():
            del row["wakeAt"]
            journal.write_step(row)
    run.pop("stall", None)
    if skip_unreached:
        run["skipUnreached"] = True
    journal.write_run()
    journal.schedule(0)
    return True


def _reopen(journal: Journal) -> None:
    """Undoes the end of a failed run."""

    def successor_of(row: StepStatus) -> StepStatus | None:
        return next(filter(has_started, journal.steps[first_index_after(row) :]), None)

    failed = [row for row in journal.steps if row["status"] == "failed"]
    causes = [row for row in failed if failure_of(row["name"]) in journal.run.get("error", "")]
    if causes and (successor := successor_of(causes[-1])):
        raise _conflict(f'step "{successor["name"]}" started after step "{causes[-1]["name"]}" had failed')
    for row in journal.steps:
        # An older SDK cancelled the unfinished steps of a failed run.
        if row["status"] == "cancelled" or (row["status"] == "failed" and not successor_of(row)):
            _reset(journal, row)
    journal.run["status"] = "running"
    remove_fields(journal.run, "error", "compensating")


def _reset(journal: Journal, row: StepStatus) -> None:
    """Makes a step start again, with all of its retries."""
    remove_fields(row, "stall", "code", "cause", "order", "rowCount", "finishedAt", "wakeAt", "deferrals")
    row["status"] = "retrying" if has_started(row) else "waiting"
    row["earlierAttempts"] = row["attempts"]
    journal.write_step(row)


def _conflict(reason: str) -> Conflict:
    return Conflict(f"the run cannot be resumed, because {reason}: start a new run")
