"""The recorded Python workflow. `order.ts` behaves the same."""

from shardloom_guest import sql
from shardloom_guest.workflow import Step, Workflow

# Long enough for the recorder to pause the workload first.
DELAY = "20s"

db = sql.connect(["CREATE TABLE steps(name TEXT)"])


def append(name: str) -> str:
    """Logs a step, and returns all logged steps."""
    db.execute("INSERT INTO steps VALUES (?)", (name,))
    return ",".join(row[0] for row in db.execute("SELECT name FROM steps ORDER BY rowid"))


class Order(Workflow):
    async def run(self, step: Step, mode: str) -> str:
        def charge() -> None:
            append("charge")
            if mode == "retry" and step.attempt == 1:
                raise RuntimeError("declined")

        reservation = await step.do("reserve", lambda: append("reserve"))
        if mode == "sleep":
            await step.sleep("pack", DELAY)
        if mode == "timeout":
            await step.wait_for("unsent", timeout=DELAY)
        await step.do("charge", charge, backoff=DELAY)
        approver = await step.wait_for("approved")
        steps = await step.do("ship", lambda: append("ship"))
        return f"{mode} {reservation} {approver} {steps}"
