"""Workflows: classes whose `run` method survives failures, because each step's result is stored.

    class Order(Workflow):
        async def run(self, step: Step, item: str) -> None:
            await step.do("charge", lambda: charge(item, step.key))
            await step.sleep("cool-off", "1d")

`docs/design/workflows.md` specifies the rows and turns. In reading order: `base` has the public methods,
`step` the steps, `replay` executes `run`, `turn` advances its steps, and `journal` stores them.
"""

from .base import Workflow
from .errors import StepError
from .rows import RunStatus, StepStatus
from .step import Step

__all__ = ["RunStatus", "Step", "StepError", "StepStatus", "Workflow"]
