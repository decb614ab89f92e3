"""A row whose values are accessible by column name."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .cursor import Cursor


class Row(Sequence[Any]):
    """A row factory like `sqlite3.Row`, which accepts only that module's own cursors."""

    __slots__ = ("_columns", "_values")

    def __init__(self, cursor: Cursor, values: tuple[Any, ...]) -> None:
        self._columns = cursor.description or ()
        self._values = values

    def keys(self) -> list[str]:
        """Returns the column names."""
        return [column[0] for column in self._columns]

    def __getitem__(self, key: int | slice | str) -> Any:
        """Looks up a value by position or by name. Like SQL, a name ignores the case of ASCII letters."""
        if not isinstance(key, str):
            return self._values[key]
        folded = key.lower() if key.isascii() else None
        for index, column in enumerate(self._columns):
            name = column[0]
            if name == key or (name.isascii() and name.lower() == folded):
                return self._values[index]
        raise IndexError(f"the row has no column {key!r}; its columns are: {', '.join(self.keys())}")

    def __len__(self) -> int:
        return len(self._values)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._values)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Row):
            return NotImplemented
        return self._values == other._values and self.keys() == other.keys()

    def __hash__(self) -> int:
        return hash((*self.keys(), self._values))

    def __repr__(self) -> str:
        pairs = zip(self.keys(), self._values, strict=False)
        return f"Row({', '.join(f'{name}={value!r}' for name, value in pairs)})"
