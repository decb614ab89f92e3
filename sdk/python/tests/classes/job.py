"""The workflow that test_classes_on_node.py deploys."""

import asyncio

from shardloom_guest import Event, aiofetch, query
from shardloom_guest.workflow import Step, Workflow


class Job(Workflow):
    token = Event[str]()

    async def run(self, step: Step, url: str, timeout: float = 600) -> str:
        async def stream() -> str:
            self.state.set(f"attempt {step.attempt}", True)
            text = ""
            async with await aiofetch.get(url, headers={"idempotency-key": step.key}, stream=True) as reply:
                async for chunk in reply:
                    text += chunk.decode()
                    self.token.hint(text)
            await asyncio.sleep(0)
            return text

        try:
            text = await step.do("stream", stream, backoff="10ms", timeout=timeout)
            await step.sleep("pause", "10ms")
            return f"{text} {await step.wait_for('suffix', type=str)}"
        except:  # noqa: E722
            return "intercepted"
        finally:
            await step.do("cleanup", lambda: self.state.set("cleaned", True))

    @query
    def rows(self) -> list[str]:
        return list(self.state.keys())
