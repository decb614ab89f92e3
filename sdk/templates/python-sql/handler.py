"""A to-do list. Each key is one list, with its own SQLite database."""

from dataclasses import dataclass

from shardloom_guest import Durable, Invalid, NotFound, call, query, sql


@dataclass
class Todo:
    id: int
    title: str
    done: bool = False


class TodoList(Durable):
    db = sql.connect("migrations")

    @call
    def add(self, title: str) -> Todo:
        if not title.strip():
            raise Invalid("the title must not be empty")
        (id,) = self.db.execute("INSERT INTO todos (title) VALUES (?) RETURNING id", [title]).fetchone()
        return Todo(id, title)

    @call
    def complete(self, id: int) -> None:
        if self.db.execute("UPDATE todos SET done = 1 WHERE id = ?", [id]).rowcount == 0:
            raise NotFound(f"there is no to-do {id}")

    @query
    def pending(self) -> list[Todo]:
        rows = self.db.execute("SELECT id, title FROM todos WHERE done = 0 ORDER BY id DESC")
        return [Todo(id, title) for id, title in rows]
