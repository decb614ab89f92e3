"""An order. Each key is one run, which continues after failures and deploys."""

from shardloom_guest.workflow import Step, Workflow


# Only a Failure or a failed step fails a run. Other errors stall it until it is resumed.
class Order(Workflow):
    async def run(self, step: Step, item: str) -> str:
        await step.do("reserve", lambda: self.state.set("reserved", item))
        if not await step.wait_for("approved", timeout="1d"):
            await step.do("release", lambda: self.state.delete("reserved"))
            return "not approved"
        return await step.do("ship", lambda: self.ship(item, step.key))

    def ship(self, item: str, idempotency_key: str) -> str:
        # Call another service here. A step can run more than once, so send the key with the request.
        self.state.set("shipment", idempotency_key)
        return f"shipped {item}"
