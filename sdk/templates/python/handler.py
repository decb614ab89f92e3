"""A counter. Each key is one object, with its own state."""

from shardloom_guest import Durable, call, query


class Counter(Durable):
    @call
    def add(self, amount: int) -> int:
        count = self.count() + amount
        self.state.set("count", count)
        return count

    @query
    def count(self) -> int:
        return self.state.get("count", 0)
