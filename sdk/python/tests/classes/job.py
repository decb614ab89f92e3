"""The workflow that test_classes_on_node.py deploys."""

import asyncio

from shardloom_guest import Event, aiofetch, call, fetch, query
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

    @call
    async def fan_out(self, url: str, count: int) -> int:
        """Not part of the run: more requests and sleeps than an instance has host resources."""
        tasks = asyncio.gather(*(aiofetch.get(url) for _ in range(count)))
        await asyncio.gather(*(asyncio.sleep(0.01) for _ in range(count)))
        return fetch.post(url).json() + len(await tasks)

    @call
    async def forward(self, source: str, target: str) -> int:
        """Not part of the run."""
        return (await aiofetch.post(target, body=await aiofetch.get(source, stream=True))).json()

    @query
    def rows(self) -> list[str]:
        return list(self.state.keys())
