"""Values that are gone after a time.

    from shardloom_guest import expiry, state

    state.set("session", token, expiry.after(1800))

A later write of the key replaces the value and its time: without one, the value stays. Once a call has found the value
gone, every later one does.

By the import of this module the build knows that the component needs the interface.
"""

from __future__ import annotations

from datetime import timedelta

from wit_world.imports import expiry as host

from shardloom_expiry import Expiry

__all__ = ["Expiry", "after"]


def after(time: float | timedelta) -> Expiry:
    """Says after how many seconds a value is gone, for `state.set` and `state.set_json`."""
    return Expiry.of(host.set, time)
