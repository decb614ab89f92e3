"""The Python workflow that `bench/interfaces` runs, with the default settings."""

import asyncio
from functools import partial

from shardloom_guest.workflow import Step, Workflow


class Shapes(Workflow):
    async def run(self, step: Step, shape: str, count: int) -> None:
        def work(index: int) -> dict[str, object]:
            if shape.startswith("flaky") and index % 10 == 0 and step.attempt == 1:
                raise OSError("try again")
            return {"index": index, "name": f"item {index}"}

        steps = (step.do(f"step {index}", partial(work, index), backoff=0.001) for index in range(count))
        if shape == "flaky parallel":
            await asyncio.gather(*steps)
        else:
            for pending in steps:
                await pending
