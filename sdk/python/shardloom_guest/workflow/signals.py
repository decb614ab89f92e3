"""The signals that no step has taken yet."""

from __future__ import annotations

from .. import state

SIGNALS = "$workflow/signal/"
COUNTS = "$workflow/signals"
DIGITS = 6


def count() -> int:
    received, taken = _counts()
    return received - taken


def oldest(name: str) -> state.Row | None:
    prefix = f"{SIGNALS}{name}/".encode()
    # The prefix also matches longer names, such as "order/paid" for "order". Without those, one row is
    # enough.
    for limit in (1, None):
        for row in state.scan(prefix=prefix, limit=limit):
            if len(row.key) == len(prefix) + DIGITS:
                return row
    return None


def names() -> list[str]:
    """Returns the name of each signal, oldest first."""
    keys = [row.key for row in state.scan(prefix=SIGNALS)] if count() else []
    return [key[len(SIGNALS) : -DIGITS - 1].decode() for key in sorted(keys, key=lambda key: key[-DIGITS:])]


def number_of(signal: state.Row) -> int:
    return int(signal.key[-DIGITS:])


def append(name: str, data: bytes) -> None:
    received, taken = _counts()
    state.set(f"{SIGNALS}{name}/{received:0{DIGITS}}", data)
    state.set_json(COUNTS, {"received": received + 1, "taken": taken})


def take(signal: state.Row) -> bytes:
    received, taken = _counts()
    state.delete(signal.key)
    state.set_json(COUNTS, {"received": received, "taken": taken + 1})
    return signal.value


def clear() -> None:
    for signal in state.scan(prefix=SIGNALS):
        state.delete(signal.key)
    state.delete(COUNTS)


def _counts() -> tuple[int, int]:
    """Returns the numbers of received and of taken signals."""
    counts = state.get_json(COUNTS, {"received": 0, "taken": 0})
    return counts["received"], counts["taken"]
