"""Finds the class of a handler module at build time."""

from __future__ import annotations

from types import ModuleType

from .durable import Durable


def find_class(module: ModuleType) -> type[Durable]:
    """Prefers a class that the module defines to those it imports, and a subclass to its base classes."""
    classes = {
        value
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, Durable)
        if not value.__module__.startswith("shardloom_guest.")
    }
    classes = {cls for cls in classes if cls.__module__ == module.__name__} or classes
    leaves = [cls for cls in classes if not any(cls in other.__mro__[1:] for other in classes)]
    file = f"{module.__name__}.py"
    if not leaves:
        raise TypeError(f"{file} must define a subclass of Durable or Workflow, or a `Handler`")
    if len(leaves) > 1:
        names = " and ".join(sorted(cls.__name__ for cls in leaves))
        raise TypeError(
            f"{file} has {names}, but a workload is one class: move the others to their own modules"
        )
    definition = leaves[0]._shardloom_definition()
    if not definition.methods and not definition.hooks:
        raise TypeError(f"{leaves[0].__name__} exposes nothing: decorate its methods with @call or @query")
    return leaves[0]
