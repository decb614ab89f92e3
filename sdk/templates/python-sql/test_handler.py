"""Tests the class without a cluster. Run with `python3 -m unittest test_handler`."""

import unittest

from shardloom_testing import Refused, world

# isort: split
from handler import Todo, TodoList


class TodoListTest(unittest.TestCase):
    def setUp(self) -> None:
        world.reset()
        self.todos = world.object(TodoList, "ada")

    def test_lists_pending_todos_newest_first(self) -> None:
        for title in ["Buy milk", "Call Bob", "Water the plants"]:
            self.todos.add(title)
        self.todos.complete(2)
        self.assertEqual(self.todos.pending(), [Todo(3, "Water the plants"), Todo(1, "Buy milk")])

    def test_each_key_has_its_own_database(self) -> None:
        self.todos.add("Buy milk")
        self.assertEqual(world.object(TodoList, "bob").pending(), [])

    def test_rejects_bad_input(self) -> None:
        with self.assertRaisesRegex(Refused, "invalid"):
            self.todos.add("")
        with self.assertRaisesRegex(Refused, "not-found"):
            self.todos.complete(7)
