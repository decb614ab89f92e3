"""The caller's side of `step.call`."""

from __future__ import annotations

from typing import Any

from shardloom_sender import Sender

from .. import messages
from ..classes.codec import decode, encode
from ..classes.step_call import CALL_METHOD
from ..failure import Failure
from .errors import describe, shorten
from .journal import Journal
from .replay import StepCall
from .rows import StepStatus


def send_call(journal: Journal, row: StepStatus, call: StepCall) -> None:
    """Sends a step's message, and stores its row."""
    row["attempts"] += 1
    row["target"] = {"workload": call.workload, "key": call.key}
    body = encode([_ticket(journal, row), call.method, decode(call.arguments or b"[]")], "the arguments")
    try:
        messages.send(call.key, CALL_METHOD, body, workload=call.workload)
    except Failure as error:
        message = f'step "{row["name"]}" cannot be sent: {describe(error)}'
        return journal.stall_step(row, {"code": "host", "message": message})
    journal.write_step(row)


def receive_reply(journal: Journal, sender: Sender, ticket: str, outcome: dict[str, Any]) -> int | None:
    """Finishes the step that expects this reply from this sender, if there is one.

    Returns its index if the run continues, and no other step has changed.
    """
    target = {"workload": sender.workload, "key": sender.key}
    index = ticket.removeprefix(f"{journal.run['id']}:").partition(":")[0]
    row = journal.find_step(int(index)) if index.isdecimal() else None
    if row is None or _ticket(journal, row) != ticket:
        return None
    if row["status"] != "waiting" or row.get("target") != target:
        return None
    is_only_change = not journal.is_finished and not journal.expire_waits()
    if not journal.is_finished:
        journal.run["status"] = "running"
        journal.schedule(0)
    if "result" in outcome:
        journal.write_output(row, encode(outcome["result"], "the reply"))
    if error := outcome.get("error"):
        row["error"], row["code"] = shorten(f"{error['name']}: {error['message']}"), error["code"]
        row["cause"] = {field: shorten(text) for field, text in error.items()}
    journal.finish_step(row, "failed" if error else "completed")
    journal.write_run()
    return row["index"] if is_only_change else None


def _ticket(journal: Journal, row: StepStatus) -> str:
    """Identifies one message, and comes back with its reply."""
    return f"{journal.run['id']}:{row['index']}:{row['attempts']}"
